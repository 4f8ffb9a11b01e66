//! The problem that shedding raises.

use std::time::{Duration, Instant};

use alerting::{AlertKey, AlertKind, Problem};
use telemetry::saturation::{ServiceLoad, ShedCause};

/// Watches the counters of work that clients have lost.
#[derive(Default)]
pub(crate) struct OverloadWatch {
    totals: [u64; CAUSES.len()],
    latest: Option<(Instant, Problem)>,
}

impl OverloadWatch {
    pub(crate) fn problem(&mut self) -> Option<(AlertKey, Problem)> {
        for (total, (cause, text, fix)) in self.totals.iter_mut().zip(CAUSES) {
            if std::mem::replace(total, cause.total()) < *total {
                let text = text.replace("SERVICE", &ServiceLoad::last_shed());
                self.latest = Some((Instant::now(), Problem::new(&text, fix)));
            }
        }
        let (_, problem) = self.latest.clone().filter(|(time, _)| time.elapsed() < HOLD_TIME)?;
        Some((AlertKey::new(AlertKind::System, "overload"), problem))
    }
}

/// Longer than the default `alerts.delay`, so that a short burst is reported too.
const HOLD_TIME: Duration = Duration::from_secs(60);
const MEMORY_FIX: &str = "See its oldest requests on the Requests page, or raise the memory limit.";
/// Of several causes, the last is reported.
const CAUSES: [(ShedCause, &str, &str); 4] = [
    (
        ShedCause::ConnectionLimit,
        "An entry point is at its connection limit.",
        "The log names it. Raise its transport.maxConnections, or add a node.",
    ),
    (
        ShedCause::RefusedForDescriptors,
        "File descriptors are short, so requests for SERVICE are refused.",
        "See its oldest requests on the Requests page, or raise LimitNOFILE or ulimit -n.",
    ),
    (
        ShedCause::RefusedForMemory,
        "Memory is short, so requests for SERVICE are refused.",
        MEMORY_FIX,
    ),
    (
        ShedCause::AbortedForMemory,
        "Memory is short, so requests for SERVICE are aborted.",
        MEMORY_FIX,
    ),
];
