//! Generates example requests from rules, to show what a rule matches and how rules differ.
//!
//! Each matcher tests one attribute: host, path, method, a header, a query parameter or the client
//! IP. So the Cartesian product of the values in the rules, plus one unlisted value per attribute,
//! covers every combination of literal matchers. Regexes are covered by strings generated from
//! them. Whether a rule matches an example is always evaluated, never inferred.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use exchange::{Authority, ClientConnectionInfo, Request};
use http::{HeaderName, Method};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use rule_language::symbolic_condition::{Pattern, Term, is_host_character};
use rule_language::{HttpMatcher, MatcherNode, Rule};
use util::IpRange;
use util::percent;

/// An example request.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ExampleRequest {
    pub method: String,
    pub host: String,
    /// The path, escaped.
    pub path: String,
    /// The query without its question mark, or empty if there is none.
    pub query: String,
    pub headers: Vec<(String, String)>,
    pub client_ip: IpAddr,
}

/// The attribute values that a set of rules distinguishes.
#[derive(Clone, Debug)]
pub struct ExampleRequestValues {
    hosts: BTreeSet<String>,
    /// Routing paths.
    paths: BTreeSet<Vec<u8>>,
    methods: BTreeSet<String>,
    headers: BTreeMap<String, BTreeSet<String>>,
    parameters: BTreeMap<Vec<u8>, BTreeSet<Vec<u8>>>,
    client_ips: BTreeSet<IpAddr>,
}

impl ExampleRequest {
    /// Returns the request as it is after normalization, or `None` if it is invalid.
    pub fn to_request(&self) -> Option<Request> {
        let mut target = self.path.clone();
        if !self.query.is_empty() {
            target.push('?');
            target.push_str(&self.query);
        }
        let target = target.try_into().ok()?;
        let method = Method::from_bytes(self.method.as_bytes()).ok()?;
        let authority = Authority::new(util::header_value(self.authority()).ok()?);
        let mut request = Request::new(method, target, authority);
        for (name, value) in &self.headers {
            let name = HeaderName::from_bytes(name.as_bytes()).ok()?;
            request.headers.append(name, util::header_value(value).ok()?);
        }
        Some(request)
    }

    /// Returns `true` if the example uses the default client address.
    pub fn has_default_client(&self) -> bool {
        self.client_ip == DEFAULT_CLIENT
    }

    /// Returns a connection for the example. Rules cannot see whether it uses TLS.
    pub fn build_connection_info(&self, entry_point: &Arc<str>) -> ClientConnectionInfo {
        let local = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        ClientConnectionInfo::new((self.client_ip, 0).into(), local, Arc::clone(entry_point), None)
    }

    /// Returns the host as it appears in a URL.
    pub fn authority(&self) -> String {
        match self.host.contains(':') {
            true => format!("[{}]", self.host),
            false => self.host.clone(),
        }
    }
}

