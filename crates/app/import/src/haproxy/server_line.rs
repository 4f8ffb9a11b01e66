//! The options of a `server` line.

use std::net::IpAddr;
use std::str::FromStr;

use config::dynamic::ProxyProtocol;
use util::url::split_host_port;

use crate::haproxy::Reader;
use crate::haproxy::keyword_allowlist::takes_value;
use crate::haproxy::parse::Line;
use crate::haproxy::proxy_section::ProxySection;
use crate::source_files::ParseError;
use crate::source_word::SourceWord;

/// A `server` line merged with the preceding `default-server` lines.
#[derive(Clone)]
pub(super) struct BackendServer<'a> {
    pub(super) line: &'a Line,
    /// The words after the address. Later ones take precedence.
    pub(super) words: Vec<&'a SourceWord>,
    /// `host:port`
    pub(super) address: String,
    /// The number of servers that a `server-template` creates from one name.
    pub(super) template_count: Option<u32>,
    /// The distance from the port that the client connected to, if the address has no fixed port.
    pub(super) port_offset: Option<i32>,
    /// Whether a rule selected this server, regardless of `weight` and `backup`.
    pub(super) is_pinned: bool,
}

impl Reader<'_> {
    /// Returns the enabled servers of a backend, for a client that connected to `port`.
    pub(super) fn parse_servers<'a>(
        &mut self,
        proxy: &ProxySection<'a>,
        port: &str,
    ) -> Vec<BackendServer<'a>> {
        let (mut defaults, mut servers) = (Vec::new(), Vec::new());
        for line in proxy.lines().filter(|_| !proxy.is_disabled()) {
            let (at, template_count) = match line.consume_word(0) {
                "default-server" => {
                    // It has no effect until a server follows.
                    self.report.mark_unneeded(&line.span);
                    defaults.push(line);
                    continue;
                }
                "server" => (2, None),
                "server-template" => (3, parse_template_count(line.consume_word(2))),
                _ => continue,
            };
            line.consume_word(1);
            if line.peek(at).is_empty() {
                self.parse_errors.push(ParseError::with_span(&line.span, "missing server address"));
                continue;
            }
            let inherited = defaults.iter().flat_map(|it| &it.words[1..]);
            let words = inherited.chain(line.words.iter().skip(at + 1)).collect();
            let (address, port_offset) =
                parse_address(line.consume_word(at), port).unwrap_or_default();
            let server = BackendServer {
                line,
                words,
                address,
                template_count,
                port_offset,
                is_pinned: false,
            };
            let is_socket = server.address.starts_with("unix:");
            if server.is_disabled() {
                line.consume_rest(1);
                self.report.mark_equivalent_with_hint(
                    &line.span,
                    &[],
                    "the disabled server is omitted",
                );
            } else if server.address.is_empty() || is_socket && (proxy.is_tcp() || server.is_tls())
            {
                let reason = "the server is skipped: its address type is not supported";
                self.report.mark_broken(
                    &line.span,
                    reason,
                    "give the server a TCP address and port",
                );
            } else {
                defaults.iter().for_each(|it| {
                    self.report.mark_equivalent(&it.span, &["services.*.loadBalancer"])
                });
                servers.push(server);
            }
        }
        servers
    }
}

/// Parses `3` or `2-4`.
fn parse_template_count(range: &str) -> Option<u32> {
    let (first, last) = range.split_once('-').unwrap_or(("1", range));
    last.parse::<u32>().ok()?.checked_sub(first.parse().ok()?)?.checked_add(1)
}

/// Returns the address for a client that connected to `client_port`, and its port offset.
fn parse_address(text: &str, client_port: &str) -> Option<(String, Option<i32>)> {
    let text = match text.split_once('@') {
        Some(("ipv4" | "ipv6" | "tcp" | "tcp4" | "tcp6", rest)) => rest,
        Some(("unix", rest)) if rest.starts_with('/') => rest,
        Some(_) => return None,
        None => text,
    };
    if text.starts_with('/') {
        return Some((format!("unix:{text}"), None));
    }
    let (host, port) = text.rsplit_once(':').filter(|_| !text.ends_with(']')).unwrap_or((text, ""));
    // HAProxy connects to the address that the client used, which is on this machine.
    let is_local = ["", "*", "0.0.0.0"].contains(&host);
    let offset = match port {
        // The records have the ports.
        _ if host.starts_with('_') => return Some((format!("{host}:80"), None)),
        "" | "0" if is_local => return None,
        "" | "0" => Some(0),
        _ if port.starts_with(['+', '-']) => Some(port.parse::<i32>().ok()?),
        _ => None,
    };
    let port: u16 = match offset {
        Some(offset) => offset.checked_add(client_port.parse().unwrap_or(0))?.try_into().ok()?,
        None => port.parse().ok()?,
    };
    Some((util::join_host_port(if is_local { "127.0.0.1" } else { host }, port), offset))
}

