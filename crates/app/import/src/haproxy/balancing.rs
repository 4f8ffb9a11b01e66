//! Translates `balance`, `stick` and `cookie`: how a backend picks among its servers.

use config::Duration;
use config::dynamic::{HashKey, StickyCookie, StickySourceIp};
use config::keyword_enums::{BalancerStrategy, HashSource};

use crate::condition::RuleProtocol;
use crate::directive_support::is_listed;
use crate::haproxy::Reader;
use crate::haproxy::parse::Line;
use crate::haproxy::proxy_section::{ProxySection, parse_duration};
use crate::haproxy::sample::{SampleExpression, split_call};
use crate::haproxy::selection_audit::is_balancing_line;
use crate::haproxy::server_line::BackendServer;

/// The strategy and affinity of a backend. The default is round robin.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Balancing {
    pub(super) strategy: Option<BalancerStrategy>,
    pub(super) hash: Option<HashKey>,
    pub(super) cookie: Option<StickyCookie>,
    pub(super) source: Option<StickySourceIp>,
    pub(super) destination: Option<StickySourceIp>,
}

impl Balancing {
    fn hash_by(&mut self, by: HashSource, name: &str) {
        self.strategy = Some(BalancerStrategy::Hash);
        self.hash = Some(HashKey { by: by.into(), name: name.to_owned() });
    }

    /// Hashes a sample expression. Returns `None` if it is not supported.
    fn hash_sample(&mut self, text: &str, protocol: RuleProtocol) -> Option<()> {
        let SampleExpression { name, argument, converters, .. } = SampleExpression::parse(text);
        let by = match name.as_str() {
            _ if !converters.is_empty() || argument.contains(',') => return None,
            "src" => {
                (self.strategy, self.hash) = (Some(BalancerStrategy::Source), None);
                return Some(());
            }
            _ if protocol == RuleProtocol::Tcp => return None,
            "path" => HashSource::Path,
            "url" | "pathq" => HashSource::Uri,
            _ if argument.is_empty() => return None,
            "hdr" => HashSource::Header,
            "cook" | "cookie" => HashSource::Cookie,
            "url_param" => HashSource::Query,
            _ => return None,
        };
        self.hash_by(by, &argument);
        Some(())
    }
}

