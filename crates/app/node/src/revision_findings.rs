//! Findings about what data nodes reject, hide with their own files, or do not get.

use std::collections::BTreeMap;

use cluster::{NodeInfo, NodeStatus};
use config::{Diagnostic, DiagnosticObjectKind};

/// For each node and object that it holds back, in how many consecutive checks it did.
#[derive(Default)]
pub(crate) struct RevisionFindings(BTreeMap<(String, String), u32>);

impl RevisionFindings {
    pub(crate) fn update(&mut self, nodes: &[NodeInfo]) -> Vec<Diagnostic> {
        let (before, mut found) = (std::mem::take(&mut self.0), Vec::new());
        for NodeInfo { name, config, .. } in nodes.iter().filter(|it| it.status != NodeStatus::Down)
        {
            let mut add = |finding: Diagnostic, hint: &str| {
                found
                    .push(finding.with_object((DiagnosticObjectKind::Node, &name)).with_hint(hint));
            };
            if !config.rejections.is_empty() {
                let message = format!("this data node rejects: {}", config.rejections.join("; "));
                add(
                    Diagnostic::error("revision-rejected", message),
                    "fix the data node, or undo the change",
                );
            }
            if !config.differing_files.is_empty() {
                let files = config.differing_files.join(", ");
                let message =
                    format!("its own files hide different ones of the control nodes: {files}");
                add(
                    Diagnostic::warning("configuration-drift", message),
                    "delete the files that this data node should not use",
                );
            }
            let mut has_lasted = false;
            for key in config.held_back.iter().map(|object| (name.clone(), object.clone())) {
                let checks = before.get(&key).map_or(1, |it| it.saturating_add(1));
                has_lasted |= checks >= HELD_BACK_CHECKS_MIN;
                self.0.insert(key, checks);
            }
            if has_lasted {
                let message =
                    format!("data nodes do not get its version of {}", config.held_back.join(", "));
                let hint = match config.held_back.iter().all(|it| it.ends_with("@local-ca")) {
                    true => {
                        "data nodes keep the exported root: start a node that has it, or run \
                         `ferrovia ca select` with the new one"
                    }
                    false => "give it the current files, or run `ferrovia cluster publish` on it",
                };
                add(Diagnostic::warning("revision-held-back", message), hint);
            }
        }
        found
    }
}

/// A change reaches the control nodes at different times.
const HELD_BACK_CHECKS_MIN: u32 = 8;
