//! Validation of the `core` section.

use super::Findings;
use crate::static_config::StaticConfiguration;

pub(super) fn check(configuration: &StaticConfiguration, findings: &mut Findings<'_>) {
    let Some(core) = &configuration.core else { return };
    if !matches!(core.default_rule_syntax.as_str(), "v2" | "v3") {
        let message = format!("{:?} is neither v2 nor v3", core.default_rule_syntax);
        findings.report_error("core.defaultRuleSyntax", message);
    }
    if !(0..=1024).contains(&core.workers) {
        let message = format!("{} is not between 0 and 1024", core.workers);
        findings.report_error("core.workers", message);
    }
    if !core.memory_limit.is_empty() && core.memory_limit_bytes().is_none() {
        let limit = &core.memory_limit;
        let message = format!("{limit:?} has no effect: expected at least 32Mi, such as 512Mi");
        findings.report_warning("core.memoryLimit", message);
    }
}
