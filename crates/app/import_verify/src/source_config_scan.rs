//! Extracts the hosts, ports, paths, client addresses and headers that the original configuration
//! mentions, by site.
//!
//! The text is only scanned for tokens, not interpreted, so a location is tested even if the
//! translation lost it.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use ipnet::IpNet;
use routing::rule::ExampleRequestValues;
use rule_language::{Rule, RuleSyntax};
use serde::{Deserialize, Serialize};

use crate::OriginalProxy;
use crate::tokenizer::{BlockBoundary, RawDirective, split_directives};
use crate::upstream_scan::UpstreamInventory;

/// Everything that the configuration mentions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ConfigInventory {
    pub(crate) sites: Vec<SiteInventory>,
    /// Values outside all sites, which may apply to any of them.
    pub(crate) everywhere: SiteInventory,
    /// Ports that expect the PROXY protocol. 0 means all.
    pub(crate) proxied: BTreeSet<u16>,
    pub(crate) upstreams: UpstreamInventory,
}

/// The values mentioned in an nginx server, a Caddy site or an HAProxy frontend.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SiteInventory {
    /// The HAProxy section name.
    name: String,
    is_backend: bool,
    /// The names of the backends that it uses.
    uses: BTreeSet<String>,
    pub(crate) hosts: BTreeSet<String>,
    pub(crate) ports: BTreeSet<u16>,
    pub(crate) paths: Vec<String>,
    /// Document roots, each after the URL prefix under which its files appear.
    pub(crate) roots: BTreeSet<(String, String)>,
    pub(crate) clients: BTreeSet<IpAddr>,
    pub(crate) fields: BTreeSet<String>,
}

impl ConfigInventory {
    pub(crate) fn scan<'a>(program: OriginalProxy, texts: impl Iterator<Item = &'a str>) -> Self {
        let mut inventory = Self::default();
        for text in texts {
            let found = split_directives(program, text);
            match program {
                OriginalProxy::Haproxy => inventory.scan_sections(&found),
                OriginalProxy::Nginx | OriginalProxy::Caddy => {
                    inventory.scan_blocks(program, &found)
                }
            }
        }
        inventory.merge_backends();
        // A Caddyfile may have one site without braces.
        if inventory.sites.is_empty() {
            inventory.sites.push(SiteInventory::default());
        }
        inventory
    }

    /// Returns the headers mentioned in a host's site.
    pub(crate) fn header_names(&self, host: &str) -> Vec<String> {
        let sites = self.sites.iter().filter(|it| it.hosts.is_empty() || it.hosts.contains(host));
        let fields = sites.flat_map(|site| &site.fields).chain(&self.everywhere.fields);
        fields.collect::<BTreeSet<_>>().into_iter().cloned().collect()
    }

    /// Returns the headers that may carry an identity from an auth server.
    pub(crate) fn identity_headers(&self) -> Vec<String> {
        let all = self.sites.iter().flat_map(|site| &site.fields).chain(&self.everywhere.fields);
        let tells = |name: &&String| IDENTITY_KEYWORDS.iter().any(|part| name.contains(part));
        all.filter(tells).collect::<BTreeSet<_>>().into_iter().cloned().collect()
    }

    /// Scans a format in which sites are blocks.
    fn scan_blocks(&mut self, program: OriginalProxy, directives: &[RawDirective]) {
        // The site and the location of each open block.
        let mut open: Vec<(Option<usize>, &str)> = Vec::new();
        for RawDirective { words, boundary } in directives {
            let (mut site, mut location) = open.last().copied().unwrap_or_default();
            let first = words.first().map_or("", String::as_str);
            let is_site = match program {
                OriginalProxy::Nginx => first == "server",
                _ => {
                    open.is_empty()
                        && (first.contains(['.', ':', '$']) || first == "localhost")
                        && !first.starts_with(['(', '&'])
                }
            };
            if *boundary == BlockBoundary::Opens && is_site {
                site = Some(self.sites.len());
                let mut begun = SiteInventory::default();
                if program == OriginalProxy::Caddy {
                    words.iter().for_each(|word| begun.add_address(word));
                }
                self.sites.push(begun);
            } else {
                self.scan_directive(site, words, location);
            }
            if ["location", "handle_path"].contains(&first) {
                location = words.last().map_or("", |it| it.trim_start_matches('='));
            }
            match boundary {
                BlockBoundary::Opens => open.push((site, location)),
                BlockBoundary::Closes => drop(open.pop()),
                BlockBoundary::None => {}
            }
        }
    }

    fn scan_sections(&mut self, directives: &[RawDirective]) {
        let mut site = None;
        for RawDirective { words, .. } in directives {
            let first = words.first().map_or("", String::as_str);
            if !HAPROXY_SECTIONS.contains(&first) {
                self.scan_directive(site, words, "");
                continue;
            }
            site = ["frontend", "listen", "backend"].contains(&first).then_some(self.sites.len());
            if site.is_some() {
                let name = words.get(1).cloned().unwrap_or_default();
                let is_backend = first == "backend";
                self.sites.push(SiteInventory { name, is_backend, ..SiteInventory::default() });
            }
        }
    }

    /// Adds each backend's values to all frontends that use it.
    fn merge_backends(&mut self) {
        let (backends, mut sites): (Vec<SiteInventory>, Vec<SiteInventory>) =
            self.sites.drain(..).partition(|site| site.is_backend);
        for backend in backends {
            let mut users: Vec<&mut SiteInventory> =
                sites.iter_mut().filter(|site| site.uses.contains(&backend.name)).collect();
            if users.is_empty() {
                users.push(&mut self.everywhere);
            }
            users.iter_mut().for_each(|user| user.merge(&backend));
        }
        self.sites = sites;
    }

    fn scan_directive(&mut self, site: Option<usize>, words: &[String], location: &str) {
        let first = words.first().map_or("", String::as_str);
        let begins_with_proxy =
            ["proxy_protocol", "accept-proxy"].iter().any(|word| words.iter().any(|it| it == word));
        let port = words.get(1).and_then(|word| parse_port(word));
        if begins_with_proxy && (first == "proxy_protocol" || ["listen", "bind"].contains(&first)) {
            self.proxied.insert(port.unwrap_or(if first == "listen" { 80 } else { 0 }));
        }
        self.upstreams.scan_directive(words, location);
        let site = site.and_then(|at| self.sites.get_mut(at)).unwrap_or(&mut self.everywhere);
        match first {
            "listen" | "bind" => site.ports.extend(port),
            "root" | "alias" => {
                // `alias` and Caddy's `handle_path /prefix/*` replace the prefix.
                let is_replaced =
                    location.starts_with('/') && (first == "alias" || location.ends_with('*'));
                let prefix = if is_replaced { location.trim_end_matches(['*', '/']) } else { "" };
                site.roots.extend(words.last().map(|root| (prefix.to_owned(), root.clone())));
            }
            "server_name" => words.iter().skip(1).for_each(|word| site.add_host(word)),
            _ if FILE_OR_UPSTREAM_DIRECTIVES.iter().any(|start| first.starts_with(start)) => {}
            _ => site.scan_directive(words),
        }
    }
}

