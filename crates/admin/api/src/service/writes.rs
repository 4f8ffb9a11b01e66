//! Runtime actions. They wait for other nodes or for upstreams, so they hold no thread.

use std::sync::Arc;

use alerting::CheckSettings;
use api_http::request_body::read;
use api_http::response::ApiResponse;
use api_http::response_offload::ResponseOffloader;
use config::Duration;
use control::ControlPlaneState;
use editor::Principal;
use exchange::Exchange;
use http::{Method, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use settings::SettingsError;
use site_status::{ObjectKind, SiteIndex};
use tokio::runtime::Handle;

use super::action_scope::ActionScope;
use super::responses::not_found_response;
use super::{ApiService, BODY_BYTES_MAX, StateHandlers, resolve_route};
use crate::certificate_orders::{self, CertificateOrderRequest, CertificateRenewer};
use crate::cluster_view::NodeReplies;
use crate::list_query::ListQuery;
use crate::machine_drain::{self, MachineDrainer};
use crate::node_drain::{self, NodeDrainer};
use crate::routes::{ApiRoute, StatusRoute};
use crate::{OverrideWriter, cache_purge, server_overrides};

/// Carries out the actions that the API cannot take itself.
#[derive(Clone, Default)]
pub struct ActionHandlers {
    pub override_writer: Option<OverrideWriter>,
    pub certificate_renewer: Option<CertificateRenewer>,
    pub node_drainer: Option<NodeDrainer>,
    pub machine_drainer: Option<MachineDrainer>,
}

/// An authenticated request for an action.
struct Action {
    caller: Principal,
    method: Method,
    path: String,
    query: Option<String>,
    body: Vec<u8>,
    /// Authorization and the action itself see the same state.
    state: Arc<ControlPlaneState>,
    state_handlers: Arc<StateHandlers>,
    handlers: ActionHandlers,
    offloader: ResponseOffloader,
}

/// An empty object restores the automatic check.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
struct CheckSettingsRequest {
    path: Option<String>,
    status: Option<u16>,
    use_health_check: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct MuteRequest {
    /// From now on, such as `2h`. `0s` ends the mute.
    duration: Duration,
}

impl ApiService {
    /// Runs on the control plane, and completes even if the client disconnects.
    pub(super) async fn handle_action(
        &self,
        exchange: &mut Exchange,
    ) -> Result<ApiResponse, ApiResponse> {
        let body = read(&mut exchange.request, BODY_BYTES_MAX).await?.into();
        let action = Action {
            caller: self.authenticate(exchange).await?,
            method: exchange.request.method.clone(),
            path: exchange.request.path().to_owned(),
            query: exchange.request.query().map(str::to_owned),
            body,
            state: self.state_handlers.state(),
            state_handlers: Arc::clone(&self.state_handlers),
            handlers: self.actions.clone(),
            offloader: self.offloader.clone(),
        };
        let task = self.runtime.spawn(tasks::boxed(async move {
            let response = action.run().await?;
            let (user, status) = (&*action.caller.name, response.status.as_u16());
            let route = resolve_route(&action.state.static_configuration, &action.path);
            let path = logged_path(&action.path, route.as_ref());
            tracing::info!(user, path, status, "API action");
            Ok(response)
        }));
        task.await.unwrap_or_else(|_| Err(unavailable_response()))
    }
}

impl Action {
    async fn run(&self) -> Result<ApiResponse, ApiResponse> {
        let Self { caller, body, handlers, .. } = self;
        Ok(match resolve_route(&self.state.static_configuration, &self.path) {
            Some(ApiRoute::Servers(service)) => self.override_server(&service, None).await?,
            Some(ApiRoute::Server(service, url)) => {
                self.override_server(&service, Some(&url)).await?
            }
            Some(ApiRoute::Purge(name)) => {
                self.authorize_object(ObjectKind::Middlewares, &name).await?;
                cache_purge::handle_purge(&self.state.runtime, &name, body).await
            }
            Some(ApiRoute::CertificateOrders) => {
                // These orders skip the application's permission, and certificates share domains.
                ActionScope::Global.authorize(caller)?;
                let (pages, body) = (Arc::clone(&self.state_handlers), body.clone());
                let query = ListQuery::new(self.query.as_deref());
                match self.method {
                    Method::DELETE => {
                        self.offloader.run(move || pages.orders.delete_domain(&query)).await
                    }
                    _ => self.offloader.run(move || pages.orders.place_order(&body)).await,
                }
            }
            Some(ApiRoute::CertificateRenewal) => {
                let request: CertificateOrderRequest = self.parse_body()?;
                ActionScope::Hostnames(&request.domains).authorize(caller)?;
                certificate_orders::renew(handlers.certificate_renewer.as_ref(), request).await
            }
            Some(ApiRoute::Machines(name)) => {
                // The drain also covers the services that use the machine later.
                ActionScope::Global.authorize(caller)?;
                let (drainer, name) = (handlers.machine_drainer.as_ref(), name.map(String::from));
                machine_drain::respond(drainer, &Handle::current(), name, Some(body.clone())).await
            }
            Some(ApiRoute::Node(name)) => {
                ActionScope::Global.authorize(caller)?;
                node_drain::set_node_state(
                    handlers.node_drainer.as_ref(),
                    &name,
                    self.parse_body()?,
                )
                .await
            }
            Some(ApiRoute::NotificationTest(name)) => {
                self.state_handlers.test_destination(caller, &name).await
            }
            Some(ApiRoute::SiteCheck(hostname)) => self.check_site(&hostname).await?,
            Some(ApiRoute::SiteCheckSettings(hostname)) => self.set_check(&hostname).await?,
            Some(ApiRoute::SiteMute(name)) => self.mute(&name).await?,
            Some(ApiRoute::SiteDismissal(name)) => self.dismiss(&name).await?,
            _ => ApiResponse::not_found(),
        })
    }

    async fn override_server(
        &self,
        service: &str,
        url: Option<&str>,
    ) -> Result<ApiResponse, ApiResponse> {
        self.authorize_object(ObjectKind::Services, service).await?;
        let writer = self.handlers.override_writer.as_ref();
        Ok(server_overrides::handle_override(writer, &self.state.runtime, service, url, &self.body)
            .await)
    }

    async fn check_site(&self, hostname: &str) -> Result<ApiResponse, ApiResponse> {
        let index = self.site_index().await?;
        let site = index.site(hostname).ok_or_else(|| not_found_response("site", hostname))?;
        ActionScope::Hostnames(std::slice::from_ref(&site.hostname)).authorize(&self.caller)?;
        if self.state_handlers.probes.check_site(&self.state, &index, site).await.is_err() {
            let message = "too many site checks are running; try again in a few seconds";
            return Err(ApiResponse::error(StatusCode::TOO_MANY_REQUESTS, message));
        }
        let (pages, route) =
            (Arc::clone(&self.state_handlers), StatusRoute::Site(site.hostname.clone().into()));
        Ok(self
            .offloader
            .run(move || pages.get_status(&route, &ListQuery::default(), &NodeReplies::default()))
            .await)
    }

    async fn set_check(&self, hostname: &str) -> Result<ApiResponse, ApiResponse> {
        let index = self.site_index().await?;
        let site = index.site(hostname).ok_or_else(|| not_found_response("site", hostname))?;
        ActionScope::Hostnames(std::slice::from_ref(&site.hostname)).authorize(&self.caller)?;
        let CheckSettingsRequest { path, status, use_health_check } = self.parse_body()?;
        if use_health_check && !site.has_health_check() {
            return Err(ApiResponse::error(
                StatusCode::BAD_REQUEST,
                "the site's service has no health check",
            ));
        }
        let alerts = self.state_handlers.alerts.as_ref().ok_or_else(ApiResponse::not_found)?;
        Ok(stored_response(
            alerts
                .set_check(&site.hostname, CheckSettings { path, status, use_health_check })
                .await,
        ))
    }

    async fn mute(&self, name: &str) -> Result<ApiResponse, ApiResponse> {
        let subject = self.authorize_subject(&*self.site_index().await?, name)?;
        let MuteRequest { duration } = self.parse_body()?;
        let alerts = self.state_handlers.alerts.as_ref().ok_or_else(ApiResponse::not_found)?;
        Ok(stored_response(alerts.mute(&subject, duration).await))
    }

    async fn dismiss(&self, name: &str) -> Result<ApiResponse, ApiResponse> {
        let index = self.site_index().await?;
        let subject = self.authorize_subject(&index, name)?;
        if !index.is_gone(&subject) {
            let message = "the site is still defined; stop or remove it, or mute it";
            return Err(ApiResponse::error(StatusCode::CONFLICT, message));
        }
        let alerts = self.state_handlers.alerts.as_ref().ok_or_else(ApiResponse::not_found)?;
        Ok(stored_response(alerts.dismiss(&subject).await))
    }

    /// Returns the subject of the alerts of a site, a router or a TCP service.
    fn authorize_subject(&self, index: &SiteIndex, name: &str) -> Result<String, ApiResponse> {
        let subject = index
            .alert_subject(&self.state, name)
            .ok_or_else(|| not_found_response("site", name))?;
        let is_object = ["router:", "tcp:"].iter().any(|prefix| subject.starts_with(prefix));
        let scope = if is_object {
            ActionScope::Global
        } else {
            ActionScope::Hostnames(std::slice::from_ref(&subject))
        };
        scope.authorize(&self.caller)?;
        Ok(subject)
    }

    async fn authorize_object(&self, kind: ObjectKind, name: &str) -> Result<(), ApiResponse> {
        // Only callers limited by `hosts` need the index.
        if ActionScope::Global.authorize(&self.caller).is_err() {
            let index = self.site_index().await?;
            ActionScope::Object(&index, kind, name).authorize(&self.caller)?;
        }
        Ok(())
    }

    async fn site_index(&self) -> Result<Arc<SiteIndex>, ApiResponse> {
        let (pages, state) = (Arc::clone(&self.state_handlers), Arc::clone(&self.state));
        tasks::spawn_blocking(move || pages.probes.site_index(&state))
            .await
            .map_err(|_| unavailable_response())
    }

    fn parse_body<T: DeserializeOwned>(&self) -> Result<T, ApiResponse> {
        serde_json::from_slice(&self.body).map_err(|error| {
            ApiResponse::error(StatusCode::BAD_REQUEST, &format!("invalid request: {error}"))
        })
    }
}

/// Returns the path of an action, without the credentials of a server URL in it.
fn logged_path(path: &str, route: Option<&ApiRoute<'_>>) -> String {
    let Some(ApiRoute::Server(_, url)) = route else { return path.to_owned() };
    let redacted = telemetry::redact_url(url);
    match path.trim_end_matches('/').rsplit_once('/') {
        Some((servers, _)) if redacted != *url => format!("{servers}/{redacted}"),
        _ => path.to_owned(),
    }
}

fn stored_response(result: Result<(), SettingsError>) -> ApiResponse {
    match result {
        Ok(()) => ApiResponse::json(&serde_json::Map::new()),
        Err(SettingsError::Invalid(message)) => {
            ApiResponse::error(StatusCode::BAD_REQUEST, &message)
        }
        Err(SettingsError::Write(error)) => {
            ApiResponse::error(StatusCode::SERVICE_UNAVAILABLE, &error.to_string())
        }
    }
}

fn unavailable_response() -> ApiResponse {
    ApiResponse::empty(StatusCode::SERVICE_UNAVAILABLE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logged_path_omits_credentials_of_a_server_url() {
        let check = |encoded: &str, url: &str, expected: &str| {
            let route = ApiRoute::Server("s@file".into(), url.into());
            let logged = logged_path(&format!("/servers/{encoded}"), Some(&route));
            assert_eq!(logged, format!("/servers/{expected}"));
        };
        check("http%3A%2F%2Fme%3Apass%40a", "http://me:pass@a", "http://a");
        check("http%3A%2F%2Fa", "http://a", "http%3A%2F%2Fa");
    }
}
