//! The warnings about a cluster that are also alerts. As errors, they would fail `ferrovia status`
//! without `--strict`, although all sites are served.

use alerting::{AlertKey, Problem};
use config::{Cause, Diagnostic};
use site_status::{Code, State, Verdict};

/// Returns the problem to notify about.
pub(crate) fn problem(finding: &Diagnostic) -> Option<(AlertKey, Problem)> {
    let (_, key) = identify(finding)?;
    Some((key, Problem::new(&finding.message, finding.hint.as_deref().unwrap_or_default())))
}

/// Returns the entry of `/api/alerts`.
pub(crate) fn verdict(finding: &Diagnostic) -> Option<Verdict> {
    let (code, _) = identify(finding)?;
    let cause = format!("Check {}: {}.", finding.object.as_ref()?, finding.message);
    let fix = format!("To fix it, {}.", finding.hint.as_deref()?);
    Some(Verdict::new(State::Warning, code, cause).with_fix(fix))
}

fn identify(finding: &Diagnostic) -> Option<(Code, AlertKey)> {
    let (_, name) = finding.object.as_ref()?.identity()?;
    match (finding.code, finding.cause()) {
        ("stale-configuration", _) => Some((Code::ClusterStale, AlertKey::stale_node(name))),
        (_, Some(Cause::LostAccessControl)) => {
            Some((Code::ClusterAccessLost, AlertKey::lost_access_control(name)))
        }
        _ => None,
    }
}
