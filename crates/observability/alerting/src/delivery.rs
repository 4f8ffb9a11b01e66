//! A destination's position in the messages, and its retries.

use std::time::Duration;

use replication::ReplicatedStore;
use serde::{Deserialize, Serialize};
use util::Backoff;

use crate::channels::{Receipt, SendError};
use crate::ledger::Ledger;
use crate::message::Message;

/// The record `alerts/deliveries/<destination>`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct DeliveryState {
    /// The ID of the last message that needs no delivery.
    pub(crate) cursor: u64,
    pub(crate) delivered_at: Option<u64>,
    /// Failed attempts since the last delivery.
    pub(crate) failures: u32,
    pub(crate) error: Option<String>,
    pub(crate) retry_at: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) deferral: Option<Box<Deferral>>,
}

/// Recipients that a mail server has deferred. They catch up without holding up the others.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Deferral {
    pub(crate) recipients: Vec<String>,
    pub(crate) state: DeliveryState,
}

impl DeliveryState {
    pub(crate) fn load(store: &ReplicatedStore, destination: &str) -> Option<Self> {
        serde_json::from_value(store.value(&delivery_key(destination))?).ok()
    }

    pub(crate) fn backlog<'a>(&self, ledger: &'a Ledger) -> &'a [Message] {
        &ledger.messages[ledger.messages.partition_point(|it| it.id <= self.cursor)..]
    }

    pub(crate) fn is_due(&self, now: u64) -> bool {
        // A longer wait means that a clock was wrong.
        self.retry_at.is_none_or(|at| at <= now || Duration::from_millis(at - now) > WAIT_MAX)
    }

    /// Returns the state after an attempt to deliver the messages up to an ID.
    pub(crate) fn after_attempt(
        self,
        id: u64,
        result: Result<Receipt, SendError>,
        now: u64,
    ) -> Self {
        let SendError { message, retry_after } = match result {
            Ok(receipt) => return self.after_delivery(id, receipt, now),
            Err(error) => error,
        };
        let wait = retry_after.unwrap_or_default();
        let wait = wait.clamp(BACKOFF.delay_for_attempt(self.failures), WAIT_MAX);
        let retry_at = Some(now + wait.as_millis() as u64);
        Self { failures: self.failures.saturating_add(1), error: Some(message), retry_at, ..self }
    }

    /// Returns the state after an attempt for the deferred recipients alone.
    pub(crate) fn after_deferred_attempt(
        mut self,
        result: Result<Receipt, SendError>,
        now: u64,
    ) -> Self {
        if let Some(mut deferral) = self.deferral.take() {
            match result {
                Ok(receipt) => deferral.recipients = receipt.deferred,
                Err(error) => deferral.state = deferral.state.after_attempt(0, Err(error), now),
            }
            let is_pending =
                !deferral.recipients.is_empty() && deferral.state.failures < DEFERRED_ATTEMPTS_MAX;
            self.deferral = is_pending.then_some(deferral);
        }
        self
    }

    fn after_delivery(self, id: u64, receipt: Receipt, now: u64) -> Self {
        let mut deferral = self.deferral;
        for recipient in receipt.deferred {
            let state = Self { cursor: self.cursor, ..Self::default() };
            let deferral = deferral
                .get_or_insert_with(|| Box::new(Deferral { recipients: Vec::new(), state }));
            if !deferral.recipients.contains(&recipient) {
                deferral.recipients.push(recipient);
            }
        }
        Self { cursor: id, delivered_at: Some(now), deferral, ..Self::default() }
    }
}

pub(crate) fn delivery_key(destination: &str) -> String {
    format!("{DELIVERIES_PREFIX}{destination}")
}

pub(crate) const DELIVERIES_PREFIX: &str = "alerts/deliveries/";
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(5 * 60));
/// About a day.
const DEFERRED_ATTEMPTS_MAX: u32 = 300;
/// Limits `Retry-After`.
const WAIT_MAX: Duration = Duration::from_secs(3600);

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(failures: u32, retry_after: u64, expected_seconds: u64) {
        let retry_after = Some(Duration::from_secs(retry_after));
        let error = SendError { message: String::new(), retry_after };
        let state = DeliveryState { failures, ..DeliveryState::default() };
        let (state, at) = (state.after_attempt(7, Err(error), 0), expected_seconds * 1000);
        assert_eq!((state.cursor, state.is_due(at - 1), state.is_due(at)), (0, false, true));
    }

    #[test]
    fn retries_back_off_and_respect_retry_after() {
        check(0, 0, 2);
        check(3, 0, 16);
        check(500, 0, 300);
        check(0, 90, 90);
        check(0, 900_000, 3600);
    }
}
