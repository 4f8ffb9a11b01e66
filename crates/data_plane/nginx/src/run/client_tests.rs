//! Lets a cache repeat an `if`, `map` or `geo` that tests one property of the client. It then
//! stores a response for each outcome, and not for each cookie, browser or address.

use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;

use bytes::{BufMut, BytesMut};
use exchange::{ClientConnectionInfo, ClientInput, Exchange, InputTest, Request};
use header_list::cookie;
use http::header::COOKIE;

use super::client_inputs::input_of;
use super::maps::matches_hostname;
use super::request_variables::{find_pair_value, write_header_values};
use super::state::Run;
use crate::template::{Part, Template, Variable};
use crate::tree::{Condition, Definition, Map, Server};

impl Server {
    /// Allows the caches before this server to keep its conditions. Precedes [`Self::serve`].
    pub fn offer_conditions(self: &Arc<Self>, exchange: &mut Exchange) {
        if exchange.cache_notes.fetch_log.is_some() {
            exchange.request.share_state(Rc::new(Arc::clone(self)));
        }
    }
}

impl Run<'_> {
    #[cold]
    pub(super) fn condition_test(&self, condition: &Condition) -> Option<ClientInput> {
        let id = std::ptr::from_ref(condition).addr();
        match condition {
            Condition::IsSet(value) => {
                self.build_test(id, value, |_, value| vec![matches!(value, b"" | b"0").into()])
            }
            Condition::Equals(value, other) => {
                let other = other.as_literal()?.to_vec();
                self.build_test(id, value, move |_, value| vec![(value == other).into()])
            }
            &Condition::Matches(ref value, pattern) => {
                self.build_test(id, value, move |server, value| {
                    vec![server.patterns[pattern].is_match(value).map_or(FAILED, u8::from)]
                })
            }
            Condition::Exists { .. } => None,
        }
    }

    #[cold]
    pub(super) fn definition_test(&self, index: usize) -> Option<ClientInput> {
        let definition = &self.server.variables[index];
        let source = match definition {
            Definition::Map(map) => &map.source,
            Definition::Geo { source, .. } => source,
            Definition::Unset(_) | Definition::Unsupported => return None,
        };
        self.build_test(std::ptr::from_ref(definition).addr(), source, move |server, value| {
            match &server.variables[index] {
                Definition::Map(map) => map_outcome(server, map, value),
                Definition::Geo { networks, default, .. } => {
                    let Ok(address) = String::from_utf8_lossy(value).parse::<IpAddr>() else {
                        return vec![FAILED];
                    };
                    let found = networks.iter().find(|(network, _)| network.contains(address));
                    found.map_or(default, |(_, value)| value).to_vec()
                }
                Definition::Unset(_) | Definition::Unsupported => Vec::new(),
            }
        })
    }

    fn build_test(
        &self,
        id: usize,
        subject: &Template,
        outcome: impl Fn(&Server, &[u8]) -> Vec<u8> + Send + Sync + 'static,
    ) -> Option<ClientInput> {
        let [Part::Variable(variable)] = &subject.parts[..] else { return None };
        let Exchange { request, connection, .. } = &*self.exchange;
        read_variable(variable, request, connection)?;
        let mut offered = request.shared_states::<Arc<Server>>();
        let server = Arc::clone(&*offered.rfind(|it| std::ptr::eq(&***it, self.server))?);
        let (source, variable) = (Box::new(input_of(variable)?), variable.clone());
        let outcome = move |request: &Request, connection: &ClientConnectionInfo| {
            outcome(&server, &read_variable(&variable, request, connection).unwrap_or_default())
        };
        Some(ClientInput::Test(InputTest { source, id, outcome: Arc::new(outcome) }))
    }
}

/// Returns `None` for a variable that a cache cannot read as the interpreter does.
fn read_variable(
    variable: &Variable,
    request: &Request,
    connection: &ClientConnectionInfo,
) -> Option<BytesMut> {
    let mut out = BytesMut::new();
    match variable {
        // The interpreter hides these from untrusted peers.
        Variable::Header(name) if name.starts_with("x-forwarded-") || &**name == "x-real-ip" => {
            return None;
        }
        Variable::Header(name) => write_header_values(request.headers.iter(), name, &mut out),
        Variable::Cookie(name) => {
            let pairs = request.headers.get_all(COOKIE).flat_map(cookie::split);
            out.put_slice(find_pair_value(pairs, name).unwrap_or_default());
        }
        Variable::RemoteAddress => out.put_slice(connection.peer_ip.as_bytes()),
        _ => return None,
    }
    Some(out)
}

/// Identifies the entry that a value selects, as `evaluate_map` finds it.
fn map_outcome(server: &Server, map: &Map, value: &[u8]) -> Vec<u8> {
    let value = value.strip_suffix(b".").filter(|_| map.has_hostnames).unwrap_or(value);
    let key = value.to_ascii_lowercase();
    let mut found = (map.exact.get(&key))
        .or_else(|| Some(&map.wildcards.iter().find(|it| matches_hostname(&it.0, &key))?.1));
    for (pattern, entry) in map.regexes.iter().filter(|_| !value.is_empty()) {
        if found.is_some() {
            break;
        }
        match server.patterns[*pattern].is_match(value) {
            Ok(is_match) => found = is_match.then_some(entry),
            Err(_) => return vec![FAILED],
        }
    }
    std::ptr::from_ref(found.unwrap_or(&map.default)).addr().to_le_bytes().to_vec()
}

/// The outcome for a value that cannot be tested.
const FAILED: u8 = 0xff;
