//! Alerts and deliveries as the API and the metrics show them, without secrets.

use std::collections::BTreeSet;

use config::static_config::AlertDestination;
use serde::Serialize;

use crate::delivery::DeliveryState;
use crate::manager::AlertManager;
use crate::message::{Message, MessageView};
use crate::observation::AlertKind;
use crate::tracker::OVERFLOW_SUBJECT;
use crate::{format_time, polling};

/// `/api/notifications`.
#[derive(Serialize)]
pub struct NotificationsView {
    /// The alerts that were raised and not yet resolved.
    open: Vec<OpenAlertView>,
    /// The latest messages, newest first.
    messages: Vec<MessageView>,
    destinations: Vec<DestinationView>,
}

#[derive(Serialize)]
struct OpenAlertView {
    kind: AlertKind,
    subject: String,
    since: String,
}

/// A destination and the state of its deliveries.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct DestinationView {
    pub name: String,
    /// `static` or `settings`.
    pub source: String,
    #[serde(rename = "type")]
    kind: String,
    /// The number of messages that await delivery.
    pending: usize,
    /// Failed attempts since the last delivery.
    failures: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next_try: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_delivery: Option<String>,
}

impl AlertManager {
    pub fn view(&self) -> NotificationsView {
        let ledger = self.ledger();
        let open = ledger.open_alerts().map(|it| OpenAlertView {
            kind: it.key.kind,
            subject: it.key.subject.clone(),
            since: format_time(it.since),
        });
        NotificationsView {
            open: open.collect(),
            messages: ledger.messages.iter().rev().map(Message::view).collect(),
            destinations: self.destination_views(),
        }
    }

    pub fn destination_views(&self) -> Vec<DestinationView> {
        self.destinations().iter().map(|(id, it)| self.destination_view(id, it)).collect()
    }

    /// Counts the open alerts and this node's newer problems, by kind. Monitoring systems add
    /// their own delay.
    pub fn counts(&self) -> [(&'static str, usize); 5] {
        let mut keys: BTreeSet<_> = self.observe(&[]).problems.into_iter().map(|it| it.0).collect();
        keys.extend(self.ledger().open_alerts().map(|it| it.key.clone()));
        keys.retain(|it| it.subject != OVERFLOW_SUBJECT);
        if let Some(cluster) = &self.inputs.cluster {
            keys.extend(polling::down_nodes(&cluster.members()));
        }
        AlertKind::ALL.map(|kind| (kind.label(), keys.iter().filter(|it| it.kind == kind).count()))
    }

    pub(crate) fn destination_view(
        &self,
        id: &str,
        destination: &AlertDestination,
    ) -> DestinationView {
        let (source, name) = id.split_once('/').unwrap_or_default();
        let state = DeliveryState::load(&self.inputs.store, id);
        let pending = state.as_ref().map_or(0, |it| it.backlog(&self.ledger()).len());
        let DeliveryState { delivered_at, failures, error, retry_at, .. } =
            state.unwrap_or_default();
        let invalid = destination.validate().err();
        DestinationView {
            name: name.to_owned(),
            source: source.to_owned(),
            kind: destination.kind.clone(),
            pending,
            failures,
            error: invalid.map(|(option, problem)| format!("{option} {problem}")).or(error),
            next_try: retry_at.map(format_time),
            last_delivery: delivered_at.map(format_time),
        }
    }
}
