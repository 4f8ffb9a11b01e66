//! Starts a site check: finds its listener, runs its TLS handshake, and hands it to a worker.

use std::sync::Arc;

use exchange::{ProxyError, TlsInfo};
use routing::site_check::{CheckHandler, CheckOutcome, SiteCheck, SiteCheckReport};
use telemetry::ReasonCode;
use telemetry::visits::VisitFeed;
use tokio::sync::oneshot;

use super::DataPlane;
use crate::listener::SiteCheckJob;
use crate::worker_pool::WorkerCommand;

impl DataPlane {
    /// Starts to send a sample of the requests to this feed.
    pub fn sample_visits(&self, feed: Arc<VisitFeed>) {
        let _ = self.workers.visit_feed.set(feed);
    }

    /// Runs a site check. Returns `None` while the process starts or stops.
    pub async fn check_site(&self, check: SiteCheck) -> Option<SiteCheckReport> {
        let (settings, local) = {
            let listeners = self.lock_listeners();
            match listeners.iter().find(|(id, _)| id.entry_point == check.entry_point) {
                Some((_, open)) => (open.entry_point.settings.load_full(), open.address),
                None if listeners.is_empty() => return None,
                None => return Some(failed(CheckHandler::Listener, &check.entry_point)),
            }
        };
        let mut tls = None;
        if check.is_tls {
            let options = Arc::clone(&check.snapshot.entry_points.get(&check.entry_point)?.tls);
            let host = check.request.host.clone();
            let handshake = tokio::task::spawn_blocking(move || options.check_handshake(&host));
            let (options_name, session) = match handshake.await.ok()? {
                Ok(established) => established,
                Err(error) => return Some(failed(CheckHandler::Tls, &error)),
            };
            let tls::SessionInfo {
                server_name,
                version,
                cipher,
                peer_certificates,
                client_subject,
            } = session;
            tls = Some(TlsInfo {
                server_name,
                options_name,
                version,
                cipher,
                peer_certificates,
                client_subject,
                client_auth: Default::default(),
            });
        }
        let (reply, report) = oneshot::channel();
        let job = Box::new(SiteCheckJob { check, settings, local, tls, reply });
        self.workers.send_command(fastrand::usize(..), WorkerCommand::Check(job));
        report.await.ok()
    }
}

fn failed(handler: CheckHandler, detail: &str) -> SiteCheckReport {
    let result = Err(ProxyError::before_sending(ReasonCode::Internal).with_detail(detail));
    let outcomes = vec![CheckOutcome { handler, result, is_standby: false }];
    SiteCheckReport { outcomes, ..SiteCheckReport::default() }
}