impl Reader<'_> {
    /// Translates what it can. The selection audit reports the lines and words that are left.
    pub(super) fn translate_balancing(
        &mut self,
        proxy: &ProxySection<'_>,
        protocol: RuleProtocol,
        servers: &[BackendServer<'_>],
    ) -> Balancing {
        let mut balancing = Balancing::default();
        if let Some(line) = proxy.find_line(&["balance"]) {
            self.translate_strategy(line, protocol, &mut balancing);
        }
        match proxy.find_line(&["cookie"]) {
            Some(line) if protocol == RuleProtocol::Tcp => self.report.mark_unneeded(&line.span),
            Some(line) => balancing.cookie = self.translate_cookie(proxy, line, servers),
            None => {}
        }
        self.translate_stick_rules(proxy, protocol, &mut balancing);
        let has_affinity = proxy.lines().any(|it| is_listed("cookie stick use-server", it.peek(0)));
        for line in proxy.lines().filter(|it| is_balancing_line(it)) {
            let span = &line.span;
            match (line.peek(0), line.peek(1)) {
                ("hash-type" | "hash-preserve-affinity", _) | ("hash-balance-factor", "0") => {
                    self.report.mark_unneeded(span);
                }
                ("hash-balance-factor", _) => {
                    line.consume_word(1);
                    self.report.mark_approximate(span, "a key stays on its server under any load");
                }
                ("option", "persist") if !has_affinity => self.report.mark_unneeded(span),
                _ => {}
            }
        }
        balancing
    }

    fn translate_strategy(
        &mut self,
        line: &Line,
        protocol: RuleProtocol,
        balancing: &mut Balancing,
    ) -> Option<()> {
        let is_tcp = protocol == RuleProtocol::Tcp;
        match split_call(line.consume_word(1)) {
            ("" | "roundrobin" | "static-rr", _) => {}
            ("leastconn", _) => balancing.strategy = Some(BalancerStrategy::LeastConn),
            ("first", _) => balancing.strategy = Some(BalancerStrategy::First),
            ("source", _) => balancing.strategy = Some(BalancerStrategy::Source),
            ("random", _) if is_tcp => {
                self.report.mark_approximate(&line.span, "connections are balanced round robin");
            }
            ("random", _) => balancing.strategy = Some(BalancerStrategy::P2c),
            // HAProxy falls back to round robin.
            ("uri" | "hdr" | "url_param", _) if is_tcp => _ = line.consume_rest(2),
            ("rdp-cookie", _) if !is_tcp => _ = line.consume_rest(2),
            ("uri", _) => {
                line.consume_flag("path-only");
                let by =
                    if line.consume_flag("whole") { HashSource::Uri } else { HashSource::Path };
                balancing.hash_by(by, "");
            }
            ("hdr", name) if !name.is_empty() => balancing.hash_by(HashSource::Header, name),
            ("url_param", _) if line.words.len() > 2 => {
                balancing.hash_by(HashSource::Query, line.consume_word(2));
            }
            ("hash", _) => balancing.hash_sample(line.consume_word(2), protocol)?,
            _ => return None,
        }
        self.report.mark_equivalent(&line.span, &["services.*.loadBalancer.strategy"]);
        Some(())
    }

    /// Translates the `stick` rules, if they all use one key.
    fn translate_stick_rules(
        &mut self,
        proxy: &ProxySection<'_>,
        protocol: RuleProtocol,
        balancing: &mut Balancing,
    ) -> Option<()> {
        let rules: Vec<&Line> = proxy.lines().filter(|it| it.peek(0) == "stick").collect();
        let has = |kinds: &str| rules.iter().any(|it| is_listed(kinds, it.consume_word(1)));
        let key = stick_key(rules.first()?);
        if !has("on match") || !has("on store-request store-response") {
            return None;
        }
        rules.iter().all(|it| stick_key(it) == key).then_some(())?;
        let difference = match (split_call(&key), protocol) {
            (("src", ""), _) if balancing.cookie.is_none() => {
                balancing.source = Some(self.translate_stick_table(proxy, &rules)?);
                None
            }
            (("dst", ""), RuleProtocol::Tcp) => {
                balancing.destination = Some(self.translate_stick_table(proxy, &rules)?);
                None
            }
            (("cook", name), RuleProtocol::Http) if has("store-response") => {
                (!name.contains(',')).then_some(())?;
                let (name, mode) = (name.to_owned(), "prefix".into());
                balancing.cookie.get_or_insert(StickyCookie { name, mode, ..Default::default() });
                Some("the server is stored in a cookie, so each client may switch servers once")
            }
            _ if has("store-response") || balancing.strategy == Some(BalancerStrategy::First) => {
                return None;
            }
            _ => {
                balancing.hash_sample(&key, protocol)?;
                Some("the key is hashed instead of stored, so it returns to a server that recovers")
            }
        };
        for line in rules {
            _ = (line.consume_word(1), line.consume_option("table"));
            self.report.mark_equivalent(&line.span, &[STICKY]);
            difference.iter().for_each(|it| self.report.mark_approximate(&line.span, it));
        }
        Some(())
    }

    fn translate_stick_table(
        &mut self,
        proxy: &ProxySection<'_>,
        rules: &[&Line],
    ) -> Option<StickySourceIp> {
        let rule = rules.first()?;
        let name = rule.consume_option("table").unwrap_or(proxy.name());
        let is_shared = self.sections.iter().filter(|it| it.name() != proxy.name()).any(|other| {
            let mut rules = other.lines.iter().filter(|it| it.peek(0) == "stick");
            rules.any(|it| it.consume_option("table").unwrap_or(other.name()) == name)
        });
        if is_shared {
            let reason = "a client may get different servers in the backends that share the table";
            self.report.mark_broken(&rule.span, reason, "merge the backends, and import again");
        }
        let (owner, prefix) = match name.split_once('/') {
            Some((peers, table)) => (peers, vec!["table", table]),
            None => (name, vec!["stick-table"]),
        };
        let sections = self.sections.iter().filter(|it| it.name() == owner);
        let table = sections.flat_map(|it| &it.lines).find(|it| it.consume_prefix(&prefix))?;
        _ = ["type", "len", "store", "srvkey", "peers"].map(|it| table.consume_option(it));
        table.consume_flag("nopurge");
        self.report.mark_equivalent(&table.span, &[STICKY]);
        let size = crate::byte_size::parse(table.consume_option("size")?)?;
        let expire = table.consume_option("expire").and_then(parse_duration);
        Some(StickySourceIp {
            size: size.try_into().ok()?,
            expire: expire.filter(|it| !it.is_zero()).unwrap_or(NEVER_EXPIRES),
        })
    }

    fn translate_cookie(
        &mut self,
        proxy: &ProxySection<'_>,
        line: &Line,
        servers: &[BackendServer<'_>],
    ) -> Option<StickyCookie> {
        let (has, span) = (|word: &str| line.consume_flag(word), &line.span);
        let values = |option: &str| -> Vec<&str> {
            line.consume_occurrences(option).map(|at| line.consume_word(at + 1)).collect()
        };
        _ = ["nocache", "preserve", "postonly", "indirect"].map(has);
        let key = proxy.find_line(&["dynamic-cookie-key"]).filter(|_| has("dynamic"));
        let seconds = |it: &str| parse_duration(&format!("{it}s")).or_else(|| parse_duration(it));
        let mut cookie = StickyCookie {
            name: line.consume_word(1).to_owned(),
            mode: if has("prefix") { "prefix" } else { "" }.into(),
            secure: has("secure"),
            http_only: has("httponly"),
            domain: values("domain").pop().unwrap_or_default().to_owned(),
            dynamic_key: key.map_or("", |key| key.consume_word(1)).to_owned(),
            max_life: line.consume_option("maxlife").and_then(seconds).unwrap_or_default(),
            ..StickyCookie::default()
        };
        for attribute in values("attr") {
            match attribute.to_lowercase().strip_prefix("samesite=") {
                Some(value @ ("none" | "lax" | "strict")) => cookie.same_site = value.into(),
                _ => self.report.mark_omitted(span, attribute),
            }
        }
        self.report.mark_equivalent(span, &["services.*.loadBalancer.sticky.cookie"]);
        let has_idle_limit = line.consume_option("maxidle").is_some();
        let has_values = has("dynamic") || servers.iter().any(|it| it.consume_flag("cookie"));
        if is_passive_cookie(line) || !has_values {
            return None;
        }
        let has_sticky_backup = servers
            .iter()
            .any(|it| it.is_backup() && (has("dynamic") || it.consume_flag("cookie")));
        let differences = [
            (
                has_sticky_backup,
                "clients leave a backup when a primary returns, and each may switch servers once",
            ),
            (has("rewrite"), "Ferrovia sets its own cookie in addition to the application's"),
            (has_idle_limit, "idle clients keep their server, and each may switch servers once"),
            (has("indirect"), "servers see the cookie, and each client may switch servers once"),
            (!has("dynamic"), "the cookie values differ, so each client may switch servers once"),
        ];
        if let Some((_, reason)) = differences.iter().find(|it| it.0) {
            self.report.mark_approximate(span, reason);
        }
        Some(cookie)
    }
}

/// Returns `true` if the application sets the cookie, and HAProxy only reads it.
pub(super) fn is_passive_cookie(line: &Line) -> bool {
    !["insert", "prefix", "rewrite"].map(|it| line.consume_flag(it)).contains(&true)
}

/// Returns the sample of a `stick` rule, with one spelling for request and response cookies.
fn stick_key(line: &Line) -> String {
    let text = line.consume_word(2);
    match text.split_once('(') {
        Some(("req.cook" | "res.cook" | "cookie" | "scook" | "set-cookie", rest)) => {
            format!("cook({rest}")
        }
        _ => text.to_owned(),
    }
}

const STICKY: &str = "services.*.loadBalancer.sticky";
/// Stands in for a table without `expire`.
const NEVER_EXPIRES: Duration = Duration::from_secs(365 * 86_400);
