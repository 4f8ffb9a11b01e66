//! Matches the addresses that a Gateway requests against the assigned ones.

use serde_json::Value;

use super::conditions::Condition;
use super::spec::{AddressSpec, GatewaySpec};

/// The address status of a Gateway.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct AddressStatus {
    /// The value of `status.addresses`, or `None` if it is unknown.
    pub(super) addresses: Option<Vec<Value>>,
    /// The condition to report if the requested addresses are unavailable.
    pub(super) failure: Option<Condition>,
}

/// Returns `true` if a Gateway requests an address that all Gateways share.
pub(super) fn requests_shared_address(spec: &GatewaySpec, shared: Option<&Vec<Value>>) -> bool {
    let mut shared = shared.into_iter().flatten();
    shared.any(|address| spec.addresses.iter().any(|wanted| wanted.matches(address)))
}

/// Returns the dedicated IP address that a Gateway requests.
pub(super) fn dedicated_ip(spec: &GatewaySpec) -> Option<&str> {
    let mut wanted =
        spec.addresses.iter().filter(|it| it.has_supported_type() && !it.value.is_empty());
    wanted.find(|it| it.kind.as_deref() != Some("Hostname")).map(|it| it.value.as_str())
}

/// Compares the requested addresses with the assigned ones. `assigned` is `None` if they are
/// unknown or still pending.
pub(super) fn compute_status(
    spec: &GatewaySpec,
    assigned: Option<Vec<Value>>,
    has_dedicated: bool,
) -> AddressStatus {
    let fault = |kind, reason, message: String| Some(Condition::new_false(kind, reason, message));
    if let Some(strange) = spec.addresses.iter().find(|wanted| !wanted.has_supported_type()) {
        let kind = strange.kind.as_deref().unwrap_or_default();
        let message = format!("address type {kind:?} is not supported");
        return AddressStatus {
            addresses: assigned,
            failure: fault("Accepted", "UnsupportedAddress", message),
        };
    }
    let Some(mut assigned) = assigned else {
        let message = "the Service of the Gateway has no address yet".to_owned();
        let missing = has_dedicated.then(|| fault("Programmed", "AddressNotAssigned", message));
        return AddressStatus { addresses: None, failure: missing.flatten() };
    };
    let wanted: Vec<_> = spec.addresses.iter().filter(|it| !it.value.is_empty()).collect();
    if wanted.is_empty() {
        return AddressStatus { addresses: Some(assigned), failure: None };
    }
    let missing =
        wanted.iter().find(|wanted| !assigned.iter().any(|assigned| wanted.matches(assigned)));
    let missing = missing.and_then(|missing| {
        let message = format!("{} is not one of the available addresses", missing.value);
        fault("Programmed", "AddressNotUsable", message)
    });
    assigned.retain(|assigned| wanted.iter().any(|wanted| wanted.matches(assigned)));
    AddressStatus { addresses: Some(assigned), failure: missing }
}

impl AddressSpec {
    fn has_supported_type(&self) -> bool {
        matches!(self.kind.as_deref(), None | Some("IPAddress" | "Hostname"))
    }

    fn matches(&self, address: &Value) -> bool {
        !self.value.is_empty()
            && address["value"] == *self.value
            && address["type"] == *self.kind.as_deref().unwrap_or("IPAddress")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[track_caller]
    fn check(
        wanted: Value,
        known: Option<&[&str]>,
        has_own: bool,
        expected: (Option<usize>, &str),
    ) {
        let spec: GatewaySpec =
            serde_json::from_value(json!({"addresses": wanted})).expect("a specification");
        let address = |ip: &&str| json!({"type": "IPAddress", "value": ip});
        let known = known.map(|known| known.iter().map(address).collect());
        let reach = compute_status(&spec, known, has_own);
        let fault = reach.failure.map_or("", |fault| fault.reason);
        assert_eq!((reach.addresses.map(|it| it.len()), fault), expected);
    }

    #[test]
    fn unavailable_gateway_address_is_reported_with_status_reason() {
        let both = Some(&["10.0.0.1", "10.0.0.2"][..]);
        check(json!([]), both, false, (Some(2), ""));
        check(json!([{"type": "IPAddress"}]), both, false, (Some(2), ""));
        check(json!([{"value": "10.0.0.2"}]), both, false, (Some(1), ""));
        let some = json!([{"value": "10.0.0.2"}, {"value": "10.0.0.3"}]);
        check(some, both, false, (Some(1), "AddressNotUsable"));
        check(json!([{"type": "x/y", "value": "z"}]), both, false, (Some(2), "UnsupportedAddress"));
        check(json!([{"value": "10.0.0.3"}]), None, false, (None, ""));
        check(json!([]), None, true, (None, "AddressNotAssigned"));
    }
}
