//! Tells the operator that a mistake has closed a route.

use config::Diagnostic;

/// Adds the consequence to a finding that closes its route.
pub(crate) fn with_closed_hint(diagnostic: Diagnostic) -> Diagnostic {
    let hint = closed_hint(diagnostic.hint.as_deref().unwrap_or_default());
    diagnostic.with_hint(hint)
}

/// Returns the hint for such a finding. `fix` may be empty.
pub(crate) fn closed_hint(fix: &str) -> String {
    let effect = "until this is fixed, the route is closed";
    if fix.is_empty() { effect.to_owned() } else { format!("{fix}; {effect}") }
}
