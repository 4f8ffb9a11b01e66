//! `/api/local-ca`: the root certificates of `local` resolvers. No call returns a key.

use std::sync::Arc;

use acme::{LocalCa, LocalCaError};
use api_http::response::ApiResponse;
use http::StatusCode;
use serde_json::json;

use super::ApiService;

impl ApiService {
    /// Enables `/api/local-ca`.
    #[must_use]
    pub fn with_local_ca(mut self, ca: LocalCa) -> Self {
        self.local_ca = Some(ca);
        self
    }

    pub(super) async fn list_local_roots(&self) -> ApiResponse {
        let configuration = Arc::clone(&self.state_handlers.state().static_configuration);
        let ca = self.local_ca.clone();
        let list = move || {
            let roots = ca.map(|ca| ca.list(&configuration)).unwrap_or_default();
            ApiResponse::json(&json!({"roots": roots}))
        };
        self.offloader.run(list).await
    }

    /// Any reader may export: it only keeps the active root active.
    pub(super) async fn export_local_root(&self, resolver: String) -> ApiResponse {
        let Some(ca) = self.local_ca.clone() else { return ApiResponse::not_found() };
        let configuration = Arc::clone(&self.state_handlers.state().static_configuration);
        let export = self
            .runtime
            .spawn(tasks::boxed(async move { ca.export(&configuration, &resolver).await }));
        match export.await {
            Ok(Ok(pem)) => ApiResponse::from_body(pem, "application/x-pem-file"),
            Ok(Err(error @ LocalCaError::UnknownResolver(_))) => {
                ApiResponse::error(StatusCode::NOT_FOUND, &error.to_string())
            }
            Ok(Err(error)) => {
                ApiResponse::error(StatusCode::SERVICE_UNAVAILABLE, &error.to_string())
            }
            Err(_) => ApiResponse::empty(StatusCode::SERVICE_UNAVAILABLE),
        }
    }
}
