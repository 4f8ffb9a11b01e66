//! Waits for writes to the editor's records in the replicated store.

use futures_util::future::join_all;
use replication::{PendingWrite, WriteError};

use crate::error::EditorError;

/// Waits for writes. One that had nothing to change succeeds.
pub(crate) async fn await_writes(writes: Vec<PendingWrite>) -> Result<(), EditorError> {
    let errors = join_all(writes).await.into_iter().filter_map(Result::err);
    let errors = errors.filter(|error| !matches!(error, WriteError::Declined(_)));
    let worst = errors.min_by_key(|error| matches!(error, WriteError::NotDurable(_)));
    worst.map_or(Ok(()), |error| Err(error.into()))
}
