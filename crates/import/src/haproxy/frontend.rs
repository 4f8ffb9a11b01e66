//! Frontends: their rules in HAProxy's order, and those of the backends behind them.

use crate::condition::Condition;
use crate::flow::{Effect, Flow, Item, Way};
use crate::haproxy::Reader;
use crate::haproxy::actions::{forwarded_reason, item};
use crate::haproxy::conditions::{Conditions, TRUST_HINT};
use crate::haproxy::door::Entry;
use crate::haproxy::filters::{DELETIONS, FILTERS, REPLACEMENTS};
use crate::haproxy::guards::{is_guard, is_of_first_bytes};
use crate::haproxy::parse::Line;
use crate::haproxy::proxy::Proxy;
use crate::haproxy::sample::{call, split};
use crate::haproxy::source::{Senders, Source};
use crate::source::{Mistake, Span};
use crate::steps::{Action, HeaderChange, Side, Step};
use crate::value::{Value, Variable};

impl Reader<'_> {
    /// Makes rules of a frontend for each of its addresses.
    pub(super) fn http_frontend(&mut self, proxy: &Proxy<'_>, proxies: &[Proxy<'_>]) {
        for entry in self.entries(proxy) {
            let head = &proxy.section.head.span;
            self.variables.clear();
            let mut items =
                self.rules(proxy, &entry, RULES_OF_FRONTENDS, (entry.first_source, entry.source));
            items.extend(self.statistics(proxy, &entry).or_else(|| self.without_statistics(proxy)));
            items.extend(self.choices(proxy, proxies, &entry));
            let default = proxy.line(&["default_backend"]);
            let (effect, span) = match default {
                Some(line) => {
                    self.report.same(&line.span, &["http.routers.*.service"]);
                    (self.backend(proxies, line.word(1), &line.span, &entry), &line.span)
                }
                None if proxy.section.kind() == "listen" => {
                    (Effect::Enter(self.servers_of(proxy, &entry, head)), head)
                }
                None => (Effect::Answer(vec![Step::respond(503, head)]), head),
            };
            let name = match (default, &effect) {
                (Some(line), _) => line.word(1).to_owned(),
                (None, Effect::Answer(_)) => format!("{}-rest", proxy.name()),
                (None, _) => proxy.name().to_owned(),
            };
            let end = Item::new(Condition::Always, effect, span);
            items.push(Item { name: Some(name), ..end });
            if entry.is_closed {
                let refusal = Effect::Answer(vec![Step::respond(403, head)]);
                items.insert(0, Item::new(Condition::Always, refusal, head));
            }
            let (site, doors, tls) = (proxy.name(), [entry.door], entry.tls());
            let flow = Flow { site, doors: &doors, answers_have_headers: false, tls: tls.as_ref() };
            let way = Way::strict(entry.everybody(), proxy.name(), head);
            if !flow.run(&mut self.model, &items, way) {
                let reason = "answers 403 to some: the conditions make too many combinations";
                self.report.closed(head, reason, "write routers for them");
            }
        }
    }

    /// Reads the rules of a section in the order in which HAProxy runs them. The sources are those that `src` means at
    /// first, and from `set-src` on.
    fn rules(
        &mut self,
        proxy: &Proxy<'_>,
        entry: &Entry,
        kinds: &[&[&str]],
        (source, next_source): (Source, Source),
    ) -> Vec<Item> {
        let mut conditions = self.conditions(entry);
        conditions.define(proxy.section);
        let refusal = |line: &Line| {
            item(line, Condition::Always, Effect::Answer(vec![Step::respond(403, &line.span)]))
        };
        let mut items = Vec::from_iter(self.rejected(proxy).map(refusal));
        (conditions.source, conditions.next_source) = (source, next_source);
        for kind in kinds {
            let start = items.len();
            let is_of_connections = kind.last() == Some(&"connection");
            conditions.is_before_requests = is_of_connections || kind.last() == Some(&"session");
            if is_of_connections {
                match entry.senders {
                    Senders::Clients => {}
                    Senders::Known => continue,
                    Senders::Hidden | Senders::Unknown => conditions.source = Source::Unknown,
                }
            }
            let is_of_kind = |line: &&Line| match kind {
                ["req"] => [DELETIONS, FILTERS, REPLACEMENTS].concat().contains(&line.word(0)),
                kind => line.is(kind),
            };
            let is_expectation =
                |line: &&Line| line.is(&["tcp-request", "connection", "expect-proxy"]);
            for line in proxy.lines().filter(is_of_kind).filter(|line| !is_expectation(line)) {
                items.extend(self.action(line, proxy.name(), &mut conditions));
            }
            // `allow` and `accept` end the rules of their own kind only, so the last ones change nothing.
            while items.len() > start
                && items.last().is_some_and(|item: &Item| matches!(item.effect, Effect::Skip(_)))
            {
                items.pop();
            }
            let end = items.len();
            for (index, item) in items.iter_mut().enumerate().skip(start) {
                if let Effect::Skip(count) = &mut item.effect {
                    *count = end - index - 1;
                }
            }
            if is_of_connections && entry.senders == Senders::Hidden {
                conditions.source = source;
            }
        }
        items.extend(self.client_header(proxy));
        items
    }

    /// Tells servers the client's address in a header that the file names.
    fn client_header(&mut self, proxy: &Proxy<'_>) -> Option<Item> {
        let line = proxy.option("forwardfor")?;
        let name = line.after("header")?;
        // Both halves of a request may have the line of the same defaults.
        if proxy.section.kind() == "backend"
            && !proxy.section.lines.iter().any(|it| it.span == line.span)
        {
            return None;
        }
        match line.after("except") {
            Some(_) => {
                self.report.close(&line.span, "X-Forwarded-For is set for the exceptions, too")
            }
            None => self.report.same(&line.span, &["http.middlewares.*.headers.setRequestHeaders"]),
        }
        let change = HeaderChange {
            owner: proxy.name().to_owned(),
            side: Side::Request,
            action: Action::Set,
            name: name.to_owned(),
            value: Value::variable(Variable::Client),
            span: line.span.clone(),
        };
        let effect = Effect::Steps(vec![Step::Header(change)]);
        Some(Item::new(Condition::Always, effect, &line.span))
    }

    /// Reads the `use_backend` lines.
    fn choices(&mut self, proxy: &Proxy<'_>, proxies: &[Proxy<'_>], entry: &Entry) -> Vec<Item> {
        let mut conditions = self.conditions(entry);
        conditions.define(proxy.section);
        let mut items = Vec::new();
        let default = proxy.line(&["default_backend"]).map_or(REFUSED, |line| line.word(1));
        for line in proxy.lines().filter(|line| line.is(&["use_backend"])) {
            let mut chosen = self.chosen(line, proxies, &mut conditions);
            // Where the name leads nowhere, no other line is tried.
            if line.word(1).contains("%[") && !chosen.is_empty() {
                chosen.push((conditions.of_line(line).at_most(), default.to_owned()));
            }
            for (condition, name) in chosen {
                let is_refused = name == REFUSED;
                let effect = match is_refused {
                    true => Effect::Answer(vec![Step::respond(403, &line.span)]),
                    false => self.backend(proxies, &name, &line.span, entry),
                };
                let mut item = item(line, condition, effect);
                item.name = item.name.or(Some(name)).filter(|_| !is_refused);
                items.push(item);
            }
        }
        items
    }

    /// Finds the backends that a `use_backend` line leads to, each with its condition. [`REFUSED`] stands for those who may
    /// belong there or not.
    pub(super) fn chosen(
        &mut self,
        line: &Line,
        proxies: &[Proxy<'_>],
        conditions: &mut Conditions<'_>,
    ) -> Vec<(Condition, String)> {
        conditions.decides_route = true;
        if line.word(1).contains("%[") {
            return self.mapped(line, proxies, conditions);
        }
        let condition = self.known(line, conditions);
        let named = |(condition, is_certain)| {
            (condition, if is_certain { line.word(1) } else { REFUSED }.to_owned())
        };
        condition.into_iter().map(named).collect()
    }

    /// Reads the condition of a line: for whom it surely holds, and then for whom it may hold.
    fn known(&mut self, line: &Line, conditions: &mut Conditions<'_>) -> Vec<(Condition, bool)> {
        let condition = conditions.of_line(line);
        if let Some(name) = &conditions.found.undefined {
            self.mistakes.push(Mistake::at(&line.span, format!("there is no acl {name:?}")));
            return Vec::new();
        }
        if !condition.is_known() {
            let unknown = conditions.found.unknown.clone().unwrap_or_default();
            // Those whom it keeps out would get in by the next line.
            let widened = condition.at_most();
            if is_guard(line.word(1)) && widened != Condition::Never {
                let reason = format!("everybody gets there: no matcher knows {unknown}");
                let hint = "write a rule of your own for those who may pass";
                self.report.closed(&line.span, &reason, hint);
                return vec![(widened, true)];
            }
            // A client that chooses its backend by its first bytes can choose the next one, too.
            let is_choice = conditions.entry.is_tcp && is_of_first_bytes(&unknown);
            if !is_choice && widened != Condition::Never {
                let does = if conditions.entry.is_tcp { "refuses" } else { "answers 403 to" };
                let reason = format!("{does} all who may be meant: no matcher knows {unknown}");
                let hint = "write a rule of your own for those who belong there";
                self.report.closed(&line.span, &reason, hint);
                return vec![(condition.at_least(), true), (widened, false)];
            }
            let reason = format!("the rule is left out: no matcher knows {unknown}");
            self.report.missing(&line.span, &reason, "");
            return Vec::new();
        }
        if let Some(name) = &conditions.found.forwarded {
            self.report.missing(&line.span, &forwarded_reason(name), TRUST_HINT);
        }
        match conditions.found.compares_port {
            true => self.report.close(&line.span, crate::haproxy::actions::PORT_REASON),
            false if conditions.entry.is_tcp => {
                self.report.same(&line.span, &["tcp.routers.*.rule"]);
            }
            false => self.report.same(&line.span, &["http.routers.*.rule"]),
        }
        vec![(condition, true)]
    }

    /// Leads to a backend: its rules, then its servers.
    fn backend(&mut self, proxies: &[Proxy<'_>], name: &str, span: &Span, entry: &Entry) -> Effect {
        let Some(backend) = self.backend_of(proxies, name) else {
            self.mistakes.push(Mistake::at(span, format!("there is no backend {name:?}")));
            return Effect::Answer(vec![Step::respond(503, span)]);
        };
        let mut items =
            self.rules(backend, entry, RULES_OF_BACKENDS, (entry.source, Source::Unknown));
        if backend.section.lines.iter().any(|line| line.is(&["stats"])) {
            items.extend(self.without_statistics(backend));
        }
        items.extend(self.servers_of(backend, entry, span));
        Effect::Enter(items)
    }

    /// Ends at the servers of a section. The rule is known by the line that leads there.
    fn servers_of(&mut self, proxy: &Proxy<'_>, entry: &Entry, span: &Span) -> Vec<Item> {
        let item = |effect| Item::new(Condition::Always, effect, span);
        let Some(service) = self.service(proxy, &entry.port) else {
            return vec![item(Effect::Answer(vec![Step::respond(503, &proxy.section.head.span)]))];
        };
        let mut steps: Vec<Step> = self.compression(proxy).into_iter().collect();
        steps.extend(self.error_pages(proxy));
        vec![item(Effect::Steps(steps)), item(Effect::Serve(service))]
    }

    /// Finds a condition and a backend for each line of the map that `use_backend` looks in.
    fn mapped(
        &mut self,
        line: &Line,
        proxies: &[Proxy<'_>],
        conditions: &mut Conditions<'_>,
    ) -> Vec<(Condition, String)> {
        let known = self.known(line, conditions);
        let Some((condition, _)) = known.first().cloned() else { return Vec::new() };
        let refused = |condition: Condition| vec![(condition, REFUSED.to_owned())];
        if let Some((widened, _)) = known.get(1) {
            return refused(widened.clone());
        }
        let text = line.word(1).trim_start_matches("%[").trim_end_matches(']');
        let parts = split(text, ',');
        let Some((last, samples)) = parts.split_last() else { return Vec::new() };
        let (kind, arguments) = call(last);
        let method = match kind.strip_prefix("map") {
            Some("" | "_str") => "str",
            Some("_beg") => "beg",
            Some("_end") => "end",
            Some("_dom") => "dom",
            Some("_sub") => "sub",
            Some("_reg" | "_regm") => "reg",
            _ => {
                let found = self.named_like_hosts(line, text, proxies, conditions);
                if found.is_empty() {
                    return refused(condition);
                }
                return found.into_iter().map(|(it, name)| (condition.and(&it), name)).collect();
            }
        };
        let (path, default) =
            arguments.split_once(',').map_or((arguments, None), |(path, rest)| (path, Some(rest)));
        let content = self.files.borrow_mut().read(path.trim());
        let content = match content {
            Ok((_, text)) => text,
            Err(problem) => {
                self.mistakes.push(Mistake::at(&line.span, problem));
                return Vec::new();
            }
        };
        let sample = samples.join(",");
        let mut found: Vec<(Condition, String)> = Vec::new();
        for entry in content.lines() {
            let mut words = entry.split_whitespace();
            let (Some(key), Some(backend)) = (words.next(), words.next()) else { continue };
            if key.starts_with('#') {
                continue;
            }
            let matched = conditions.criterion(&[&sample, "-m", method, "--", key]);
            if !matched.is_known() {
                self.report.closed(&line.span, &unknown_map(&sample), MAP_HINT);
                return refused(condition);
            }
            // Keys of one backend are alternatives, unless the order of the lines could matter.
            match found.iter_mut().find(|(_, known)| known == backend && method == "str") {
                Some((known, _)) => *known = Condition::any([known.clone(), matched]),
                None => found.push((matched, backend.to_owned())),
            }
        }
        found.extend(default.map(|default| (Condition::Always, default.trim().to_owned())));
        found.into_iter().map(|(it, backend)| (condition.and(&it), backend)).collect()
    }

    /// The name of the backend is the host: each backend that is called like one gets a rule.
    fn named_like_hosts(
        &mut self,
        line: &Line,
        text: &str,
        proxies: &[Proxy<'_>],
        conditions: &mut Conditions<'_>,
    ) -> Vec<(Condition, String)> {
        let backends = proxies.iter().filter(|it| it.section.kind() != "frontend");
        let names = backends.map(Proxy::name).filter(|name| name.contains('.'));
        let found =
            names.map(|name| (conditions.criterion(&[text, "-i", "--", name]), name.to_owned()));
        let found: Vec<_> = found.filter(|(condition, _)| condition.is_known()).collect();
        if found.is_empty() {
            self.report.closed(&line.span, &unknown_map(text), MAP_HINT);
        }
        found
    }
}

fn unknown_map(sample: &str) -> String {
    format!("answers 403 to everybody whom it leads somewhere: no matcher knows {sample}")
}

const MAP_HINT: &str = "write a router for each backend";
/// In the place of a backend's name: nobody knows whether requests belong there.
pub(super) const REFUSED: &str = "";

/// The kinds of rules in the order in which they run.
const RULES_OF_FRONTENDS: &[&[&str]] = &[
    &["tcp-request", "connection"],
    &["tcp-request", "session"],
    &["tcp-request", "content"],
    &["monitor-uri"],
    &["block"],
    &["reqadd"],
    &["http-request"],
    &["req"],
    &["redirect"],
    &["http-response"],
    &["http-after-response"],
    &["rspadd"],
];
const RULES_OF_BACKENDS: &[&[&str]] = &[
    &["tcp-request", "content"],
    &["block"],
    &["reqadd"],
    &["http-request"],
    &["req"],
    &["redirect"],
    &["http-response"],
    &["http-after-response"],
    &["rspadd"],
];
