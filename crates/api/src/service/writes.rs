//! API calls that change state. They wait for other nodes, so they hold no thread.

use std::sync::Arc;

use api_http::authorization::ApiCredentials;
use api_http::response::ApiResponse;
use http::StatusCode;

use super::{ApiService, find};
use crate::routes::ApiRoute;
use crate::{cache_purge, server_overrides};

impl ApiService {
    /// Runs on the control plane, and completes even if the client disconnects.
    pub(super) async fn write(
        &self,
        path: String,
        credentials: ApiCredentials,
        body: Vec<u8>,
    ) -> ApiResponse {
        let (pages, writer) = (Arc::clone(&self.pages), self.overrides.clone());
        let desk = self.desk.clone();
        let task = self.runtime.spawn(async move {
            let state = pages.state();
            let (configuration, runtime) = (&state.static_configuration, &state.runtime);
            if let Err(refused) = credentials.check(configuration.api.as_ref()) {
                return refused.into();
            }
            match find(configuration, &path) {
                Some(ApiRoute::Servers(service)) => {
                    server_overrides::obey(writer.as_ref(), runtime, &service, None, &body).await
                }
                Some(ApiRoute::Server(service, url)) => {
                    server_overrides::obey(writer.as_ref(), runtime, &service, Some(&url), &body)
                        .await
                }
                Some(ApiRoute::Purge(name)) => cache_purge::obey(runtime, &name, &body).await,
                Some(ApiRoute::CertificateOrders) => {
                    desk.answer(move || pages.orders.order(&body)).await
                }
                _ => ApiResponse::not_found(),
            }
        });
        task.await.unwrap_or_else(|_| ApiResponse::empty(StatusCode::SERVICE_UNAVAILABLE))
    }
}
