//! Maps hosts to Gateway listeners: the listener with the most specific hostname on the port wins.

use std::borrow::Cow;

use foldhash::HashSet;

/// The hostnames of the listeners on an entry point.
#[derive(Clone, Default)]
pub struct GatewayListenerHostnames {
    /// An empty name matches every host.
    exact_names: HashSet<Box<str>>,
    /// Wildcard suffixes, including the leading dot.
    wildcards: HashSet<Box<str>>,
}

impl GatewayListenerHostnames {
    pub(crate) fn new<'a>(names: impl IntoIterator<Item = &'a str>) -> Self {
        let mut all = Self::default();
        for name in names.into_iter().map(str::to_ascii_lowercase) {
            match name.strip_prefix('*') {
                Some(parent) => all.wildcards.insert(parent.into()),
                None => all.exact_names.insert(name.into()),
            };
        }
        all
    }

    /// Returns `true` if the SNI name and the host belong to different listeners, or only one has a
    /// listener. `server_name` is `None` without SNI.
    pub(crate) fn is_listener_mismatch(&self, server_name: Option<&str>, host: &str) -> bool {
        let has_any = !self.exact_names.is_empty() || !self.wildcards.is_empty();
        has_any && self.find_listener(server_name.unwrap_or_default()) != self.find_listener(host)
    }

    /// Returns the hostname of the listener for a host. A wildcard's starts with a dot.
    fn find_listener(&self, host: &str) -> Option<&str> {
        let mut host = Cow::Borrowed(host.trim_end_matches('.'));
        if host.bytes().any(|byte| byte.is_ascii_uppercase()) {
            host.to_mut().make_ascii_lowercase();
        }
        let mut parents = host.match_indices('.').map(|(dot, _)| &host[dot..]);
        let parent = || parents.find_map(|parent| self.wildcards.get(parent));
        let name =
            self.exact_names.get(&*host).or_else(parent).or_else(|| self.exact_names.get(""));
        name.map(|name| &**name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(names: &[&str], asked: Option<&str>, host: &str, expected: bool) {
        let names = GatewayListenerHostnames::new(names.iter().copied());
        assert_eq!(names.is_listener_mismatch(asked, host), expected, "{host} after {asked:?}");
    }

    #[test]
    fn request_is_misdirected_if_sni_and_host_listeners_differ() {
        let names = ["", "a.org", "*.b.org", "c.b.org"];
        check(&names, Some("a.org"), "A.org.", false);
        check(&names, Some("a.org"), "x.org", true);
        check(&names, Some("x.org"), "y.org", false);
        check(&names, None, "y.org", false);
        check(&names, None, "a.org", true);
        check(&names, Some("x.b.org"), "x.y.b.org", false);
        check(&names, Some("x.b.org"), "c.b.org", true);
        check(&names, Some("x.b.org"), "b.org", true);
    }

    #[test]
    fn hosts_matching_no_listener_can_share_a_connection() {
        check(&[], Some("a.org"), "b.org", false);
        check(&["a.org"], Some("b.org"), "c.org", false);
        check(&["a.org"], Some("a.org"), "c.org", true);
    }
}