impl SiteInventory {
    fn merge(&mut self, other: &Self) {
        self.hosts.extend(other.hosts.iter().cloned());
        for path in &other.paths {
            self.add_path(path);
        }
        self.clients.extend(&other.clients);
        self.fields.extend(other.fields.iter().cloned());
    }

    /// Parses a Caddy site address: `https://a.example.org:8443`.
    fn add_address(&mut self, word: &str) {
        let word = word.trim_end_matches(',');
        let (scheme, rest) = word.split_once("://").unwrap_or(("", word));
        let authority = rest.split('/').next().unwrap_or_default();
        let (host, given) = authority.rsplit_once(':').unwrap_or((authority, ""));
        self.add_host(host);
        match (scheme, given.parse()) {
            (_, Ok(port)) => drop(self.ports.insert(port)),
            ("http", _) => drop(self.ports.insert(80)),
            _ => self.ports.extend([80, 443]),
        }
    }

    fn add_host(&mut self, word: &str) {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-.".contains(c);
        let name = word.to_lowercase();
        if let Some(parent) = name.strip_prefix("*.").or_else(|| name.strip_prefix('.')) {
            self.hosts.insert(format!("any.{parent}"));
        } else if !name.is_empty() && name.chars().all(is_plain) {
            self.hosts.insert(name);
        }
    }

    /// Collects a hostname that a simple regex or wildcard for `Host` matches.
    fn add_host_pattern(&mut self, pattern: &str) {
        let name = pattern
            .trim_start_matches("(?i)")
            .trim_matches(['^', '*'])
            .trim_end_matches('$')
            .replace(r"\.", ".");
        if name.contains('.') {
            self.add_host(&if name.ends_with('.') { name + "example.org" } else { name });
        }
    }

