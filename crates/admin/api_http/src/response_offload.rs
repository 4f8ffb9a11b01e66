//! Builds responses on control plane threads, so that scanning thousands of objects never blocks a
//! worker.

use std::sync::Arc;

use http::StatusCode;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use crate::response::ApiResponse;

/// Runs response builders with limited concurrency.
#[derive(Clone, Debug)]
pub struct ResponseOffloader {
    runtime: Handle,
    permits: Arc<Semaphore>,
}

impl ResponseOffloader {
    pub fn new(runtime: Handle) -> Self {
        Self { runtime, permits: Arc::new(Semaphore::new(CONCURRENT_BUILDS_MAX)) }
    }

    /// Builds a response on a blocking thread. The work is skipped if the caller is canceled before
    /// it starts.
    pub async fn run(&self, build: impl FnOnce() -> ApiResponse + Send + 'static) -> ApiResponse {
        self.compute(build).await.unwrap_or_else(unavailable_response)
    }

    /// Like [`Self::run`], for a part of a response. Returns `None` at shutdown.
    pub async fn compute<T: Send + 'static>(
        &self,
        build: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let permit = Arc::clone(&self.permits).acquire_owned().await.ok()?;
        let task = tasks::spawn_blocking_on(&self.runtime, move || {
            let answer = build();
            drop(permit);
            answer
        });
        task.await.ok()
    }
}

fn unavailable_response() -> ApiResponse {
    ApiResponse::error(StatusCode::SERVICE_UNAVAILABLE, "the control plane is shutting down")
}

/// Maximum number of responses built concurrently. Bounds their CPU and memory use.
const CONCURRENT_BUILDS_MAX: usize = 2;
