//! Certificates that the program orders by itself: how they fare, and orders of whoever has the token.

use std::sync::Arc;

use api_http::answer::Answer;
use control::{CertificateDesk, CertificateState, DemandCounts, Progress};
use http::StatusCode;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::list::ListQuery;

/// Where they are known.
pub(crate) struct CertificateOrders {
    pub(crate) states: watch::Receiver<Vec<CertificateState>>,
    /// Has those for names that nobody lists.
    pub(crate) desk: Option<Arc<dyn CertificateDesk>>,
}

/// How names fare that nobody lists.
#[derive(Serialize)]
pub(crate) struct Demands {
    resolvers: Vec<DemandCounts>,
    /// Those that end first, unless somebody finds out why they are not renewed.
    overdue: Vec<CertificateState>,
}

/// An order, as it comes.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Order {
    resolver: String,
    /// The main name first.
    domains: Vec<String>,
}

impl CertificateOrders {
    /// Lists them: with a domain in the query those that have it, else without the many that are good and on demand.
    pub(crate) fn list(&self, wish: &ListQuery) -> Vec<CertificateState> {
        let mut all = self.states.borrow().clone();
        let domain = wish.domain();
        let others = self.desk.as_ref().map(|desk| match domain {
            "" => desk.refused(),
            domain => desk.find(domain),
        });
        all.extend(others.unwrap_or_default());
        all.retain(|state| domain.is_empty() || state.covers(domain.trim_end_matches('.')));
        all
    }

    /// Sums up what the list leaves out.
    pub(crate) fn demands(&self) -> Demands {
        let orders = self.states.borrow().clone();
        let desk = self.desk.as_ref();
        Demands {
            resolvers: desk.map(|desk| desk.counts(&orders)).unwrap_or_default(),
            overdue: desk.map(|desk| desk.overdue(OVERDUE_MAX)).unwrap_or_default(),
        }
    }

    /// Has a certificate ordered before the first client comes.
    pub(crate) fn order(&self, body: &[u8]) -> Answer {
        let Order { resolver, domains } = match serde_json::from_slice(body) {
            Ok(order) => order,
            Err(error) => {
                return Answer::error(
                    StatusCode::BAD_REQUEST,
                    &format!("invalid request: {error}"),
                );
            }
        };
        let Some(desk) = &self.desk else { return Answer::not_found() };
        match desk.order(&resolver, &domains) {
            Ok(names) => {
                let shown = names.join(", ");
                tracing::info!(resolver, "a certificate for {shown} is ordered through the API");
                let state = CertificateState { resolver, names, progress: Progress::Ordering };
                Answer { status: StatusCode::ACCEPTED, ..Answer::json(&state) }
            }
            Err(message) => {
                Answer::error(StatusCode::BAD_REQUEST, &format!("invalid request: {message}"))
            }
        }
    }

    /// Forgets all about a name: its next client begins anew.
    pub(crate) fn forget(&self, wish: &ListQuery) -> Answer {
        let Some(desk) = &self.desk else { return Answer::not_found() };
        match desk.forget(wish.domain()) {
            Ok(()) => {
                tracing::info!(
                    "all about {} is forgotten, as ordered through the API",
                    wish.domain()
                );
                Answer::empty(StatusCode::NO_CONTENT)
            }
            Err(message) => {
                Answer::error(StatusCode::BAD_REQUEST, &format!("invalid request: {message}"))
            }
        }
    }
}

/// As many as a person looks at.
const OVERDUE_MAX: usize = 20;
