//! Listener isolation. On each port of a Gateway, a host belongs to the listener with the most
//! specific hostname. Requests that its routes do not match get a 404 and never fall through to
//! another listener.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use super::attachment::{Attachment, ListenerOwner, ManagedListeners, covers_hostname};
use super::http_grpc_conflicts::AttachedRoute;

/// An isolation group: the listeners of one Gateway on one entry point, either with or without TLS.
type IsolationGroup<'a> = (&'a str, &'a str, &'a str, bool);

/// Removes the hostnames that belong to another listener from each attachment.
pub(super) fn enforce<'a>(
    served: impl IntoIterator<Item = (&'a ListenerOwner, &'a ManagedListeners)>,
    routes: &mut [AttachedRoute],
) {
    let mut names: HashMap<IsolationGroup<'_>, BTreeSet<&str>> = HashMap::new();
    for (_, ManagedListeners { gateway, listeners }) in served {
        // A listener whose certificate is missing still owns its hostnames.
        for listener in listeners.iter().filter(|listener| !listener.entry_point.is_empty()) {
            let Some(is_secure) = uses_tls(&listener.protocol) else { continue };
            let place = (&*gateway.namespace, &*gateway.name, &*listener.entry_point, is_secure);
            let name = listener.hostname.as_deref().unwrap_or_default();
            names.entry(place).or_default().insert(name);
        }
    }
    names.retain(|_, names| names.len() > 1);
    if names.is_empty() {
        return;
    }
    for parent in routes.iter_mut().flat_map(|(_, parents, _)| parents) {
        parent.attachments.retain_mut(|on| {
            let Some(is_secure) = uses_tls(&on.protocol) else { return true };
            let (gateway, entry_point) = (Arc::clone(&on.gateway), on.entry_point.clone());
            let place = (&*gateway.namespace, &*gateway.name, &*entry_point, is_secure);
            let names = names.get(&place);
            names.is_none_or(|names| restrict_hostnames(on, names))
        });
    }
}

/// Restricts an attachment to its listener's hostnames, and returns `true` if any remain. `names`
/// has the hostnames of all listeners, including this one.
fn restrict_hostnames(on: &mut Attachment, names: &BTreeSet<&str>) -> bool {
    let own = on.listener_hostname.clone();
    if !on.hostnames.is_empty() {
        on.hostnames.retain(|hostname| most_specific_match(names, hostname) == Some(&own));
        if on.hostnames.is_empty() {
            return false;
        }
        // An exact hostname cannot cover another listener, and there may be thousands of them.
        if !on.hostnames.iter().any(|hostname| hostname.starts_with('*')) {
            on.excluded_hostnames = Vec::new();
            return true;
        }
    }
    let is_within = |name: &str| match on.hostnames.as_slice() {
        [] => true,
        hostnames => hostnames.iter().any(|hostname| covers_hostname(hostname, name)),
    };
    let others = names.iter().filter(|name| **name != own && !name.is_empty() && is_within(name));
    on.excluded_hostnames = others.map(|name| (*name).to_owned()).collect();
    true
}

/// Returns the most specific name that covers a hostname or wildcard.
fn most_specific_match<'a>(names: &BTreeSet<&'a str>, hostname: &str) -> Option<&'a str> {
    let known = |name: &str| names.get(name).copied();
    let mut dots = hostname.match_indices('.').map(|(dot, _)| dot);
    known(hostname)
        .or_else(|| dots.find_map(|dot| known(&format!("*{}", &hostname[dot..]))))
        .or_else(|| known(""))
}

/// Returns `None` for protocols whose listeners have no hostnames.
fn uses_tls(protocol: &str) -> Option<bool> {
    match protocol {
        "HTTP" => Some(false),
        "HTTPS" | "TLS" => Some(true),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_specific_listener_hostname_wins() {
        let names = BTreeSet::from(["", "*.a.test", "*.b.a.test", "c.b.a.test"]);
        for (hostname, expected) in [
            ("a.test", ""),
            ("x.a.test", "*.a.test"),
            ("x.y.a.test", "*.a.test"),
            ("*.a.test", "*.a.test"),
            ("*.x.a.test", "*.a.test"),
            ("x.b.a.test", "*.b.a.test"),
            ("c.b.a.test", "c.b.a.test"),
            ("*.test", ""),
        ] {
            assert_eq!(most_specific_match(&names, hostname), Some(expected), "{hostname}");
        }
        assert_eq!(most_specific_match(&BTreeSet::from(["a.test"]), "b.test"), None);
    }
}
