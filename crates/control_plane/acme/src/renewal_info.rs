//! ACME Renewal Information (ARI, RFC 9773).

use std::collections::HashMap;
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use util::{Backoff, unix_seconds};

use crate::abandoned_certificates::has_system_root;
use crate::acme_client::{ARI_POLL_INTERVAL, AcmeError, RenewalSuggestion};
use crate::certificate_resolver::{CertificateResolver, TaskOutcome};
use crate::environment;
use crate::schedule::{ari_renewal_time, seconds_rounded_up};
use crate::storage::{DomainHash, IssuedCertificate};

/// Cached renewal information, by ARI certificate identifier.
#[derive(Default)]
pub(crate) struct RenewalInfoCache(HashMap<String, RenewalInfo>);

struct RenewalInfo {
    /// The suggested renewal time, if the CA has provided one.
    renew_at: Option<SystemTime>,
    polled_at: SystemTime,
    /// When to poll again.
    next_poll_at: SystemTime,
    /// Consecutive failed requests.
    failure_count: u32,
    explanation_url: String,
}

impl RenewalInfoCache {
    /// Returns the renewal time that the CA suggests, if any.
    pub(crate) fn suggested_renewal(&self, issued: &IssuedCertificate) -> Option<SystemTime> {
        self.0.get(issued.info.renewal_id.as_ref()?)?.renew_at
    }

    /// Evicts a certificate that was replaced.
    pub(crate) fn evict(&mut self, issued: &IssuedCertificate) {
        issued.info.renewal_id.as_ref().map(|id| self.0.remove(id));
    }

    /// Evicts the certificates that are no longer polled, such as those that another node renewed.
    pub(crate) fn evict_stale(&mut self, now: SystemTime) {
        self.0.retain(|_, known| known.next_poll_at + RETENTION > now);
    }

    /// Returns the identifiers of the certificates that are due for polling. Expired certificates
    /// must not be polled (4.3).
    pub(crate) fn ids_to_poll<'a>(
        &self,
        wanted: impl Iterator<Item = &'a IssuedCertificate>,
        now: SystemTime,
    ) -> Vec<String> {
        let is_known = |id: &String| {
            self.0.get(id).is_some_and(|known| (known.polled_at..known.next_poll_at).contains(&now))
        };
        let good = wanted.filter(|issued| issued.info.not_after > now);
        let ids = good.filter_map(|issued| issued.info.renewal_id.clone());
        ids.filter(|id| !is_known(id)).collect()
    }

    /// Records a response. Returns the explanation URL if it is new.
    fn record_response(
        &mut self,
        id: String,
        response: Result<RenewalSuggestion, AcmeError>,
        now: SystemTime,
    ) -> Option<String> {
        let known = self.0.entry(id).or_insert_with(|| RenewalInfo {
            renew_at: None,
            polled_at: now,
            next_poll_at: now,
            failure_count: 0,
            explanation_url: String::new(),
        });
        known.polled_at = now;
        match response {
            Ok(RenewalSuggestion { renew_at, poll_interval, explanation_url }) => {
                (known.renew_at, known.next_poll_at, known.failure_count) =
                    (Some(renew_at), now + poll_interval, 0);
                let is_new =
                    !explanation_url.is_empty() && explanation_url != known.explanation_url;
                known.explanation_url.clone_from(&explanation_url);
                is_new.then_some(explanation_url)
            }
            Err(error) => {
                // The last response stays valid. Back off exponentially after a temporary error,
                // and wait six hours after a rejection (4.3.3).
                let pause = match error {
                    AcmeError::Unavailable { .. } | AcmeError::RateLimited { .. } => {
                        Backoff::new(FAILURE_BACKOFF, ARI_POLL_INTERVAL)
                            .delay_for_attempt(known.failure_count)
                    }
                    AcmeError::Refused { .. } => ARI_POLL_INTERVAL,
                };
                let retry_after = error.retry_after().unwrap_or_default();
                known.next_poll_at = now + pause.max(retry_after);
                known.failure_count = known.failure_count.saturating_add(1);
                None
            }
        }
    }
}

/// Fetches the renewal information of these certificates.
pub(crate) async fn poll_ari(resolver: Rc<CertificateResolver>, ids: Vec<String>) -> TaskOutcome {
    let mut authority = resolver.get_or_create_client().await;
    for id in ids {
        let response = match &authority {
            Ok(authority) => authority.fetch_renewal_info(&id).await,
            Err(error) => Err(error.clone()),
        };
        // `Retry-After` applies to the remaining requests too.
        if let Some(busy) = response.as_ref().err().filter(|error| error.retry_after().is_some()) {
            authority = Err(busy.clone());
        }
        resolver.record_renewal_info(id, response);
    }
    resolver.is_polling_ari.set(false);
    TaskOutcome::Nothing
}

