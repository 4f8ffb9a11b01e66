//! Serves sites, alerts and object statuses.

use std::sync::Arc;

use api_http::response::ApiResponse;
use site_status::{RemoteObservations, StatusEvaluator, StatusProbes};

use super::responses::{not_found_response, page_response};
use super::{ApiService, StateHandlers};
use crate::cluster_view::NodeReplies;
use crate::list_query::ListQuery;
use crate::routes::{ConfigSection, StatusRoute};
use crate::views::sites::SiteView;
use crate::views::{alerts, object_status, sites};

impl ApiService {
    /// Shares the results of site checks with the services of later reloads.
    #[must_use]
    pub fn with_probes(mut self, probes: Arc<StatusProbes>) -> Self {
        if let Some(pages) = Arc::get_mut(&mut self.state_handlers) {
            pages.probes = probes;
        }
        self
    }
}

impl StateHandlers {
    pub(super) fn get_status(
        &self,
        route: &StatusRoute<'_>,
        query: &ListQuery,
        replies: &NodeReplies,
    ) -> ApiResponse {
        let remote = match route {
            StatusRoute::Alerts => Arc::default(),
            _ => Arc::new(replies.observations()),
        };
        self.with_evaluator(remote, |status| match route {
            StatusRoute::Sites => page_response(sites::list(status, query), |site| {
                SiteView::new(status, site, self.alerts.as_deref())
            }),
            StatusRoute::Site(hostname) => match status.index.site(hostname) {
                Some(site) => {
                    ApiResponse::json(&SiteView::new(status, site, self.alerts.as_deref()))
                }
                None => not_found_response("site", hostname),
            },
            StatusRoute::Alerts => page_response(
                alerts::list(status, self.delivery_problems(), query, replies),
                |view| view,
            ),
            StatusRoute::Objects(kind) => {
                page_response(object_status::list(status, *kind, query), |it| it)
            }
        })
    }

    /// Returns the names that a response will have, unless other nodes' data decides on them.
    pub(super) fn names_on_page(
        &self,
        route: &StatusRoute<'_>,
        query: &ListQuery,
    ) -> Option<Vec<String>> {
        match route {
            StatusRoute::Site(hostname) => {
                let index = self.probes.site_index(&self.state());
                Some(Vec::from_iter(index.site(hostname).map(|it| it.hostname.clone())))
            }
            StatusRoute::Alerts => None,
            _ if query.has_status_filter()
                || query.sorts_by_traffic()
                || query.sort_by == "status" =>
            {
                None
            }
            StatusRoute::Sites => self.with_evaluator(Arc::default(), |status| {
                let page = sites::list(status, query).ok()?;
                Some(page.items.iter().map(|it| it.hostname.clone()).collect())
            }),
            StatusRoute::Objects(kind) => self.with_evaluator(Arc::default(), |status| {
                let page = object_status::names(status, *kind, query).ok()?;
                Some(page.items.into_iter().cloned().collect())
            }),
        }
    }

    /// Resolves the `health` parameter of an HTTP object list to the names that have this state.
    pub(super) fn filter_by_health(
        &self,
        section: ConfigSection,
        mut query: ListQuery,
        remote: &Arc<RemoteObservations>,
    ) -> ListQuery {
        let Some(kind) = section.http_kind().filter(|_| !query.health_filter.is_empty()) else {
            return query;
        };
        query.allowed_names = Some(self.with_evaluator(Arc::clone(remote), |status| {
            let has_state = |name: &&String| {
                query.matches_health(status.object_verdict(kind, name).state.as_str())
            };
            status.object_names(kind).into_iter().filter(has_state).cloned().collect()
        }));
        query
    }

    pub(super) fn with_evaluator<T>(
        &self,
        remote: Arc<RemoteObservations>,
        read: impl FnOnce(&StatusEvaluator<'_>) -> T,
    ) -> T {
        let (state, orders) = (self.state(), self.orders.statuses.borrow().clone());
        let index = self.probes.site_index(&state);
        let probes = &self.probes;
        let status = StatusEvaluator::new(&state, &index, &orders, probes, &self.traffic);
        read(&status.with_remote(remote))
    }
}
