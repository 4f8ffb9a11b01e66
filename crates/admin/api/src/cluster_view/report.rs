//! The envelope of a node's reply.

use std::time::SystemTime;

use serde::{Deserialize, Serialize};
use serde_json::value::to_raw_value;
use waf_findings::unix_millis;

/// A node's part of a response.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Report<H, I> {
    pub(crate) head: H,
    /// The most important first.
    pub(crate) items: Vec<I>,
    pub(crate) is_truncated: bool,
    /// The node's clock, as Unix time in milliseconds.
    pub(crate) time: u64,
}

impl<H: Serialize, I: Serialize> Report<H, I> {
    /// Encodes the head, and as many items as fit.
    pub(crate) fn encode(
        head: H,
        items: impl IntoIterator<Item = I>,
        bytes_max: usize,
    ) -> Option<String> {
        let time = unix_millis(SystemTime::now());
        let mut report = Report { head, items: Vec::new(), is_truncated: false, time };
        let mut bytes = serde_json::to_vec(&report).ok()?.len();
        for item in items {
            let item = to_raw_value(&item).ok()?;
            bytes += item.get().len() + 1;
            if bytes > bytes_max {
                report.is_truncated = true;
                break;
            }
            report.items.push(item);
        }
        serde_json::to_string(&report).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_report_drops_trailing_items_to_fit_its_byte_limit() {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..500 {
            let items: Vec<_> =
                (0..random.usize(..20)).map(|_| "\"ö".repeat(random.usize(..9))).collect();
            let limit = random.usize(80..400);
            let text = Report::encode((), &items, limit).expect("JSON");
            let report: Report<(), String> = serde_json::from_str(&text).expect("a report");
            assert!(text.len() <= limit && items.starts_with(&report.items), "{text}");
            assert_eq!(report.is_truncated, report.items.len() < items.len());
        }
    }
}
