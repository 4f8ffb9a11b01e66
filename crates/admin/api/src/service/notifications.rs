//! Serves stored alerts, the state of their deliveries, and test messages.

use std::sync::Arc;

use alerting::{AlertManager, DestinationView};
use api_http::response::ApiResponse;
use editor::{Principal, Role};
use http::StatusCode;
use site_status::{Code, State, Verdict};

use super::responses::not_found_response;
use super::{ApiService, StateHandlers};

impl ApiService {
    /// Enables `/api/notifications`.
    #[must_use]
    pub fn with_alerts(mut self, alerts: Arc<AlertManager>) -> Self {
        if let Some(handlers) = Arc::get_mut(&mut self.state_handlers) {
            handlers.alerts = Some(alerts);
        }
        self
    }
}

impl StateHandlers {
    pub(super) fn get_notifications(&self) -> ApiResponse {
        self.alerts.as_ref().map_or_else(ApiResponse::not_found, |it| ApiResponse::json(&it.view()))
    }

    pub(super) fn get_outages(&self, name: &str) -> ApiResponse {
        let state = self.state();
        match self.probes.site_index(&state).alert_subject(&state, name).zip(self.alerts.as_ref()) {
            Some((subject, alerts)) => ApiResponse::json(&alerts.outages(&subject)),
            None => not_found_response("site", name),
        }
    }

    pub(super) async fn test_destination(&self, caller: &Principal, name: &str) -> ApiResponse {
        if caller.role < Role::Owner {
            return ApiResponse::error(
                StatusCode::FORBIDDEN,
                "this action requires the role owner",
            );
        }
        let Some(alerts) = &self.alerts else { return ApiResponse::not_found() };
        match alerts.send_test(name).await {
            Some(Ok(())) => ApiResponse::json(&serde_json::Map::new()),
            // Clients take a 502 for a proxy in front that cannot reach the API.
            Some(Err(error)) => ApiResponse::error(StatusCode::UNPROCESSABLE_ENTITY, &error),
            None => not_found_response("destination", name),
        }
    }

    /// Returns a warning for each destination that gets no alerts.
    pub(super) fn delivery_problems(&self) -> Vec<Verdict> {
        let verdict = |DestinationView { name, error, .. }: DestinationView| {
            let cause = format!("Alerts do not reach `{name}`: {}.", error?);
            let verdict = Verdict::new(State::Warning, Code::NotificationFailing, cause);
            Some(verdict.with_fix("Correct the destination, and send a test. Retries continue."))
        };
        self.alerts.iter().flat_map(|it| it.destination_views()).filter_map(verdict).collect()
    }
}
