//! Predictions of what a middleware would do to a request.

use crate::{Exchange, Middleware, MiddlewareFlow, Response};

/// The predicted result of a request phase.
pub struct Preview {
    pub outcome: PreviewOutcome,
    /// Effects that are not visible in the request: changes to the response, conditions for
    /// passing, or the reason for a response. Comma-separated clauses whose subject is the
    /// middleware, such as `compresses the response`. May be empty.
    pub description: String,
}

/// How the exchange would continue.
pub enum PreviewOutcome {
    Passes,
    /// The result depends on an external service that is not called, such as an authentication
    /// server.
    MayPass,
    Answers(Box<Response>),
}

impl Preview {
    /// Runs the request phase of a middleware that has no side effects outside the exchange.
    pub fn from_request_phase(middleware: &dyn Middleware, scratch: &mut Exchange) -> Self {
        match middleware.on_request(scratch, &mut None) {
            MiddlewareFlow::Continue
            | MiddlewareFlow::Retry { .. }
            | MiddlewareFlow::Repeat
            | MiddlewareFlow::LimitBandwidth(_) => Self::pass(""),
            MiddlewareFlow::Respond(response) => Self::respond(*response, ""),
            MiddlewareFlow::RespondAhead(background) => Self::respond(background.response, ""),
        }
    }

    /// The request passes.
    pub fn pass(description: impl Into<String>) -> Self {
        Self { outcome: PreviewOutcome::Passes, description: description.into() }
    }

    /// The request passes if an external service allows it.
    pub fn may_pass(description: impl Into<String>) -> Self {
        Self { outcome: PreviewOutcome::MayPass, description: description.into() }
    }

    /// The middleware responds.
    pub fn respond(response: Response, description: impl Into<String>) -> Self {
        Self {
            outcome: PreviewOutcome::Answers(Box::new(response)),
            description: description.into(),
        }
    }

    /// Appends a clause to the description.
    #[must_use]
    pub fn with_clause(mut self, clause: &str) -> Self {
        if !self.description.is_empty() && !clause.is_empty() {
            self.description.push_str(", ");
        }
        self.description.push_str(clause);
        self
    }

    /// Returns `true` if the middleware responds.
    pub fn is_response(&self) -> bool {
        matches!(self.outcome, PreviewOutcome::Answers(_))
    }
}
