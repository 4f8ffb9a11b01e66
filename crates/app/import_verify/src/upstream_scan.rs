//! Finds the servers that the original proxy contacts. Each needs a mock, even if the translation
//! lost it: nginx and HAProxy do not start with a hostname that does not resolve.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// The upstreams, DNS servers and auth endpoints that a configuration mentions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UpstreamInventory {
    pub(crate) servers: BTreeSet<ServerAddress>,
    pub(crate) resolvers: BTreeSet<ServerAddress>,
    /// The addresses at which single servers are checked.
    pub(crate) check_addresses: BTreeSet<ServerAddress>,
    /// The ports at which any server may be checked.
    pub(crate) check_ports: BTreeSet<u16>,
    /// The strings that health checks expect.
    pub(crate) expected_texts: BTreeSet<String>,
    pub(crate) has_checks: bool,
    pub(crate) has_backups: bool,
    /// The paths of `auth_request`.
    auth_paths: BTreeSet<String>,
    /// The location and URL of each `proxy_pass`.
    passes: BTreeSet<(String, String)>,
    /// The names of `upstream` blocks.
    groups: BTreeSet<String>,
}

/// A host and port, or the path of a Unix socket and port 0.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct ServerAddress {
    pub(crate) host: String,
    pub(crate) port: u16,
}

impl UpstreamInventory {
    /// Scans a directive in the `location` with this path.
    pub(crate) fn scan_directive(&mut self, words: &[String], location: &str) {
        let [name, first, ..] = words else { return };
        let addresses =
            |port| words[1..].iter().filter_map(move |it| ServerAddress::parse(it, port));
        self.scan_checks(words);
        match name.as_str() {
            "server-template" => {
                self.servers.extend(words.get(3).and_then(|it| ServerAddress::parse(it, 80)))
            }
            "resolver" | "resolvers" => self.resolvers.extend(addresses(53)),
            "nameserver" => self.resolvers.extend(addresses(53).skip(1)),
            "upstream" => _ = self.groups.insert(first.clone()),
            "auth_request" => _ = self.auth_paths.insert(first.clone()),
            // In HAProxy the address follows a name.
            "server" => self.servers.extend(addresses(80).take(2)),
            "reverse_proxy" | "php_fastcgi" | "to" | "forward_auth" => {
                self.servers.extend(addresses(80))
            }
            name if name.ends_with("_pass") => {
                self.servers.extend(addresses(80));
                self.passes.insert((location.to_owned(), first.clone()));
            }
            _ => {}
        }
    }

    fn scan_checks(&mut self, words: &[String]) {
        let after = |keyword: &str| Some(&words[words.iter().position(|it| it == keyword)? + 1..]);
        let value = |keyword: &str| after(keyword)?.first();
        let port = value("port").or(value("health_port")).and_then(|it| it.parse().ok());
        let port = port.filter(|it| *it > 0);
        match words[0].as_str() {
            "server" => {
                let own = words.get(2).and_then(|it| ServerAddress::parse(it, 80));
                let own = own.filter(|it| !it.is_unix_socket());
                self.check_addresses.extend(
                    own.filter(|_| port.is_some() || value("addr").is_some()).and_then(|it| {
                        ServerAddress::parse(
                            value("addr").unwrap_or(&it.host),
                            port.unwrap_or(it.port),
                        )
                    }),
                );
            }
            "default-server" | "server-template" | "tcp-check" | "http-check" => {
                self.check_ports.extend(port)
            }
            name if name.starts_with("health_") => {
                self.has_checks = true;
                self.check_ports.extend(port);
            }
            _ => return,
        }
        self.has_checks |= after("check").is_some();
        self.has_backups |= after("backup").is_some();
        let expected = ["string", "rstring", "health_body"].into_iter().find_map(after);
        let expected = expected.filter(|_| after("!").is_none());
        self.expected_texts.extend(expected.map(|it| it.join(" ").replace(['\\', '\r', '\n'], "")));
    }

