//! ACME certificate endpoints: order status, and actions that retry, renew, order or delete
//! certificates.

use std::sync::Arc;

use api_http::response::ApiResponse;
use control::{
    IssuanceStatus, ManagedCertificateStatus, OnDemandCertificateManager, OnDemandCounts,
    RenewalError,
};
use futures_util::future::BoxFuture;
use http::StatusCode;
use serde::{Deserialize, Serialize};
use site_status::Verdict;
use tokio::sync::watch;
use util::CompactSort;

use crate::list_query::ListQuery;
use crate::views::certificates::{CertificateEntry, CertificateView};

/// Starts a resolver's order for these domains now.
pub type CertificateRenewer =
    Arc<dyn Fn(String, Vec<String>) -> BoxFuture<'static, Result<(), RenewalError>> + Send + Sync>;

/// An order in `/api/certificates/orders`.
#[derive(Serialize)]
pub(crate) struct OrderView {
    #[serde(flatten)]
    order: ManagedCertificateStatus,
    /// The cause and fix of a failed order.
    #[serde(skip_serializing_if = "Option::is_none")]
    health: Option<Verdict>,
}

impl OrderView {
    pub(crate) fn new(order: ManagedCertificateStatus) -> Self {
        let has_failed = matches!(order.progress, IssuanceStatus::Waiting { .. });
        Self { health: has_failed.then(|| Verdict::from_order(&order)), order }
    }
}

/// Sources of certificate order status.
pub(crate) struct CertificateOrders {
    pub(crate) statuses: watch::Receiver<Vec<ManagedCertificateStatus>>,
    /// Issuer of on-demand certificates.
    pub(crate) on_demand: Option<Arc<dyn OnDemandCertificateManager>>,
}

/// Summary of on-demand TLS, served at `/api/certificates/demands`.
#[derive(Serialize)]
pub(crate) struct OnDemandSummary {
    resolvers: Vec<OnDemandCounts>,
    /// Certificates whose renewal is overdue, earliest expiry first.
    overdue: Vec<ManagedCertificateStatus>,
}

/// Request body of a certificate order.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct CertificateOrderRequest {
    resolver: String,
    /// Domains, main domain first.
    pub(crate) domains: Vec<String>,
}

impl CertificateOrders {
    /// Returns the view of a served certificate, with its resolver.
    pub(crate) fn view<'a>(&self, served: CertificateEntry<'a>) -> CertificateView<'a> {
        CertificateView::new(served).with_resolver(&self.statuses.borrow())
    }

    /// Lists the orders that cover the queried domain. Without a domain, omits valid on-demand
    /// certificates, which can be numerous.
    pub(crate) fn list(&self, query: &ListQuery) -> Vec<ManagedCertificateStatus> {
        let mut all = self.statuses.borrow().clone();
        let domain = query.domain();
        let others = self.on_demand.as_ref().map(|on_demand| match domain {
            "" => on_demand.denied_hostnames(),
            domain => on_demand.find(domain),
        });
        all.extend(others.unwrap_or_default());
        all.retain(|state| domain.is_empty() || state.covers(domain.trim_end_matches('.')));
        if query.sort_by == "status" {
            all.compact_sort_by_key(|state| matches!(state.progress, IssuanceStatus::Valid { .. }));
        }
        all.retain(|state| state.names.iter().any(|name| query.matches_name(name)));
        all
    }

    /// Summarizes the on-demand certificates that the list omits.
    pub(crate) fn on_demand_summary(&self) -> OnDemandSummary {
        let orders = self.statuses.borrow().clone();
        let on_demand = self.on_demand.as_ref();
        OnDemandSummary {
            resolvers: on_demand.map(|on_demand| on_demand.counts(&orders)).unwrap_or_default(),
            overdue: on_demand
                .map(|on_demand| on_demand.overdue_renewals(LISTED_OVERDUE_MAX))
                .unwrap_or_default(),
        }
    }

    /// Orders a certificate ahead of the first handshake.
    pub(crate) fn place_order(&self, body: &[u8]) -> ApiResponse {
        let CertificateOrderRequest { resolver, domains } = match serde_json::from_slice(body) {
            Ok(order) => order,
            Err(error) => {
                return ApiResponse::error(
                    StatusCode::BAD_REQUEST,
                    &format!("invalid request: {error}"),
                );
            }
        };
        let Some(on_demand) = &self.on_demand else { return ApiResponse::not_found() };
        match on_demand.order(&resolver, &domains) {
            Ok(names) => {
                let shown = names.join(", ");
                tracing::info!(
                    resolver,
                    "ordering a certificate for {shown} as requested through the API"
                );
                let state = ManagedCertificateStatus {
                    resolver,
                    names,
                    progress: IssuanceStatus::Ordering,
                };
                ApiResponse { status: StatusCode::ACCEPTED, ..ApiResponse::json(&state) }
            }
            Err(message) => {
                ApiResponse::error(StatusCode::BAD_REQUEST, &format!("invalid request: {message}"))
            }
        }
    }

    /// Deletes all on-demand state for a domain. The next handshake starts over.
    pub(crate) fn delete_domain(&self, query: &ListQuery) -> ApiResponse {
        let Some(on_demand) = &self.on_demand else { return ApiResponse::not_found() };
        match on_demand.remove(query.domain()) {
            Ok(()) => {
                tracing::info!(
                    "deleted the on-demand TLS state of {} as requested through the API",
                    query.domain()
                );
                ApiResponse::empty(StatusCode::NO_CONTENT)
            }
            Err(message) => {
                ApiResponse::error(StatusCode::BAD_REQUEST, &format!("invalid request: {message}"))
            }
        }
    }
}

/// Retries a failed order, or renews a certificate early.
pub(crate) async fn renew(
    renewer: Option<&CertificateRenewer>,
    CertificateOrderRequest { resolver, domains: names }: CertificateOrderRequest,
) -> ApiResponse {
    let Some(renew) = renewer else { return ApiResponse::not_found() };
    if let Err(error) = renew(resolver.clone(), names.clone()).await {
        let status = if error == RenewalError::Unknown {
            StatusCode::NOT_FOUND
        } else {
            StatusCode::TOO_MANY_REQUESTS
        };
        return ApiResponse::error(status, &error.to_string());
    }
    let state = ManagedCertificateStatus { resolver, names, progress: IssuanceStatus::Ordering };
    ApiResponse { status: StatusCode::ACCEPTED, ..ApiResponse::json(&state) }
}

/// Maximum number of overdue certificates listed.
const LISTED_OVERDUE_MAX: usize = 20;
