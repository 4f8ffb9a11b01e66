//! Evaluates `map`, `geo` and `valid_referers`.

use std::net::{IpAddr, Ipv4Addr};

use bytes::{BufMut, Bytes, BytesMut};
use http::header::REFERER;

use super::state::Run;
use crate::settings::Referer;
use crate::tree::{Definition, Map};

impl Run<'_> {
    pub(super) fn write_defined_variable(&mut self, index: usize, out: &mut BytesMut) {
        if let Some(Some(value)) = self.state.variables.get(index) {
            return out.put_slice(value);
        }
        let value = match &self.server.variables[index] {
            Definition::Unset(variable) => return self.write_variable(variable, out),
            Definition::Map(map) if map.is_volatile => {
                return out.put_slice(&self.evaluate_map(index, map));
            }
            Definition::Map(map) => self.evaluate_map(index, map),
            Definition::Geo { source, networks, default } => {
                let mark = self.pending_input_count();
                let address = String::from_utf8_lossy(&self.evaluate(source)).parse::<IpAddr>();
                self.narrow_inputs(mark, |run| run.definition_test(index));
                let address = address.unwrap_or(Ipv4Addr::BROADCAST.into());
                let found = networks.iter().find(|(network, _)| network.contains(address));
                found.map_or(default, |(_, value)| value).clone()
            }
            Definition::Unsupported => {
                self.state.has_failed = true;
                return;
            }
        };
        out.put_slice(&value);
        self.set_variable(index, value);
    }

    fn evaluate_map(&mut self, index: usize, map: &Map) -> Bytes {
        let mark = self.pending_input_count();
        let mut source = self.evaluate(&map.source);
        if map.has_hostnames && source.ends_with(b".") {
            source.truncate(source.len() - 1);
        }
        let key = source.to_ascii_lowercase();
        let regexes = if source.is_empty() { &[] } else { &map.regexes[..] };
        let found = (map.exact.get(&key))
            .or_else(|| Some(&map.wildcards.iter().find(|it| matches_hostname(&it.0, &key))?.1))
            .or_else(|| Some(&regexes.iter().find(|it| self.match_and_capture(it.0, &source))?.1));
        self.narrow_inputs(mark, |run| run.definition_test(index));
        self.evaluate(found.unwrap_or(&map.default))
    }

    /// As in nginx, the first result also holds in later locations and in subrequests.
    pub(super) fn check_referer_cached(&mut self) -> bool {
        let is_valid = self.state.has_valid_referer.unwrap_or_else(|| self.check_referer());
        *self.state.has_valid_referer.insert(is_valid)
    }

    fn check_referer(&mut self) -> bool {
        let (server, rules) = (self.server, &self.settings().referers);
        let referer = self.exchange.request.headers.get(REFERER).cloned();
        let url = ["http://", "https://"].iter().find_map(|scheme| {
            let (start, rest) = referer.as_ref()?.as_bytes().split_at_checked(scheme.len())?;
            // nginx takes anything shorter than `http://i.ru` for a blocked header.
            (start.eq_ignore_ascii_case(scheme.as_bytes()) && start.len() + rest.len() > 10)
                .then_some(rest)
        });
        let text = url.unwrap_or_default();
        let until = |ends: &[u8]| text.iter().take_while(|byte| !ends.contains(byte)).count();
        let (name, rest) = (text[..until(b"/:")].to_ascii_lowercase(), &text[until(b"/")..]);
        rules.is_empty()
            || rules.iter().any(|rule| match rule {
                Referer::Missing => referer.is_none(),
                Referer::Blocked => referer.is_some() && url.is_none(),
                _ if url.is_none() => false,
                Referer::ServerNames => {
                    server.server_names.iter().any(|it| matches_hostname(it, &name))
                        || server.name_patterns.iter().any(|it| self.test_regex(*it, &name))
                }
                Referer::Site { host, path } => {
                    matches_hostname(host, &name) && rest.starts_with(path.as_bytes())
                }
                Referer::Regex(pattern) => self.test_regex(*pattern, text),
            })
    }
}

/// Matches `example.org`, `*.example.org`, `.example.org` or `www.example.*`.
pub(super) fn matches_hostname(pattern: &str, name: &[u8]) -> bool {
    match pattern.as_bytes() {
        [b'*', suffix @ ..] => name.ends_with(suffix),
        [prefix @ .., b'*'] => name.starts_with(prefix),
        suffix @ [b'.', domain @ ..] => name == domain || name.ends_with(suffix),
        exact => name == exact,
    }
}