    /// Returns the paths at which `auth_request` reaches upstreams, with the server if it is known.
    pub(crate) fn auth_endpoints(&self) -> impl Iterator<Item = (Option<ServerAddress>, &str)> {
        let passes = self.passes.iter().filter(|(location, _)| self.auth_paths.contains(location));
        passes.filter_map(|(location, url)| {
            let server = ServerAddress::parse(url, 80).filter(|it| !self.groups.contains(&it.host));
            let path = url_path(url).unwrap_or(location);
            (server.is_some() || path != "/").then_some((server, path))
        })
    }
}

impl ServerAddress {
    /// Parses a URL, `host:port` or a socket, as any of the proxies writes them.
    pub(crate) fn parse(text: &str, default_port: u16) -> Option<Self> {
        let socket = ["unix:/", "unix@/", "unix//"].iter().find_map(|it| text.split_once(it));
        if let Some((_, path)) = socket {
            let path = path.split([':', '|']).next()?.trim_start_matches('/');
            return Some(Self { host: format!("/{path}"), port: 0 });
        }
        let (scheme, rest) = text.split_once("://").unwrap_or(("", text));
        let authority = rest.split(['/', '$']).next().filter(|it| !it.is_empty())?;
        let (host, port) = match authority.rsplit_once(':').filter(|_| !authority.ends_with(']')) {
            Some((host, port)) => (host, port.parse().ok().filter(|port| *port > 0)?),
            None if ["https", "grpcs"].contains(&scheme) => (authority, 443),
            None => (authority, default_port),
        };
        let host = match host.trim_matches(['[', ']']) {
            "" | "localhost" | "0.0.0.0" => "127.0.0.1",
            host => host,
        };
        let is_host = host.chars().all(|c| c.is_ascii_alphanumeric() || "-._:".contains(c));
        is_host.then(|| Self { host: host.to_ascii_lowercase(), port })
    }

    /// Returns the targets of the mock SRV records for a name such as `_web._tcp.a`, or else itself.
    pub(crate) fn targets(&self) -> Vec<Self> {
        if !self.host.starts_with('_') {
            return vec![self.clone()];
        }
        let domain = self.host.trim_end_matches('.').replace('_', "");
        ["srv1", "srv2"].map(|it| Self { host: format!("{it}.{domain}"), port: 8080 }).to_vec()
    }

    /// Returns `true` if both are one server, or ports of one remote machine.
    pub(crate) fn fails_with(&self, other: &Self) -> bool {
        self.host == other.host
            && (self.port == other.port || !["127.0.0.1", "::1"].contains(&&*self.host))
    }

    pub(crate) fn is_unix_socket(&self) -> bool {
        self.port == 0
    }

    /// Returns the name under which reports show the server.
    pub(crate) fn name(&self) -> String {
        let Self { host, port } = self;
        if self.is_unix_socket() { format!("unix:{host}") } else { format!("{host}:{port}") }
    }
}

/// Returns the path of a URL, without the query.
pub(crate) fn url_path(url: &str) -> Option<&str> {
    let (_, rest) = url.split_once("://")?;
    rest[rest.find('/')?..].split('?').next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upstream_urls_ports_and_unix_sockets_parse_to_server_addresses() {
        let check = |text, expected: Option<&str>| {
            assert_eq!(ServerAddress::parse(text, 80).map(|it| it.name()).as_deref(), expected);
        };
        check("https://App/x", Some("app:443"));
        check("http://app:81$request_uri", Some("app:81"));
        check(":9000", Some("127.0.0.1:9000"));
        check("http://unix:/run/a.sock:/x", Some("unix:/run/a.sock"));
        check("unix//run/a.sock|0660", Some("unix:/run/a.sock"));
        check("http://$app", None);
        check("weight=2", None);
        check("/api/*", None);
    }
}