    /// Collects the tokens of a directive that look like request properties.
    fn scan_directive(&mut self, words: &[String]) {
        let mut names_hosts = words.first().is_some_and(|word| word == "host");
        let mut names_paths = false;
        if let [.., header, pattern] = words
            && header.eq_ignore_ascii_case("host")
        {
            self.add_host_pattern(pattern);
        }
        for word in words {
            let lower = word.to_lowercase();
            let is_flag = word.starts_with('-') && word.len() < 4;
            if names_hosts && word.contains('.') {
                self.add_host(word);
            }
            if names_paths && !is_flag && !word.starts_with(['/', '^', '}', '{']) {
                self.add_path(&format!("/{}", word.trim_end_matches('$')));
            }
            if !is_flag {
                names_hosts = lower.contains("(host)") || lower.ends_with("host");
                names_paths = (names_paths && !["}", "if", "unless", "or"].contains(&&*lower))
                    || ["path_", "url_"].iter().any(|start| lower.starts_with(start));
            }
            if matches!(words[0].as_str(), "use_backend" | "default_backend") {
                self.uses.insert(word.clone());
            }
            self.add_path_pattern(word);
            self.add_client_ip(word);
            self.add_header(word);
        }
    }

    /// Collects a path, or example paths for a pattern.
    fn add_path_pattern(&mut self, word: &str) {
        let mut word = word.trim_start_matches(['!', '~', '*']);
        // The closing parenthesis of a condition.
        while word.matches(')').count() > word.matches('(').count() && word.ends_with(')') {
            word = &word[..word.len() - 1];
        }
        if let Some(end) = word.strip_prefix('.').filter(|end| end.len() < 6 && !end.is_empty()) {
            // `*.php` and `.php` match all files of a type.
            if end.chars().all(char::is_alphanumeric) {
                self.add_path(&format!("/file.{end}"));
            }
        } else if word.starts_with('/') && !word.contains(['(', '\\', '[', '$', '{', '^', '|']) {
            self.add_path(&word.replace('*', ""));
        } else if word.starts_with(['^', '/', '\\', '(']) && word.len() < PATTERN_BYTES_MAX {
            let text = format!("PathRegexp(`{}`)", word.replace('`', ""));
            if let Ok(rule) = Rule::parse(&text, RuleSyntax::V3) {
                let paths = ExampleRequestValues::from_rules([&rule]).paths();
                for path in paths.into_iter().take(EXAMPLES_MAX) {
                    self.add_path(&String::from_utf8_lossy(&path));
                }
            }
        }
    }

    fn add_path(&mut self, path: &str) {
        let is_written = |c: char| c.is_ascii_graphic() && !"?#\"'<>`|{}^$".contains(c);
        let is_new = !self.paths.iter().any(|known| known == path);
        if path.len() > 1 && path.chars().all(is_written) && is_new {
            self.paths.push(path.to_owned());
        }
    }

    fn add_client_ip(&mut self, word: &str) {
        if word == "private_ranges" {
            self.clients.extend(PRIVATE_IPS);
        }
        let word = word.trim_end_matches([',', ')', '"']);
        let word = word.rsplit(['(', '"', '=']).next().unwrap_or_default();
        if let Ok(IpAddr::V4(ip)) = word.parse::<IpAddr>() {
            self.clients.extend(is_usable_client_ip(ip).then_some(IpAddr::V4(ip)));
        } else if let Ok(IpNet::V4(range)) = word.parse::<IpNet>() {
            let inside = range.hosts().nth(6).or_else(|| range.hosts().next());
            self.clients.extend(inside.filter(|ip| is_usable_client_ip(*ip)).map(IpAddr::V4));
        }
    }

    /// Collects a header written as `$http_x_user`, `hdr(x-user)` or `X-User`.
    fn add_header(&mut self, word: &str) {
        let variables = word.split('$').skip(1).filter_map(|rest| rest.strip_prefix("http_"));
        let name = |rest: &str| {
            let end = rest.find(|c: char| !c.is_ascii_alphanumeric() && !"-_".contains(c));
            rest[..end.unwrap_or(rest.len())].replace('_', "-").to_lowercase()
        };
        let mut names: Vec<String> = variables.map(name).collect();
        names.extend(word.split("hdr(").skip(1).map(name));
        names.extend(word.split("header.").skip(1).map(name));
        // nginx's variables for headers of the auth response.
        names.extend(word.split("upstream_http_").skip(1).map(name));
        let word = word.trim_start_matches(['+', '-', '?', '>']);
        let is_titled = word.split('-').all(|part| part.starts_with(|c: char| c.is_uppercase()));
        if word.contains('-') && is_titled && name(word).len() == word.len() {
            names.push(name(word));
        }
        names.retain(|name| !name.is_empty() && !MESSAGE_HEADERS.contains(&name.as_str()));
        self.fields.extend(names);
    }
}

fn parse_port(word: &str) -> Option<u16> {
    word.rsplit(':').next()?.parse().ok()
}

/// Returns `true` for addresses that a client can have in the sandbox.
fn is_usable_client_ip(ip: Ipv4Addr) -> bool {
    !ip.is_unspecified() && !ip.is_broadcast() && !ip.is_multicast()
}