impl BackendServer<'_> {
    pub(super) fn consume_flag(&self, option: &str) -> bool {
        self.consume_option(option).is_some()
    }

    /// Consumes an option and returns its last value, which is empty for a flag.
    pub(super) fn consume_option(&self, option: &str) -> Option<&str> {
        let (mut words, mut found) = (self.words.iter(), None);
        while let Some(word) = words.next() {
            let value = takes_value(&word.text).then(|| words.next()).flatten();
            if word.text.trim_start_matches("no-") == option {
                found = (word.consume() == option).then(|| value.map_or("", |it| it.consume()));
            }
        }
        found
    }

    pub(super) fn name(&self) -> &str {
        self.line.consume_word(1)
    }

    fn is_disabled(&self) -> bool {
        let last = self.words.iter().rfind(|it| ["disabled", "enabled"].contains(&&*it.text));
        self.consume_flag("disabled") && last.is_some_and(|it| it.text == "disabled")
    }

    pub(super) fn is_backup(&self) -> bool {
        self.consume_flag("backup") && !self.is_pinned
    }

    /// Returns `true` if HAProxy can ever consider the server down.
    pub(super) fn can_fail(&self) -> bool {
        let has = |option: &str| {
            let last = self.words.iter().rfind(|it| it.text.trim_start_matches("no-") == option);
            last.is_some_and(|it| it.text == option)
        };
        has("check")
            || has("track")
            || has("agent-check")
            || self.has_hostname() && (has("resolvers") || has("init-addr"))
    }

    pub(super) fn has_hostname(&self) -> bool {
        !self.address.starts_with("unix:")
            && split_host_port(&self.address).0.parse::<IpAddr>().is_err()
    }

    pub(super) fn proxy_protocol(&self) -> Option<ProxyProtocol> {
        let v2 = ["send-proxy-v2", "send-proxy-v2-ssl", "send-proxy-v2-ssl-cn"];
        let is_v2 = v2.map(|it| self.consume_flag(it)).contains(&true);
        let version = is_v2.then_some(2).or(self.consume_flag("send-proxy").then_some(1));
        version.map(|version| ProxyProtocol { version })
    }

    /// Consumes the options that need no translation.
    pub(super) fn consume_tuning(&self) {
        TUNING_OPTIONS.split_whitespace().for_each(|it| _ = self.consume_option(it));
    }

    pub(super) fn consume_number<T: FromStr>(&self, word: &str) -> Option<T> {
        self.consume_option(word)?.parse().ok()
    }

    pub(super) fn is_tls(&self) -> bool {
        self.consume_flag("ssl")
    }

    pub(super) fn weight(&self) -> u32 {
        self.consume_number("weight").filter(|_| !self.is_pinned).unwrap_or(1)
    }

    pub(super) fn max_connections(&self) -> u32 {
        self.consume_number("maxconn").max(self.consume_number("minconn")).unwrap_or(0)
    }

    pub(super) fn url(&self) -> String {
        let (scheme, port) = match (self.is_tls(), self.consume_option("proto")) {
            (true, _) => ("https", ":443"),
            (false, Some("h2")) => ("h2c", ":80"),
            (false, _) => ("http", ":80"),
        };
        let address = self.address.strip_suffix(port).unwrap_or(&self.address);
        match (address.starts_with("unix:"), scheme) {
            (false, _) => format!("{scheme}://{address}"),
            (true, "h2c") => format!("h2c+{address}"),
            (true, _) => address.to_owned(),
        }
    }
}

/// Labels, pooling and name resolution. The `cookie` and `resolvers` lines report their differences.
const TUNING_OPTIONS: &str = "
    id guid cookie enabled error-limit on-error init-addr resolvers
    stick hash-key strict-maxconn shard ws renegotiate sni-auto log-proto log-bufsize
    resolve-prefer resolve-opts max-reuse pool-conn-name pool-low-conn pool-max-conn pool-purge-delay
    tcp-ut idle-ping tfo allow-0rtt ssl-reuse tls-tickets sslv3 tlsv10 tlsv11 alpn npn";

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn server_port_parses_as_fixed_or_as_offset_from_the_frontend_port() {
        for (text, address, offset) in [
            ("10.0.0.1", "10.0.0.1:81", Some(0)),
            ("[::1]", "[::1]:81", Some(0)),
            ("app:", "app:81", Some(0)),
            ("app:+1000", "app:1081", Some(1000)),
            ("ipv4@app:3000", "app:3000", None),
            ("::1:8080", "[::1]:8080", None),
            (":8080", "127.0.0.1:8080", None),
        ] {
            assert_eq!(parse_address(text, "81"), Some((address.to_owned(), offset)));
        }
        assert_eq!(["*", "app:-82", "fd@3"].map(|it| parse_address(it, "81")), [None, None, None]);
    }

    proptest! {
        #[test]
        fn random_server_address_is_rejected_or_parses_with_a_u16_port(text in "[a_:*]{0,3}:?[+-]?[0-9]{0,11}") {
            if let Some((address, _)) = parse_address(&text, "81") {
                prop_assert!(address.rsplit(':').next().is_some_and(|it| it.parse::<u16>().is_ok()));
            }
        }
    }
}
