//! OCSP stapling: fetches and refreshes OCSP responses, so that clients need not.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clients::{HttpClientOptions, OutboundHttpClient, Url};
use config::Diagnostic;
use config::static_config::StaticConfiguration;
use control::ControlPlaneState;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use http::Request;
use http::header::{ACCEPT, CONTENT_TYPE};
use provider_api::{
    Provider, ProviderContext, ProviderFuture, ProviderSignal, UnmergedProviderConfig,
};
use tls::{Certificate, OcspResponse, OcspStatus};
use tokio::sync::watch;
use util::Backoff;

/// Keeps the OCSP staples of served certificates up to date.
pub struct OcspProvider {
    /// Replacement URLs for the responders that certificates name.
    responder_overrides: BTreeMap<String, String>,
    state: watch::Receiver<Arc<ControlPlaneState>>,
}

impl OcspProvider {
    /// Creates the provider, if `ocsp` is configured.
    pub fn new(
        configuration: &StaticConfiguration,
        state: watch::Receiver<Arc<ControlPlaneState>>,
    ) -> Option<Self> {
        let overrides = configuration.ocsp.as_ref()?.responder_overrides.iter();
        let overrides = overrides.map(|(from, to)| (from.clone(), to.clone())).collect();
        Some(Self { responder_overrides: overrides, state })
    }
}

impl PartialEq for OcspProvider {
    fn eq(&self, other: &Self) -> bool {
        self.responder_overrides == other.responder_overrides
    }
}

impl Provider for OcspProvider {
    fn name(&self) -> Arc<str> {
        "ocsp".into()
    }

    fn provides_routers(&self) -> bool {
        false
    }

    fn run(&self, mut context: ProviderContext) -> ProviderFuture<'_> {
        Box::pin(async move {
            let mut state = self.state.clone();
            // Keyed by certificate fingerprint.
            let mut known: HashMap<String, StapleState> = HashMap::new();
            let mut questions = FuturesUnordered::new();
            loop {
                let served = certificates_with_responder(&state.borrow_and_update());
                known.retain(|fingerprint, _| served.contains_key(fingerprint));
                let now = SystemTime::now();
                let mut next = now + SCAN_INTERVAL;
                let mut diagnostics = Vec::new();
                for (fingerprint, copies) in &served {
                    let Some(certificate) = copies.first() else { continue };
                    let entry = known.entry(fingerprint.clone()).or_default();
                    for copy in copies {
                        copy.set_ocsp_staple(entry.valid_staple(now));
                    }
                    diagnostics.extend(entry.diagnostic(certificate));
                    next = next.min(entry.expiry().filter(|end| *end > now).unwrap_or(next));
                    if entry.is_fetching {
                        continue;
                    }
                    if entry.is_due(now) && questions.len() < CONCURRENT_MAX {
                        entry.is_fetching = true;
                        questions.push(
                            self.fetch_with_fingerprint(
                                fingerprint.clone(),
                                Arc::clone(certificate),
                            ),
                        );
                    } else {
                        next = next.min(entry.refresh_at.unwrap_or(next));
                    }
                }
                context.publish(UnmergedProviderConfig {
                    diagnostics,
                    ..UnmergedProviderConfig::default()
                });
                let pause = next.duration_since(now).unwrap_or_default().max(SCAN_INTERVAL_MIN);
                tokio::select! {
                    signal = context.next_signal() => match signal {
                        ProviderSignal::Stop => return Ok(()),
                        ProviderSignal::Reload => known.values_mut().for_each(|entry| entry.refresh_at = None),
                    },
                    changed = state.changed() => if changed.is_err() { return Ok(()) },
                    Some((fingerprint, answered)) = questions.next() => {
                        if let Some(entry) = known.get_mut(&fingerprint) {
                            entry.record_result(answered, SystemTime::now());
                        }
                    }
                    () = tokio::time::sleep(pause) => {}
                }
            }
        })
    }
}

