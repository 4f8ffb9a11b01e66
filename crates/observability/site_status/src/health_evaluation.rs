//! Reduces verdicts to up or down, for alerts.

use std::sync::Arc;

use crate::check_verdict::{MAINTENANCE, UNREACHABLE};
use crate::evaluator::StatusEvaluator;
use crate::site_health::SiteHealth;
use crate::site_index::Site;
use crate::verdict::{State, Verdict};

impl SiteHealth {
    /// `is_connectable` is set if its servers have just accepted a connection.
    pub(crate) fn evaluate(
        status: &StatusEvaluator<'_>,
        site: &Site,
        is_connectable: bool,
    ) -> Self {
        let mut all = status.site_verdicts(site);
        // This machine's resolver need not know the names that visitors use.
        all.retain(|it| !it.code.starts_with("dns-"));
        let is_closed = |it: &Arc<Verdict>| it.code == MAINTENANCE;
        let of_main =
            || status.router_verdicts(site.main_router(), std::slice::from_ref(&site.hostname));
        if all.iter().any(is_closed) && of_main().iter().any(is_closed) {
            return Self::Maintenance;
        }
        if let Some(error) = all.iter().find(|it| it.state == State::Error) {
            let fix = error.fix.as_deref().map(str::to_owned);
            return Self::Down {
                code: error.code.to_string(),
                cause: error.cause.to_string(),
                fix,
            };
        }
        let checks = status.check_verdicts(site);
        let is_doubtful = |it: &Arc<Verdict>| match &*it.code {
            "upstream-unchecked" => !is_connectable,
            "upstream-failing" | "auth-unchecked" | "requests-unchecked" => true,
            _ => false,
        };
        let has_visits = || !status.index.routes(site, status.state).visits.is_empty();
        let is_up = match checks.is_empty() {
            true if site.is_monitored && has_visits() => false,
            true => !all.is_empty() && !all.iter().any(is_doubtful),
            false => !checks.iter().any(|it| it.code == UNREACHABLE && it.state == State::Error),
        };
        // A retried order is pending again, but there is still no certificate.
        let lacks_certificate = all.iter().any(|it| it.code == "certificate-pending");
        if is_up && !lacks_certificate { Self::Up } else { Self::Unknown }
    }
}
