//! Forward proxy selection from `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY`, with Go's semantics.

use std::net::IpAddr;
use std::sync::{Arc, LazyLock, Once};

use http::HeaderValue;
use util::IpRange;
use util::url::split_scheme;

use crate::{Scheme, Url};

/// The forward proxies for outbound connections, and their exceptions.
#[derive(Debug, Default)]
pub struct ForwardProxySettings {
    http: Option<Url>,
    https: Option<Url>,
    no_proxy: Vec<NoProxyEntry>,
}

/// An entry of `NO_PROXY`.
#[derive(Debug, PartialEq)]
enum NoProxyEntry {
    All,
    Network(IpRange),
    Address(IpRange, Option<u16>),
    /// A domain. `suffix` includes the leading dot.
    Domain {
        suffix: String,
        matches_apex: bool,
        port: Option<u16>,
    },
}

/// The forward proxy to use for one server.
#[derive(Clone, Debug)]
pub struct SelectedForwardProxy {
    pub host: String,
    pub port: u16,
    /// Host and port of the target server.
    pub target: String,
    pub authorization: Option<HeaderValue>,
}

/// Returns the proxies configured in the process environment.
pub fn proxies_from_env() -> Arc<ForwardProxySettings> {
    static PROXIES: LazyLock<Arc<ForwardProxySettings>> = LazyLock::new(|| {
        let variable = |name: &str| {
            let names = [name.to_uppercase(), name.to_lowercase()];
            let values = names.iter().filter_map(|name| std::env::var(name).ok());
            values.map(|value| value.trim().to_owned()).find(|value| !value.is_empty())
        };
        let [http, https, none] = ["http_proxy", "https_proxy", "no_proxy"].map(variable);
        Arc::new(ForwardProxySettings::new(http.as_deref(), https.as_deref(), none.as_deref()))
    });
    Arc::clone(&PROXIES)
}

/// Returns the forward proxy that the environment configures for a server.
pub fn env_proxy_for(is_tls: bool, host: &str, port: u16) -> Option<SelectedForwardProxy> {
    let proxies = proxies_from_env();
    let proxy = proxies.proxy_for(is_tls, host, port)?;
    if proxy.scheme == Scheme::Https {
        static SAID: Once = Once::new();
        SAID.call_once(|| {
            tracing::error!(
                "HTTP_PROXY or HTTPS_PROXY starts with https://, but only http:// proxies are supported for upstreams; connecting directly"
            );
        });
        return None;
    }
    Some(SelectedForwardProxy {
        host: proxy.host.clone(),
        port: proxy.effective_port(),
        target: util::join_host_port(host, port),
        authorization: proxy.authorization.clone(),
    })
}

impl ForwardProxySettings {
    /// Parses the values of the three variables.
    pub fn new(http: Option<&str>, https: Option<&str>, no_proxy: Option<&str>) -> Self {
        let exceptions = no_proxy.unwrap_or_default().split(',').filter_map(NoProxyEntry::parse);
        Self {
            http: http.and_then(|value| parse_proxy_url(value, "HTTP_PROXY")),
            https: https.and_then(|value| parse_proxy_url(value, "HTTPS_PROXY")),
            no_proxy: exceptions.collect(),
        }
    }

    /// Returns the proxy for a server. Loopback hosts are never proxied.
    pub(crate) fn proxy_for(&self, is_tls: bool, host: &str, port: u16) -> Option<&Url> {
        let proxy = if is_tls { self.https.as_ref() } else { self.http.as_ref() }?;
        let host = host.trim().to_lowercase();
        let ip: Option<IpAddr> = host.parse().ok();
        let is_excepted = self.no_proxy.iter().any(|it| it.matches(&host, ip, port));
        (!util::is_loopback_host(&host) && !is_excepted).then_some(proxy)
    }
}

