//! A `frontend`, `backend` or `listen` section with its inherited defaults.

use std::collections::HashMap;

use config::Duration;

use crate::haproxy::parse::{Line, Section};

#[derive(Clone)]
pub(super) struct ProxySection<'a> {
    pub(super) section: &'a Section,
    /// Its `defaults` section, preceded by those that it inherits from.
    defaults: Vec<&'a Section>,
    /// Whether this TCP frontend has only HTTP backends, so that HAProxy switches to HTTP.
    is_upgraded: bool,
    /// The `timeout client` of each frontend that uses this backend.
    client_timeouts: Vec<Option<Duration>>,
}

impl<'a> ProxySection<'a> {
    /// Returns all proxies, each with the preceding `defaults` or the one named by `from`.
    pub(super) fn from_sections(sections: &'a [Section]) -> Vec<Self> {
        // The inheritance chain of each `defaults` so far, ending with that section.
        let mut known: Vec<Vec<&Section>> = Vec::new();
        let mut proxies = Vec::new();
        for section in sections {
            let named = section.header.consume_option("from").and_then(|name| {
                known.iter().rfind(|all| all.last().is_some_and(|it| it.name() == name))
            });
            match section.kind() {
                "defaults" => {
                    known.push(named.into_iter().flatten().copied().chain([section]).collect())
                }
                "frontend" | "backend" | "listen" => {
                    let defaults = named.or(known.last()).cloned().unwrap_or_default();
                    proxies.push(Self {
                        section,
                        defaults,
                        is_upgraded: false,
                        client_timeouts: Vec::new(),
                    });
                }
                _ => {}
            }
        }
        Self::link(&mut proxies);
        proxies
    }

    /// Fills in what frontends and backends need to know about each other.
    fn link(proxies: &mut [Self]) {
        let backends = proxies.iter().enumerate().filter(|it| it.1.section.kind() != "frontend");
        let backends: HashMap<&str, usize> = backends.map(|(at, it)| (it.name(), at)).collect();
        for index in 0..proxies.len() {
            let frontend = &proxies[index];
            let mut targets = match frontend.section.kind() {
                "backend" => continue,
                "listen" => vec![index],
                _ => Vec::new(),
            };
            for line in frontend.lines().filter(|it| it.peek(0).ends_with("_backend")) {
                match backends.get(line.peek(1)) {
                    Some(target) => targets.push(*target),
                    None => targets.extend(backends.values()),
                }
            }
            let timeout = frontend.timeout("client").filter(|it| !it.is_zero());
            // A TCP frontend ignores HTTP rules, and its content rules see raw bytes.
            let needs_tcp = |it: &Line| {
                it.is_http_rule() || it.peek_rest(0).starts_with(&["tcp-request", "content"])
            };
            proxies[index].is_upgraded = !targets.is_empty()
                && targets.iter().all(|it| !proxies[*it].is_tcp())
                && !frontend.lines().any(needs_tcp);
            targets.into_iter().for_each(|it| proxies[it].client_timeouts.push(timeout));
        }
    }

    pub(super) fn is(&self, other: &ProxySection<'_>) -> bool {
        std::ptr::eq(self.section, other.section)
    }

    /// Returns the time after which HAProxy closes an idle TCP connection to this backend. Among
    /// several frontends, the longest timeout applies.
    pub(super) fn idle_timeout(&self) -> Option<Duration> {
        let timeout = |name| self.timeout(name).filter(|it| !it.is_zero());
        let clients: Option<Vec<Duration>> = self.client_timeouts.iter().copied().collect();
        let client = clients.and_then(|all| all.into_iter().max());
        timeout("tunnel").or_else(|| client.into_iter().chain(timeout("server")).min())
    }

    pub(super) fn name(&self) -> &'a str {
        self.section.name()
    }

    /// Returns the defaults, then the section.
    pub(super) fn sections(&self) -> impl DoubleEndedIterator<Item = &'a Section> {
        self.defaults.iter().copied().chain([self.section])
    }

    /// Returns the lines of the defaults, then those of the section.
    pub(super) fn lines(&self) -> impl DoubleEndedIterator<Item = &'a Line> {
        self.defaults.iter().flat_map(|defaults| &defaults.lines).chain(&self.section.lines)
    }

    /// Returns the last line that starts with these words.
    pub(super) fn find_line(&self, words: &[&str]) -> Option<&'a Line> {
        self.lines().rfind(|line| line.consume_prefix(words))
    }

    /// Returns the line that enables an option, unless `no option` disables it.
    pub(super) fn find_enabled_option(&self, name: &str) -> Option<&'a Line> {
        let line = self.lines().rfind(|line| {
            line.consume_prefix(&["option", name]) || line.consume_prefix(&["no", "option", name])
        });
        line.filter(|line| line.consume_word(0) == "option")
    }

    pub(super) fn is_disabled(&self) -> bool {
        let state = self.lines().rfind(|line| ["disabled", "enabled"].contains(&line.peek(0)));
        state.is_some_and(|line| line.peek(0) == "disabled")
    }

    pub(super) fn is_tcp(&self) -> bool {
        !self.is_upgraded
            && self.find_line(&["mode"]).is_none_or(|line| line.consume_word(1) != "http")
    }

    pub(super) fn timeout(&self, name: &str) -> Option<Duration> {
        parse_duration(self.find_line(&["timeout", name])?.consume_word(2))
    }
}

/// Parses a duration; a bare number is in milliseconds.
pub(super) fn parse_duration(text: &str) -> Option<Duration> {
    let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let number: u64 = number.parse().ok()?;
    let milliseconds = match unit {
        "" | "ms" => number,
        "us" => number / 1000,
        "s" => number.checked_mul(1000)?,
        "m" => number.checked_mul(60_000)?,
        "h" => number.checked_mul(3_600_000)?,
        "d" => number.checked_mul(86_400_000)?,
        _ => return None,
    };
    Some(Duration::from_nanos(milliseconds.checked_mul(1_000_000)?.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_without_a_unit_is_milliseconds() {
        let check = |text: &str, expected: Option<&str>| {
            assert_eq!(parse_duration(text), expected.and_then(|it| it.parse().ok()), "{text}");
        };
        check("5000", Some("5s"));
        check("500", Some("500ms"));
        check("30m", Some("30m"));
        check("90s", Some("90s"));
        check("1d", Some("24h"));
        check("0", Some("0s"));
        check("99999999999999999999", None);
        check("5x", None);
    }
}
