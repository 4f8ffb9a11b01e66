//! Identifies the caller of an API request.

use std::sync::Arc;

use api_http::authorization::ApiCredentials;
use api_http::response::ApiResponse;
use editor::Principal;
use exchange::Exchange;
use http::{Method, StatusCode};

use super::ApiService;

impl ApiService {
    /// Authenticates the caller by the API token, or as a user of the editor. For methods other
    /// than `GET`, it also enforces CSRF protection.
    pub(super) async fn authenticate(&self, exchange: &Exchange) -> Result<Principal, ApiResponse> {
        let configuration = Arc::clone(&self.state_handlers.state.borrow().static_configuration);
        let has_editor = configuration.api.as_ref().is_some_and(|api| api.editor.is_some());
        let credentials = ApiCredentials::from_request(&exchange.request);
        let has_body = exchange.request.method == Method::POST;
        // The token may be in a file.
        let checking = tasks::spawn_blocking_on(&self.runtime, move || match has_body {
            true => credentials.authorize(configuration.api.as_ref()),
            false => credentials.authorize_without_body(configuration.api.as_ref()),
        });
        let token_error = match checking.await {
            Ok(Ok(())) => return Ok(Principal::for_api_token()),
            Ok(Err(error)) => error,
            Err(_) => return Err(ApiResponse::empty(StatusCode::SERVICE_UNAVAILABLE)),
        };
        // Scripts that use the token do not send the editor's header, and get the token's errors.
        let may_be_user = exchange.request.method == Method::GET
            || exchange.request.headers.get(editor::CSRF_HEADER).is_some();
        match self.editor.as_ref().filter(|_| has_editor && may_be_user) {
            Some(editor) => editor.authenticate(exchange).await,
            None => Err(token_error.into()),
        }
    }
}