/// Polls ARI for on-demand certificates. There may be 100,000, so only the renewal time is stored.
///
/// A certificate from another CA becomes due if it has no root on this system, like one from a
/// staging CA. A trusted one keeps its time: ordering all at once would exhaust the rate limits.
pub(crate) async fn poll_on_demand_ari(
    resolver: Rc<CertificateResolver>,
    all: Vec<(DomainHash, IssuedCertificate)>,
) -> TaskOutcome {
    let (Some(disk), Some(demands)) = (resolver.storage.files(), &resolver.on_demand_issuer) else {
        return TaskOutcome::Nothing;
    };
    let authority = resolver.get_or_create_client().await;
    let mut is_any_earlier = false;
    for (done, (spot, issued)) in all.iter().enumerate() {
        if !issued.is_from_ca(&resolver.settings.ca_server) {
            let is_other_ca =
                authority.as_ref().is_ok_and(|it| !issued.is_from_ca(it.new_account_url()));
            if is_other_ca && !has_system_root(issued) {
                is_any_earlier |= disk.index.reschedule(spot, unix_seconds(environment::now()));
            }
            continue;
        }
        let Some(id) = &issued.info.renewal_id else { continue };
        let response = match &authority {
            Ok(authority) => authority.fetch_renewal_info(id).await,
            Err(error) => Err(error.clone()),
        };
        let now = environment::now();
        match response {
            Ok(suggestion) => {
                demands.lock_ari_schedule().schedule_next_round(now + suggestion.poll_interval);
                let at = ari_renewal_time(&issued.info, suggestion.renew_at);
                is_any_earlier |= disk.index.reschedule(spot, seconds_rounded_up(at));
                if at <= now {
                    // The order that follows needs no second request.
                    resolver.record_renewal_info(id.clone(), Ok(suggestion));
                }
            }
            Err(AcmeError::Refused { .. }) => {}
            Err(error) => {
                let pause = error.retry_after().unwrap_or(BATCH_FAILURE_BACKOFF);
                let rest = all[done..].iter().map(|(spot, _)| *spot);
                demands.lock_ari_schedule().postpone(rest, now + pause);
                break;
            }
        }
    }
    if is_any_earlier {
        demands.wake_maintenance();
    }
    TaskOutcome::Nothing
}

impl CertificateResolver {
    /// Caches an ARI response, and logs a new explanation.
    fn record_renewal_info(&self, id: String, response: Result<RenewalSuggestion, AcmeError>) {
        let explained =
            self.ari_cache.borrow_mut().record_response(id, response, environment::now());
        if let Some(page) = explained {
            let resolver = &self.name;
            tracing::warn!(resolver, "the CA requests renewal of a certificate, see {page}");
        }
    }
}

const RETENTION: Duration = Duration::from_secs(30 * 24 * 60 * 60);
const BATCH_FAILURE_BACKOFF: Duration = Duration::from_secs(15 * 60);
const FAILURE_BACKOFF: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::x509_and_csr::ChainInfo;

    const NOW: SystemTime = SystemTime::UNIX_EPOCH;

    fn issued(id: &str, days: u32) -> IssuedCertificate {
        let info = ChainInfo {
            names: Vec::new(),
            not_before: NOW,
            not_after: NOW + Duration::from_secs(86400) * days,
            renewal_id: Some(id.to_owned()),
            issuers: Vec::new(),
        };
        IssuedCertificate { chain: String::new(), key: String::new(), info, ca_host: String::new() }
    }

    #[test]
    fn ari_error_for_one_certificate_does_not_delay_others() {
        let mut renewals = RenewalInfoCache::default();
        let (staging, own, ended) = (issued("staging", 90), issued("own", 90), issued("ended", 0));
        let hour = Duration::from_secs(3600);
        let ask = |renewals: &RenewalInfoCache, hours: u32| {
            renewals.ids_to_poll([&staging, &own, &ended].into_iter(), NOW + hour * hours)
        };
        assert_eq!(ask(&renewals, 0), ["staging", "own"]);
        renewals.record_response(
            "staging".to_owned(),
            Err(AcmeError::rejected("it is unknown")),
            NOW,
        );
        let wish = RenewalSuggestion {
            renew_at: NOW + hour,
            poll_interval: hour,
            explanation_url: "https://ca/why".to_owned(),
        };
        let explained = renewals.record_response("own".to_owned(), Ok(wish.clone()), NOW);
        assert_eq!(explained.as_deref(), Some("https://ca/why"));
        assert_eq!(renewals.record_response("own".to_owned(), Ok(wish), NOW), None);
        assert_eq!(
            (renewals.suggested_renewal(&staging), renewals.suggested_renewal(&own)),
            (None, Some(NOW + hour))
        );
        assert_eq!(ask(&renewals, 1), ["own"]);
        assert_eq!(ask(&renewals, 6), ["staging", "own"]);
    }

    #[test]
    fn ari_polling_backs_off_while_ca_fails() {
        let mut renewals = RenewalInfoCache::default();
        let own = issued("own", 90);
        for minutes in [1, 2, 4] {
            renewals.record_response("own".to_owned(), Err(AcmeError::unavailable("502")), NOW);
            let due = |seconds| {
                let now = NOW + Duration::from_secs(seconds);
                !renewals.ids_to_poll([&own].into_iter(), now).is_empty()
            };
            assert!(!due(minutes * 60 - 1) && due(minutes * 60));
        }
    }
}