impl ExampleRequestValues {
    /// Collects the values that the rules mention.
    pub fn from_rules<'a>(rules: impl IntoIterator<Item = &'a Rule>) -> Self {
        let mut values = Self {
            hosts: BTreeSet::new(),
            paths: BTreeSet::new(),
            methods: BTreeSet::new(),
            headers: BTreeMap::new(),
            parameters: BTreeMap::new(),
            client_ips: BTreeSet::new(),
        };
        for rule in rules {
            values.add_node(rule.root());
        }
        values
    }

    /// Returns the hosts, plus one unlisted host.
    pub fn hosts(&self) -> Vec<String> {
        with_extra_value(&self.hosts, OTHER_HOST.to_owned())
    }

    /// Returns the routing paths, plus paths below and next to them.
    pub fn paths(&self) -> Vec<Vec<u8>> {
        let mut paths: Vec<Vec<u8>> = self.paths.iter().cloned().collect();
        let below = |path: &Vec<u8>| {
            let slash: &[u8] = if path.ends_with(b"/") { b"" } else { b"/" };
            [path, slash, OTHER_SEGMENT].concat()
        };
        paths.extend(self.paths.iter().map(below));
        paths.extend(self.paths.iter().map(|path| [path, OTHER_SEGMENT].concat()));
        paths.extend([b"/".to_vec(), [b"/", OTHER_SEGMENT].concat()]);
        let mut seen = BTreeSet::new();
        paths.retain(|path| seen.insert(path.clone()));
        paths
    }

    /// Returns all combinations of the values, simplest first. There may be very many.
    pub fn examples(&self) -> impl Iterator<Item = ExampleRequest> + use<> {
        self.combinations(self.hosts(), self.paths())
    }

    /// Like [`Self::examples`], for one host and routing path.
    pub fn examples_for_path(
        &self,
        host: &str,
        path: &[u8],
    ) -> impl Iterator<Item = ExampleRequest> + use<> {
        self.combinations(vec![host.to_owned()], vec![path.to_vec()])
    }

    fn combinations(
        &self,
        hosts: Vec<String>,
        paths: Vec<Vec<u8>>,
    ) -> impl Iterator<Item = ExampleRequest> + use<> {
        let escaped = |path: &Vec<u8>| percent_encode(path, PATH_ESCAPE_SET).to_string();
        let paths: Vec<String> = paths.iter().map(escaped).collect();
        let methods = self.methods();
        let mut clients = vec![DEFAULT_CLIENT];
        if !self.client_ips.is_empty() {
            clients.extend(self.client_ips.iter().copied().chain([OTHER_CLIENT]));
        }
        let headers: Vec<Choice<String, String>> =
            self.headers.iter().map(|(name, values)| value_choices(name, values)).collect();
        let parameters: Vec<Choice<Vec<u8>, Vec<u8>>> =
            self.parameters.iter().map(|(name, values)| value_choices(name, values)).collect();
        let mut sizes = vec![hosts.len(), paths.len(), methods.len(), clients.len()];
        sizes.extend(headers.iter().map(Vec::len));
        sizes.extend(parameters.iter().map(Vec::len));
        Choices::new(sizes).map(move |indices| {
            let (header_indices, query) = indices[4..].split_at(headers.len());
            let pick = |(choices, at): (&Choice<String, String>, &usize)| choices[*at].clone();
            let pairs = parameters.iter().zip(query).flat_map(|(choices, at)| &choices[*at]);
            let pair = |(name, value): &(Vec<u8>, Vec<u8>)| {
                format!("{}={}", percent::encode(name), percent::encode(value))
            };
            ExampleRequest {
                host: hosts[indices[0]].clone(),
                path: paths[indices[1]].clone(),
                method: methods[indices[2]].clone(),
                client_ip: clients[indices[3]],
                headers: headers.iter().zip(header_indices).flat_map(pick).collect(),
                query: pairs.map(pair).collect::<Vec<_>>().join("&"),
            }
        })
    }

    /// Returns the methods plus one unlisted method, with `GET` first.
    fn methods(&self) -> Vec<String> {
        let other = COMMON_METHODS.iter().find(|method| !self.methods.contains(**method));
        let mut methods = self.methods.clone();
        methods.extend(other.map(|method| (*method).to_owned()));
        let mut methods: Vec<String> = methods.into_iter().collect();
        methods.sort_by_key(|method| *method != COMMON_METHODS[0]);
        methods
    }

    fn add_node(&mut self, node: &MatcherNode) {
        match node {
            MatcherNode::Leaf { matcher, .. } => self.add_terms(matcher),
            MatcherNode::All(nodes) | MatcherNode::Any(nodes) => {
                nodes.iter().for_each(|node| self.add_node(node));
            }
        }
    }

    fn add_terms(&mut self, matcher: &HttpMatcher) {
        for term in matcher.terms() {
            match term {
                Term::Anything | Term::Nothing(_) | Term::SomeHost | Term::Other => {}
                Term::Host(name) => drop(self.hosts.insert(name.into_owned())),
                Term::HostBelow(parent) => drop(self.hosts.insert(format!("any.{parent}"))),
                Term::HostPattern(pattern) => {
                    self.hosts.extend(pattern.regex.generate_examples(is_host_character));
                }
                Term::Method(method) => {
                    self.methods.insert(String::from_utf8_lossy(method).into_owned());
                }
                Term::Path(path) | Term::PathPrefix(path) => {
                    self.paths.insert(path.into_owned());
                }
                Term::PathPattern(pattern) => self.paths.extend(generate_matching_paths(&pattern)),
                Term::Header(name, value) => {
                    let value = String::from_utf8_lossy(value).into_owned();
                    self.headers.entry(name.to_string()).or_default().insert(value);
                }
                Term::HeaderPattern(name, pattern) => {
                    let values =
                        pattern.regex.generate_examples(|c| c.is_ascii_graphic() || c == ' ');
                    self.headers.entry(name.to_string()).or_default().extend(values);
                }
                Term::Query(name, value) => {
                    self.parameters.entry(name.to_vec()).or_default().insert(value.to_vec());
                }
                Term::QueryPattern(name, pattern) => {
                    let values = pattern.regex.generate_examples(|_| true).into_iter();
                    let values = values.map(String::into_bytes);
                    self.parameters.entry(name.to_vec()).or_default().extend(values);
                }
                Term::ClientIp(ranges) => {
                    // Nested ranges often share their first address, so use both ends.
                    let ends = |range: &IpRange| [range.first(), range.last()];
                    self.client_ips.extend(ranges.iter().flat_map(ends));
                }
            }
        }
    }
}