/// Directives whose arguments are files or upstream addresses.
const FILE_OR_UPSTREAM_DIRECTIVES: [&str; 22] = [
    "include",
    "import",
    "ssl",
    "tls",
    "access_log",
    "error_log",
    "log",
    "pid",
    "auth_basic_user_file",
    "errorfile",
    "errorfiles",
    "chroot",
    "lua",
    "stats",
    "server",
    "output",
    "load_module",
    "user",
    "fastcgi_param",
    "proxy_cache_path",
    "storage",
    "crt",
];
pub(crate) const HAPROXY_SECTIONS: [&str; 16] = [
    "global",
    "defaults",
    "frontend",
    "backend",
    "listen",
    "userlist",
    "peers",
    "resolvers",
    "cache",
    "program",
    "ring",
    "mailers",
    "http-errors",
    "fcgi-app",
    "crt-store",
    "traces",
];
/// Headers that describe the message rather than its sender.
const MESSAGE_HEADERS: [&str; 9] = [
    "host",
    "content-length",
    "transfer-encoding",
    "connection",
    "upgrade",
    "content-type",
    "expect",
    "te",
    "trailer",
];
const IDENTITY_KEYWORDS: [&str; 6] = ["user", "mail", "group", "name", "role", "id"];
const PRIVATE_IPS: [IpAddr; 3] = [
    IpAddr::V4(Ipv4Addr::new(10, 0, 0, 7)),
    IpAddr::V4(Ipv4Addr::new(192, 168, 0, 7)),
    IpAddr::V4(Ipv4Addr::LOCALHOST),
];
const PATTERN_BYTES_MAX: usize = 200;
const EXAMPLES_MAX: usize = 6;

#[cfg(test)]
mod tests {
    use super::*;

    /// Hosts, ports, paths and clients of a site.
    type Expected<'a> = (&'a str, &'a [u16], &'a [&'a str], &'a [&'a str]);

    #[track_caller]
    fn check(program: OriginalProxy, text: &str, expected: &[Expected<'_>]) {
        let named = ConfigInventory::scan(program, [text].into_iter());
        let told = |site: &SiteInventory| {
            let clients: Vec<String> = site.clients.iter().map(ToString::to_string).collect();
            let hosts: Vec<String> = site.hosts.iter().cloned().collect();
            (hosts.join(" "), Vec::from_iter(site.ports.clone()), site.paths.clone(), clients)
        };
        let expected: Vec<_> = expected
            .iter()
            .map(|(hosts, ports, paths, clients)| {
                let texts = |all: &[&str]| all.iter().map(ToString::to_string).collect::<Vec<_>>();
                ((*hosts).to_owned(), ports.to_vec(), texts(paths), texts(clients))
            })
            .collect();
        assert_eq!(named.sites.iter().map(told).collect::<Vec<_>>(), expected, "{text}");
    }

    #[test]
    fn scan_groups_ports_paths_and_ips_by_virtual_host() {
        check(
            OriginalProxy::Nginx,
            "http { server { listen 81; server_name a.org *.a.org; root /var/www;
                location /staff/ { allow 10.0.0.0/8; deny all; } }
              server { server_name b.org; if ($uri ~ \"^/in\") { return 403; } } }",
            &[
                ("a.org any.a.org", &[81], &["/staff/"], &["10.0.0.7"]),
                ("b.org", &[], &["/in", "/in/more", "/inmore", "/more"], &[]),
            ],
        );
        check(
            OriginalProxy::Caddy,
            "(snippet) {\n respond /x 403\n}\nhttp://a.org:81, b.org {\n @in {\n path /staff/* *.php\n }\n}",
            &[("a.org b.org", &[80, 81, 443], &["/staff/", "/file.php"], &[])],
        );
        check(
            OriginalProxy::Haproxy,
            "frontend web\n bind :81\n acl in path_sub -i staff\n use_backend b if { hdr(host) -i a.org }
             backend b\n http-request deny if { path_beg /in } !{ src 10.1.1.1 }\n server s 10.0.0.1:80",
            &[("a.org", &[81], &["/staff", "/in"], &["10.1.1.1"])],
        );
    }

    #[test]
    fn header_names_are_extracted_from_each_proxy_syntax() {
        let mut words = SiteInventory::default();
        for word in
            ["$http_x_user", "%[req.hdr(x-group)]", "{header.X-Role}", "+Remote-User", "Host"]
        {
            words.add_header(word);
        }
        let names: Vec<&str> = words.fields.iter().map(String::as_str).collect();
        assert_eq!(names, ["remote-user", "x-group", "x-role", "x-user"]);
    }
}