/// Returns the certificates that name an OCSP responder, by fingerprint. One that is configured
/// twice, for example also as the default certificate, has two copies.
fn certificates_with_responder(
    state: &ControlPlaneState,
) -> BTreeMap<String, Vec<Arc<Certificate>>> {
    let certificates = state.runtime.certificates.iter();
    let configured = certificates.flat_map(|certificates| certificates.iter_with_paths());
    let with_responder =
        configured.filter(|(certificate, _)| !certificate.ocsp_responders().is_empty());
    let mut copies: BTreeMap<String, Vec<Arc<Certificate>>> = BTreeMap::new();
    for (it, _) in with_responder {
        copies.entry(it.info().fingerprint.clone()).or_default().push(Arc::clone(it));
    }
    copies
}

/// An OCSP response, raw and parsed.
type OcspResult = Result<(Vec<u8>, OcspResponse), String>;

/// The OCSP state of one certificate.
#[derive(Default)]
struct StapleState {
    response: Option<(Vec<u8>, OcspResponse)>,
    /// When to refresh. `None` means immediately.
    refresh_at: Option<SystemTime>,
    is_fetching: bool,
    failure_count: u32,
    /// The error of the last request.
    last_error: Option<String>,
}

impl StapleState {
    fn record_result(&mut self, result: OcspResult, now: SystemTime) {
        self.is_fetching = false;
        let delay = match result {
            Ok((response, read)) => {
                let end = read.next_update.unwrap_or(read.this_update);
                let half = Duration::from_secs(end.abs_diff(read.this_update) / 2);
                self.response = Some((response, read));
                (self.failure_count, self.last_error) = (0, None);
                let middle = from_unix_seconds(read.this_update) + half;
                middle
                    .duration_since(now)
                    .unwrap_or_default()
                    .clamp(REFRESH_INTERVAL_MIN, REFRESH_INTERVAL_MAX)
            }
            Err(problem) => {
                self.last_error = Some(problem);
                self.failure_count += 1;
                Backoff::new(REFRESH_INTERVAL_MIN, REFRESH_INTERVAL_MIN * 32)
                    .delay_for_attempt(self.failure_count - 1)
            }
        };
        self.refresh_at = Some(now + delay);
    }

    /// A refresh that is too far ahead was planned while the clock was wrong.
    fn is_due(&self, now: SystemTime) -> bool {
        self.refresh_at.is_none_or(|due| due <= now || due > now + REFRESH_INTERVAL_MAX)
    }

    fn expiry(&self) -> Option<SystemTime> {
        self.response.as_ref()?.1.next_update.map(from_unix_seconds)
    }

    /// Returns the response to staple. An expired one would make clients reject the certificate.
    fn valid_staple(&self, now: SystemTime) -> Option<&[u8]> {
        let (response, read) = self.response.as_ref()?;
        let is_over = self.expiry().is_some_and(|end| end <= now);
        (read.status != OcspStatus::Unknown && !is_over).then_some(response)
    }

    fn diagnostic(&self, certificate: &Certificate) -> Option<Diagnostic> {
        let name = certificate.info().server_names.first().map_or("", String::as_str);
        let status = self.response.as_ref().map(|(_, read)| read.status);
        let message = match (status, &self.last_error) {
            (Some(OcspStatus::Revoked), _) => {
                let message =
                    format!("the certificate for {name} is revoked; clients will reject it");
                return Some(
                    Diagnostic::error(DIAGNOSTIC_CODE, message)
                        .with_hint("replace the certificate"),
                );
            }
            (Some(OcspStatus::Unknown), _) => {
                format!("the OCSP responder does not know the certificate for {name}")
            }
            (_, Some(problem)) => {
                format!("failed to get the OCSP status of the certificate for {name}: {problem}")
            }
            _ => return None,
        };
        Some(Diagnostic::warning(DIAGNOSTIC_CODE, message))
    }
}

fn from_unix_seconds(seconds: i64) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(seconds.try_into().unwrap_or_default())
}