/// Generates paths that match a regex.
fn generate_matching_paths(pattern: &Pattern<'_>) -> impl Iterator<Item = Vec<u8>> {
    let examples =
        pattern.regex.generate_examples(|c| !matches!(c, '?' | '#' | '%') && !c.is_control());
    examples.into_iter().map(|text| {
        if text.starts_with('/') { text.into_bytes() } else { format!("/{text}").into_bytes() }
    })
}

/// Returns the values plus one other. The listed values come first, because they make better
/// examples.
fn with_extra_value<T: Clone + Ord>(values: &BTreeSet<T>, extra: T) -> Vec<T> {
    let mut all: Vec<T> = values.iter().cloned().collect();
    if !values.contains(&extra) {
        all.push(extra);
    }
    all
}

/// The options for a repeatable name: absent, one of its values, or all of them.
type Choice<N, V> = Vec<Vec<(N, V)>>;

fn value_choices<N: Clone, V: Clone>(name: &N, values: &BTreeSet<V>) -> Choice<N, V> {
    let pair = |value: &V| (name.clone(), value.clone());
    let mut choices = vec![Vec::new()];
    choices.extend(values.iter().map(|value| vec![pair(value)]));
    if values.len() > 1 {
        choices.push(values.iter().map(pair).collect());
    }
    choices
}

/// Iterates over a Cartesian product, starting with the combinations closest to the first.
struct Choices {
    sizes: Vec<usize>,
    next: Option<Vec<usize>>,
}

impl Choices {
    fn new(sizes: Vec<usize>) -> Self {
        let next = sizes.iter().all(|size| *size > 0).then(|| vec![0; sizes.len()]);
        Self { sizes, next }
    }
}

impl Iterator for Choices {
    type Item = Vec<usize>;

    fn next(&mut self) -> Option<Vec<usize>> {
        let chosen = self.next.take()?;
        let mut next = chosen.clone();
        for (at, size) in next.iter_mut().zip(&self.sizes) {
            *at += 1;
            if *at < *size {
                self.next = Some(next);
                break;
            }
            *at = 0;
        }
        Some(chosen)
    }
}

/// Values that rules are unlikely to mention.
const OTHER_HOST: &str = "elsewhere.example";
const OTHER_SEGMENT: &[u8] = b"more";
const COMMON_METHODS: [&str; 5] = ["GET", "POST", "PUT", "DELETE", "PATCH"];
/// The default client address.
const DEFAULT_CLIENT: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
/// A documentation address (RFC 5737).
const OTHER_CLIENT: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 7));

/// The characters to escape in a path. In a routing path, a percent sign already starts an escape.
const PATH_ESCAPE_SET: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'%')
    .remove(b'/')
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~')
    .remove(b'!')
    .remove(b'$')
    .remove(b'&')
    .remove(b'\'')
    .remove(b'(')
    .remove(b')')
    .remove(b'*')
    .remove(b'+')
    .remove(b',')
    .remove(b';')
    .remove(b'=')
    .remove(b':')
    .remove(b'@')
    .remove(b'[')
    .remove(b']');
