//! Authenticates the editor's users for the rest of the API.

use std::sync::Arc;

use api_http::response::ApiResponse;
use exchange::Exchange;
use http::{Method, StatusCode};

use crate::Editor;
use crate::api_request::EditorRequest;
use crate::authorization::Principal;

impl Editor {
    /// Returns the user who sent a request. For methods other than `GET`, it also enforces CSRF
    /// protection.
    pub async fn authenticate(
        self: &Arc<Self>,
        exchange: &Exchange,
    ) -> Result<Principal, ApiResponse> {
        let request = EditorRequest::new(exchange, "");
        if request.method != Method::GET {
            request.check_csrf()?;
        }
        self.resolve_principal(request).await
    }

    /// Requires a user of any role, for a request that changes nothing.
    pub async fn require_login(self: &Arc<Self>, exchange: &Exchange) -> Result<(), ApiResponse> {
        self.resolve_principal(EditorRequest::new(exchange, "")).await.map(drop)
    }

    async fn resolve_principal(
        self: &Arc<Self>,
        request: EditorRequest,
    ) -> Result<Principal, ApiResponse> {
        let editor = Arc::clone(self);
        let task = tasks::spawn_blocking_on(&self.runtime, move || {
            editor.run_if_enabled(&request, |api, settings| {
                Principal::authenticate(&request, api, settings, &editor.accounts)
            })
        });
        task.await.unwrap_or_else(|_| Err(ApiResponse::empty(StatusCode::SERVICE_UNAVAILABLE)))
    }
}