impl OcspProvider {
    async fn fetch_with_fingerprint(
        &self,
        fingerprint: String,
        certificate: Arc<Certificate>,
    ) -> (String, OcspResult) {
        (fingerprint, self.fetch_response(&certificate).await)
    }

    async fn fetch_response(&self, certificate: &Certificate) -> OcspResult {
        let request = certificate
            .ocsp_request()
            .ok_or("the certificate file lacks the issuer's certificate")?;
        let mut problem = String::new();
        for named in certificate.ocsp_responders() {
            let url = self.responder_overrides.get(&named).unwrap_or(&named);
            match post_request(url, request.clone()).await {
                Ok(response) => match certificate.verify_ocsp_response(&response) {
                    Ok(read) => return Ok((response, read)),
                    Err(why) => problem = format!("invalid response from {url}: {why}"),
                },
                Err(error) => problem = format!("request to {url} failed: {error}"),
            }
        }
        Err(problem)
    }
}

async fn post_request(url: &str, request: Vec<u8>) -> Result<Vec<u8>, clients::HttpRequestError> {
    let url: Url = url.parse()?;
    let options = HttpClientOptions {
        timeout: TIMEOUT,
        response_bytes_max: BYTES_MAX,
        proxies: Some(clients::proxies_from_env()),
        ..HttpClientOptions::default()
    };
    let request = Request::post("/")
        .header(CONTENT_TYPE, "application/ocsp-request")
        .header(ACCEPT, "application/ocsp-response")
        .body(request)?;
    Ok(OutboundHttpClient::new(url, options).send(request).await?.error_for_status()?.body.to_vec())
}

/// The code of OCSP findings.
const DIAGNOSTIC_CODE: &str = "certificate-status";
const CONCURRENT_MAX: usize = 10;
/// Timeout and size limit of a response.
const TIMEOUT: Duration = Duration::from_secs(10);
const BYTES_MAX: usize = 1 << 16;
/// Bounds of the refresh interval for one certificate.
const REFRESH_INTERVAL_MIN: Duration = Duration::from_secs(60);
const REFRESH_INTERVAL_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// Scan interval when nothing is due, followed by the minimum interval.
const SCAN_INTERVAL: Duration = Duration::from_secs(60 * 60);
const SCAN_INTERVAL_MIN: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 1_800_000_000;
    const HOUR: i64 = 3600;

    fn pause(known: &mut StapleState, answered: OcspResult) -> u64 {
        known.record_result(answered, from_unix_seconds(NOW));
        known
            .refresh_at
            .expect("a time")
            .duration_since(from_unix_seconds(NOW))
            .expect("later")
            .as_secs()
    }

    #[test]
    fn staple_refreshes_at_half_validity_and_backs_off_on_error() {
        let response = |status, from, to| {
            Ok((vec![1], OcspResponse { status, this_update: from, next_update: to }))
        };
        let mut known = StapleState::default();
        let good = response(OcspStatus::Good, NOW - HOUR, Some(NOW + 9 * HOUR));
        assert_eq!(pause(&mut known, good), 4 * HOUR as u64);
        assert_eq!(known.valid_staple(from_unix_seconds(NOW)), Some(&[1][..]));
        assert_eq!(known.valid_staple(from_unix_seconds(NOW + 9 * HOUR)), None);
        assert_eq!(pause(&mut known, response(OcspStatus::Good, NOW - HOUR, None)), 60);
        // What was good stays until it is over.
        let waits: Vec<u64> = (0..8).map(|_| pause(&mut known, Err("away".to_owned()))).collect();
        assert_eq!(waits, [60, 120, 240, 480, 960, 1920, 1920, 1920]);
        assert!(known.valid_staple(from_unix_seconds(NOW)).is_some());
        assert!(!known.is_due(from_unix_seconds(NOW)));
        assert!(known.is_due(from_unix_seconds(NOW - 48 * HOUR)), "the clock was set back");
        pause(&mut known, response(OcspStatus::Unknown, NOW, None));
        assert_eq!(known.valid_staple(from_unix_seconds(NOW)), None);
    }
}