fn parse_proxy_url(value: &str, name: &str) -> Option<Url> {
    let written =
        if split_scheme(value).is_some() { value.to_owned() } else { format!("http://{value}") };
    let url = written.parse::<Url>();
    if url.is_err() {
        // Do not log the value: it may contain a password.
        tracing::error!("ignoring {name}: expected an HTTP proxy URL, such as http://proxy:3128");
    }
    url.ok().filter(|url| matches!(url.scheme, Scheme::Http | Scheme::Https))
}

impl NoProxyEntry {
    fn parse(written: &str) -> Option<Self> {
        let written = written.trim().to_lowercase();
        if written == "*" {
            return Some(Self::All);
        }
        if let Ok(network) = written.parse() {
            return Some(Self::Network(network));
        }
        let (host, port) = match written.rsplit_once(':') {
            // An IPv6 address contains colons itself.
            Some((host, port)) if !host.contains(':') || host.ends_with(']') => {
                (host, Some(port.parse().ok()?))
            }
            _ => (&*written, None),
        };
        let host = host.trim_start_matches('[').trim_end_matches(']');
        if let Ok(ip) = host.parse::<IpAddr>() {
            return Some(Self::Address(ip.into(), port));
        }
        let domain = host.strip_prefix('*').filter(|rest| rest.starts_with('.')).unwrap_or(host);
        let matches_apex = !domain.starts_with('.');
        let suffix = if matches_apex { format!(".{domain}") } else { domain.to_owned() };
        (suffix.len() > 1).then_some(Self::Domain { suffix, matches_apex, port })
    }

    fn matches(&self, host: &str, ip: Option<IpAddr>, port: u16) -> bool {
        let is_port = |wanted: &Option<u16>| wanted.is_none_or(|wanted| wanted == port);
        match self {
            Self::All => true,
            Self::Network(network) => ip.is_some_and(|ip| network.contains(ip)),
            Self::Address(address, wanted) => {
                ip.is_some_and(|ip| address.contains(ip)) && is_port(wanted)
            }
            Self::Domain { suffix, matches_apex, port } => {
                let is_it =
                    host.ends_with(suffix.as_str()) || *matches_apex && host == &suffix[1..];
                is_it && is_port(port)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(exceptions: &str, host: &str, port: u16, has_proxy: bool) {
        let proxies = ForwardProxySettings::new(Some("proxy:3128"), None, Some(exceptions));
        let found = proxies.proxy_for(false, host, port);
        assert_eq!(found.is_some(), has_proxy, "NO_PROXY={exceptions}: {host}:{port}");
    }

    #[test]
    fn no_proxy_list_matches_as_in_go() {
        check("", "a.example", 80, true);
        check("", "LocalHost", 80, false);
        check("", "127.0.0.9", 80, false);
        check("*", "10.0.0.1", 80, false);
        check("b, 10.0.0.0/8", "10.9.9.9", 80, false);
        check("10.0.0.1:81", "10.0.0.1", 80, true);
        check("10.0.0.1:81", "10.0.0.1", 81, false);
        check("[::2]:81,::3", "::2", 81, false);
        check("[::2]:81,::3", "::3", 80, false);
        check("A.example", "a.example", 80, false);
        check("a.example", "x.A.example", 80, false);
        check("a.example", "xa.example", 80, true);
        check(".a.example", "a.example", 80, true);
        check("*.a.example", "x.a.example", 80, false);
        check("a.example:81", "a.example", 80, true);
        check("a.example:81", "a.example", 81, false);
    }

    #[test]
    fn http_and_https_use_separate_proxy_settings() {
        let proxies = ForwardProxySettings::new(Some("http://ann:secret@one:1"), Some("two"), None);
        let before = |is_tls| proxies.proxy_for(is_tls, "a", 80).expect("a proxy");
        assert_eq!((&*before(false).host, before(false).effective_port()), ("one", 1));
        assert!(before(false).authorization.is_some());
        assert_eq!((&*before(true).host, before(true).effective_port()), ("two", 80));
        let others = ForwardProxySettings::new(Some("socks5://one"), None, None);
        assert!(others.proxy_for(false, "a", 80).is_none());
    }
}
