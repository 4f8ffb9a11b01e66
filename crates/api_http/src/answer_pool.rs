//! Where answers are made: on the control plane's threads, so that no worker waits while thousands
//! of objects are looked through.

use std::sync::Arc;

use http::StatusCode;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use crate::answer::Answer;

/// Makes answers, a few at a time.
#[derive(Clone, Debug)]
pub struct AnswerPool {
    runtime: Handle,
    permits: Arc<Semaphore>,
}

impl AnswerPool {
    pub fn new(runtime: Handle) -> Self {
        Self { runtime, permits: Arc::new(Semaphore::new(CONCURRENT_MAX)) }
    }

    /// Makes an answer on another thread. Work that nobody waits for any longer before it began is
    /// not done.
    pub async fn answer(&self, make: impl FnOnce() -> Answer + Send + 'static) -> Answer {
        let Ok(permit) = Arc::clone(&self.permits).acquire_owned().await else {
            return unavailable();
        };
        let task = self.runtime.spawn_blocking(move || {
            let answer = make();
            drop(permit);
            answer
        });
        task.await.unwrap_or_else(|_| unavailable())
    }
}

fn unavailable() -> Answer {
    Answer::error(StatusCode::SERVICE_UNAVAILABLE, "the control plane is ending")
}

/// Answers that are made at the same time, and so the processors and the memory they can take.
const CONCURRENT_MAX: usize = 2;
