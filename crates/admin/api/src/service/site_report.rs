//! The report of `ferrovia status SITE`: one site with its servers and its recent requests.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::SystemTime;

use api_http::response::ApiResponse;
use control::ControlPlaneState;
use http::StatusCode;
use request_log::TIMING_PERIOD;
use site_status::{IndexedRouter, SiteIndex, reachable_balancers};
use util::percent;

use super::ApiService;
use super::node_reporter::ForwardedRead;
use super::status_report::StatusReport;
use crate::requests::{Reader, RequestSearch, parse_hostname};
use crate::views::server_states::ClusterServers;
use crate::views::servers::{self, ServerListItem};
use crate::views::sites::{RouterSummary, SiteView};
use crate::views::traffic::format_time;

/// What the operator has named.
#[derive(Clone)]
struct Subject {
    /// The hostname of its site. Without one, the report lists its routers.
    site: Option<String>,
    routers: Vec<Arc<IndexedRouter>>,
    /// Selects its requests.
    filter: String,
}

impl ApiService {
    /// Returns the report on a hostname, a URL or a router as JSON, without any access check.
    ///
    /// # Errors
    /// The status and the message, if nothing has that name.
    pub async fn site_report(&self, name: String) -> Result<Vec<u8>, (StatusCode, String)> {
        let unavailable =
            || (StatusCode::SERVICE_UNAVAILABLE, "the instance is stopping".to_owned());
        let (state, probes) =
            (self.state_handlers.state(), Arc::clone(&self.state_handlers.probes));
        probes.spawn_recheck(&state.runtime, &self.runtime);
        let not_found = (StatusCode::NOT_FOUND, format!("no site or router matches {name:?}"));
        let find = move || Subject::find(&state, &probes.site_index(&state), &name);
        let subject =
            self.offloader.compute(find).await.ok_or_else(unavailable)?.ok_or(not_found)?;
        let (status, servers, requests) = tokio::join!(
            self.read_subject_status(subject.clone()),
            self.read_subject_servers(&subject),
            self.read_subject_requests(&subject),
        );
        let mut report = StatusReport::default();
        for part in [status, servers, requests] {
            report.extend(part.map_err(|_| unavailable())?);
        }
        serde_json::to_vec(&report.into_fields()).map_err(|_| unavailable())
    }

    async fn read_subject_status(&self, subject: Subject) -> Result<StatusReport, ApiResponse> {
        let Subject { site, routers, .. } = subject;
        let (path, names) = match &site {
            Some(hostname) => ("/api/sites", vec![hostname.clone()]),
            None => ("/api/status/routers", routers.iter().map(|it| it.name.clone()).collect()),
        };
        let read = ForwardedRead { names: Some(names), ..ForwardedRead::new(path, "") };
        self.read_part(read, None, move |pages, replies, report| {
            pages.with_evaluator(Arc::new(replies.observations()), |status| match site {
                Some(hostname) => {
                    let site = status.index.site(&hostname)?;
                    report.insert("sites", &[SiteView::new(status, site, pages.alerts.as_deref())]);
                    Some(())
                }
                None => {
                    let current = routers.iter().filter_map(|it| status.index.router(&it.name));
                    let summaries = current.map(|router| RouterSummary::new(status, router));
                    report.insert("routers", &Vec::from_iter(summaries));
                    Some(())
                }
            })
        })
        .await
    }

    async fn read_subject_servers(&self, subject: &Subject) -> Result<StatusReport, ApiResponse> {
        let roots = subject.routers.iter().filter_map(|router| router.service.as_ref());
        let services =
            BTreeSet::from_iter(roots.flat_map(reachable_balancers).map(|it| it.name.to_string()));
        let names = Some(services.iter().cloned().collect());
        let read = ForwardedRead { names, ..ForwardedRead::new("/api/http/servers", "") };
        self.read_part(read, None, move |pages, replies, report| {
            let state = pages.state();
            let cluster = ClusterServers::new(replies, &state);
            let own =
                servers::all_entries(&state.runtime).filter(|it| services.contains(it.service));
            report.insert(
                "servers",
                &Vec::from_iter(own.map(|it| ServerListItem::new(it, &cluster))),
            );
            Some(())
        })
        .await
    }

    /// The part is empty if this node does not record requests.
    async fn read_subject_requests(&self, subject: &Subject) -> Result<StatusReport, ApiResponse> {
        let (log, state) = (self.request_log.upgrade(), self.state_handlers.state());
        let reader = Reader::local_operator();
        let from = percent::encode(&format_time(SystemTime::now() - TIMING_PERIOD));
        let query = format!("{}&from={from}&limit=0", subject.filter);
        let Ok(search) = RequestSearch::new(log, &state.runtime, &query, &reader) else {
            return Ok(StatusReport::default());
        };
        let read = ForwardedRead { reader, ..ForwardedRead::new("/api/requests", &query) };
        self.read_part(read, None, move |_, replies, report| {
            let found = serde_json::from_slice(&search.respond(replies).body).ok()?;
            report.fields.insert("requests".to_owned(), found);
            Some(())
        })
        .await
    }
}

impl Subject {
    /// Tries a site, a router, a wildcard site, and then the rules that name no hostname.
    fn find(state: &ControlPlaneState, index: &SiteIndex, name: &str) -> Option<Self> {
        let hostname = parse_hostname(name).to_ascii_lowercase();
        let filter = format!("site={}", percent::encode(&hostname));
        let of_site = |name: &str| {
            let site = index.site(name)?;
            let (routers, filter) = (site.routers.clone(), filter.clone());
            Some(Self { site: Some(site.hostname.clone()), routers, filter })
        };
        let of_router = || {
            let is_named = |it: &&Arc<IndexedRouter>| {
                let configured = state.locator.configured_name(&it.name);
                [it.name.as_str(), configured, routing::split_name(configured).0].contains(&name)
            };
            let router = index.routers.iter().find(is_named)?;
            let filter = format!("router={}", percent::encode(&router.name));
            Some(Self { site: None, routers: vec![Arc::clone(router)], filter })
        };
        let of_patterns = || {
            let may_match = |it: &&Arc<IndexedRouter>| {
                let rule = state.runtime.routers.get(&it.name).and_then(|info| info.rule.as_ref());
                it.alert_subject().is_some() && rule.is_some_and(|it| it.may_match_host(&hostname))
            };
            let routers = Vec::from_iter(index.routers.iter().filter(may_match).cloned());
            (!routers.is_empty()).then(|| Self { site: None, routers, filter: filter.clone() })
        };
        of_site(&hostname)
            .or_else(of_router)
            .or_else(|| of_site(&format!("*.{}", hostname.split_once('.')?.1)))
            .or_else(of_patterns)
    }
}
