//! Says why nobody fulfils a condition on a claim that the provider has left out.

use std::sync::Arc;

use logins::claims::{Claims, Condition};

use crate::shared::report::Pauses;

pub(super) struct LeftOut {
    middleware: Arc<str>,
    pauses: Pauses,
}

impl LeftOut {
    pub(super) fn new(middleware: &Arc<str>) -> Self {
        Self { middleware: Arc::clone(middleware), pauses: Pauses::new() }
    }

    /// Judges claims. The log has a line, not for every request, if too little is known of somebody.
    pub(super) fn judge(&self, condition: &Condition, claims: &Claims) -> Result<(), String> {
        let judged = condition.judge(claims);
        if judged.is_err()
            && let Some(claim) = condition.left_out(claims)
            && let Some(requests) = self.pauses.count_now()
        {
            tracing::warn!(
                middleware = &*self.middleware,
                claim,
                requests,
                "the provider leaves this claim out for some users, and no condition on it lets them pass. Microsoft \
                 does so with groups of people who are in more than 200: choose \"Groups assigned to the application\""
            );
        }
        judged
    }
}
