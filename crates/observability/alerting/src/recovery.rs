//! The events between an alert and its end. A message of recovery waits for `alerts.delay`, and
//! until then the latest event would say that a working site is down.

use std::collections::BTreeSet;

use serde::Serialize;

use crate::message::{AlertChange, AlertTransition, Message};
use crate::observation::AlertKey;

/// The event `recovery`.
#[derive(Debug, Serialize)]
pub struct RecoveryView {
    /// `began`, or `failed` if the problem has returned before its alert ended.
    status: &'static str,
    title: String,
}

/// The open alerts whose problems have ended.
#[derive(Default)]
pub(crate) struct RecoveryWatch(BTreeSet<AlertKey>);

impl RecoveryWatch {
    /// Takes the open alerts that recover and those that fail, and returns what has changed.
    pub(crate) fn update(
        &mut self,
        recovering: BTreeSet<AlertKey>,
        failing: &BTreeSet<&AlertKey>,
    ) -> Vec<RecoveryView> {
        let before = std::mem::replace(&mut self.0, recovering);
        let began = self.0.difference(&before).collect();
        let failed = before.difference(&self.0).filter(|key| failing.contains(key)).collect();
        let views = [
            RecoveryView::new("began", began, AlertTransition::Recovered),
            RecoveryView::new("failed", failed, AlertTransition::Firing),
        ];
        views.into_iter().flatten().collect()
    }
}

impl RecoveryView {
    fn new(status: &'static str, keys: Vec<&AlertKey>, state: AlertTransition) -> Option<Self> {
        let changes = vec![AlertChange::new((*keys.first()?).clone(), state)];
        let title = Message { resolved: keys.len(), changes, ..Message::default() }.view().title;
        Some(Self { status, title })
    }
}
