//! Merges this controller's status conditions with those of other controllers.

use serde_json::Value;

/// Merges the conditions that an object has `current` into the `desired` ones, by type. The Gateway
/// API forbids removing or reordering the conditions of other controllers.
pub(crate) fn merge(desired: &mut Value, current: &Value) {
    let (Value::Array(desired), Value::Array(current)) = (desired, current) else { return };
    let mut added = std::mem::take(desired);
    for known in current {
        match added.iter().position(|it| it["type"] == known["type"]) {
            Some(index) => desired.push(added.remove(index)),
            None if OWNED_CONDITION_TYPES.iter().any(|own| known["type"] == *own) => {}
            None => desired.push(known.clone()),
        }
    }
    desired.append(&mut added);
}

/// The condition types that the controller of an object owns. It removes those that no longer
/// apply, including the ones that Traefik or the CRD's defaults left.
const OWNED_CONDITION_TYPES: [&str; 9] = [
    "Accepted",
    "Conflicted",
    "InsecureFrontendValidationMode",
    "OverlappingTLSConfig",
    "PartiallyInvalid",
    "Programmed",
    "Ready",
    "ResolvedRefs",
    "SupportedVersion",
];

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn check(wanted: &[&str], now: &[&str], expected: &[(&str, &str)]) {
        let conditions = |types: &[&str], reason: &str| -> Value {
            types.iter().map(|kind| json!({"type": kind, "reason": reason})).collect()
        };
        let mut merged = conditions(wanted, "new");
        merge(&mut merged, &conditions(now, "old"));
        let expected =
            expected.iter().map(|(kind, reason)| json!({"type": kind, "reason": reason}));
        assert_eq!(merged, expected.collect::<Value>());
    }

    #[test]
    fn status_update_preserves_conditions_of_other_controllers_in_order() {
        check(
            &["Accepted", "Programmed"],
            &["dns.example.org/Ready", "Accepted"],
            &[("dns.example.org/Ready", "old"), ("Accepted", "new"), ("Programmed", "new")],
        );
    }

    #[test]
    fn own_conditions_that_no_longer_apply_are_removed() {
        check(&["Accepted"], &["Conflicted", "Accepted"], &[("Accepted", "new")]);
    }
}
