//! Translates `set-header`, `add-header` and `del-header`.

use config::dynamic::{HeaderRewrite, LocationRewriteRule, RewriteHeaders, RewriteLocation};

use crate::condition::Condition;
use crate::haproxy::Reader;
use crate::haproxy::acl::AclContext;
use crate::haproxy::bind::BindAddress;
use crate::haproxy::client_address::SrcAddress;
use crate::haproxy::parse::Line;
use crate::haproxy::path_rewrites::full_match_regex;
use crate::haproxy::proxy_section::ProxySection;
use crate::haproxy::sample::parse_log_format;
use crate::header_order::canonical_name;
use crate::middleware_steps::{
    self, HeaderAction as Change, HeaderChange, HeaderTarget, MiddlewareStep,
};
use crate::rule_flattening::{FlowEffect, FlowItem};
use crate::string_template::{RequestVariable, StringTemplate, TemplatePart};

impl Reader<'_> {
    /// Translates a header change.
    pub(super) fn translate_header(
        &mut self,
        line: &Line,
        keyword: &str,
        owner: &str,
        phase: HeaderTarget,
        bind: &BindAddress,
    ) -> Option<Vec<MiddlewareStep>> {
        let span = &line.span;
        let (name, value) = match keyword {
            // `reqadd X-A:\ b` is one word.
            "reqadd" | "rspadd" => line.consume_word(1).split_once(':')?,
            "del-header" => (line.consume_word(2), ""),
            _ => (line.consume_word(2), line.consume_word(3)),
        };
        let mut value = match (keyword, name.strip_suffix(':')) {
            ("reqadd" | "rspadd", _) => StringTemplate::from_text(value.trim()),
            // HAProxy adds a second colon, which becomes part of the value.
            (_, Some(_)) => parse_log_format(&format!(": {value}"), bind),
            _ => parse_log_format(value, bind),
        };
        self.report_copied_header(line, &value);
        for part in value.0.iter_mut().filter(|_| phase != HeaderTarget::Request) {
            // In a response rule, `hdr` reads the response.
            if let TemplatePart::Variable(
                RequestVariable::RequestHeader(name) | RequestVariable::LastRequestHeader(name),
            ) = part
            {
                *part = TemplatePart::Variable(RequestVariable::ResponseHeader(name.clone()));
            }
        }
        let name = canonical_name(name.trim_end_matches(':'));
        if keyword == "del-header"
            && line.consume_option("-m").is_some_and(|method| method != "str")
        {
            let method = line.consume_option("-m").unwrap_or_default();
            let matches_name = |other: &str| matches_header_name(other, method, name);
            return self.remove_matching_headers(line, (phase, owner), matches_name, bind);
        }
        // With trusted proxies, their value would be passed on.
        let is_usual = bind.initial_src_address == SrcAddress::Client;
        let is_default =
            phase == HeaderTarget::Request && is_usual && is_sent_by_default(name, &value, bind);
        if is_default {
            self.report.mark_equivalent(span, &["entryPoints.*.forwardedHeaders"]);
        } else if let Some(unknown) = value.unsupported_part() {
            let reason = format!("the header is removed: Ferrovia has no variable for {unknown}");
            self.report.mark_missing(span, &reason, "");
        } else {
            self.report.mark_equivalent(span, &["http.middlewares.*.headers"]);
        }
        let action = match keyword {
            "del-header" => Change::Remove,
            // Clients must not be able to spoof a header that was meant to be set.
            _ if value.unsupported_part().is_some() => Change::Remove,
            "set-header" if is_default => Change::SetDefault,
            "set-header" => Change::Set,
            _ if is_default => Change::AddDefault,
            _ => Change::Add,
        };
        Some(vec![MiddlewareStep::Header(HeaderChange {
            owner: owner.to_owned(),
            phase,
            action,
            name: name.to_owned(),
            value,
            span: span.clone(),
        })])
    }

    /// Translates a request's `replace-header` or `replace-value`, or else removes the header.
    pub(super) fn translate_request_replacement(
        &mut self,
        line: &Line,
        owner: &str,
        conditions: &AclContext<'_>,
    ) -> FlowEffect {
        let span = &line.span;
        let set = |value| {
            MiddlewareStep::Header(HeaderChange {
                owner: owner.to_owned(),
                phase: HeaderTarget::Request,
                action: Change::Set,
                name: line.consume_word(2).to_owned(),
                value,
                span: span.clone(),
            })
        };
        let parsed = parse_request_replacement(line, conditions.bind);
        let Some((condition, value)) =
            parsed.filter(|_| conditions.facts.first_unsupported.is_none())
        else {
            let reason = "the header is removed: this search and replace is not supported";
            self.report.mark_missing(span, reason, "");
            let step = set(StringTemplate::default());
            return FlowEffect::Steps(vec![step.to_header_removal().unwrap_or(step)]);
        };
        self.report.mark_equivalent(span, &["http.middlewares.*.headers"]);
        let effect = FlowEffect::Steps(vec![set(value)]);
        if !line.peek(2).eq_ignore_ascii_case("host") {
            self.report.mark_approximate(span, "repeated headers of this name become one");
        }
        match condition {
            Condition::Always => effect,
            _ => FlowEffect::Enter(vec![FlowItem::new(condition, effect, span)]),
        }
    }

    /// Reports `%[hdr(name)]`, because a template cannot select among the values of a header.
    pub(super) fn report_copied_header(&mut self, line: &Line, value: &StringTemplate) {
        for part in &value.0 {
            if let TemplatePart::Variable(
                RequestVariable::RequestHeader(name) | RequestVariable::LastRequestHeader(name),
            ) = part
            {
                let reason = format!(
                    "copies the whole first {name} header; HAProxy defaults to the last value"
                );
                self.report.mark_approximate(&line.span, &reason);
            }
        }
    }

    /// Translates `option forwardfor`, which HAProxy applies after the rules of both sections.
    pub(super) fn translate_forwardfor(
        &mut self,
        proxy: &ProxySection<'_>,
    ) -> Option<MiddlewareStep> {
        let line = proxy.find_enabled_option("forwardfor")?;
        let custom =
            line.consume_option("header").filter(|it| !it.eq_ignore_ascii_case("x-forwarded-for"));
        match custom.map(|_| line.consume_option("except")) {
            Some(Some(_)) => self
                .report
                .mark_approximate(&line.span, "the header is also set for the excepted addresses"),
            Some(None) => self
                .report
                .mark_equivalent(&line.span, &["http.middlewares.*.headers.setRequestHeaders"]),
            None => {}
        }
        Some(MiddlewareStep::Header(HeaderChange {
            owner: proxy.name().to_owned(),
            phase: HeaderTarget::Request,
            action: if custom.is_some() { Change::Set } else { Change::AddDefault },
            name: custom.unwrap_or("X-Forwarded-For").to_owned(),
            value: StringTemplate::from_variable(RequestVariable::Client),
            span: line.span.clone(),
        }))
    }

    /// Translates `option forwarded` with the parameters `proto` and `for`, which are its default.
    pub(super) fn translate_forwarded(
        &mut self,
        proxy: &ProxySection<'_>,
        bind: &BindAddress,
    ) -> Option<MiddlewareStep> {
        let line = proxy.find_enabled_option("forwarded")?;
        let proto = if bind.is_tls { "proto=https" } else { "proto=http" };
        let all = [("proto", proto), ("for", "for=%ci")].into_iter();
        let parameters: Vec<&str> = all
            .filter(|it| line.words.len() == 2 || line.consume_flag(it.0))
            .map(|it| it.1)
            .collect();
        self.report.mark_approximate(
            &line.span,
            "IPv6 addresses in Forwarded have no quotes and brackets",
        );
        let (owner, name) = (proxy.name().to_owned(), "Forwarded".to_owned());
        let (value, span) = (parse_log_format(&parameters.join(";"), bind), line.span.clone());
        let action = if parameters.is_empty() { Change::Remove } else { Change::Add };
        Some(MiddlewareStep::Header(HeaderChange {
            owner,
            phase: HeaderTarget::Request,
            action,
            name,
            value,
            span,
        }))
    }

    /// Translates `reqidel ^X-User:.*`, whose regex matches whole lines. The header is removed
    /// regardless of its value.
    pub(super) fn translate_reqdel(
        &mut self,
        line: &Line,
        owner: &str,
        bind: &BindAddress,
    ) -> Option<Vec<MiddlewareStep>> {
        let text = line.consume_word(1).trim_end_matches('$').trim_end_matches(".*");
        let pattern = text.split_once(':').map_or(text, |(name, _)| name);
        let is_name = |it: &&str| it.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'-');
        let name = pattern.strip_prefix('^').filter(is_name).filter(|it| !it.is_empty());
        // Without the colon, `^X-` is a prefix of many names.
        let Some(name) = name.filter(|_| text.contains(':')) else {
            let matches_name = |header: &str| matches_header_name(header, "reg", pattern);
            return self.remove_matching_headers(
                line,
                (HeaderTarget::Request, owner),
                matches_name,
                bind,
            );
        };
        self.report.mark_equivalent(&line.span, &["http.middlewares.*.headers"]);
        Some(vec![MiddlewareStep::Header(HeaderChange {
            owner: owner.to_owned(),
            phase: HeaderTarget::Request,
            action: Change::Remove,
            name: name.to_owned(),
            value: StringTemplate::default(),
            span: line.span.clone(),
        })])
    }

    /// Removes headers by partial name.
    fn remove_matching_headers(
        &mut self,
        line: &Line,
        (phase, owner): (HeaderTarget, &str),
        matches_name: impl Fn(&str) -> bool,
        bind: &BindAddress,
    ) -> Option<Vec<MiddlewareStep>> {
        if phase != HeaderTarget::Request {
            let reason = "headers can only be removed by exact name";
            self.report.mark_missing(&line.span, reason, "");
            return None;
        }
        self.report.mark_approximate(&line.span, middleware_steps::COMMON_HEADERS_REASON);
        let mut steps = vec![MiddlewareStep::keep_common_headers(&matches_name, &line.span)];
        if bind.initial_src_address != SrcAddress::Client {
            steps.extend(MiddlewareStep::reset_forwarded_headers(matches_name, owner, &line.span));
        }
        Some(steps)
    }
}

/// Returns the requests whose header a replacement changes, and the new value.
fn parse_request_replacement(
    line: &Line,
    bind: &BindAddress,
) -> Option<(Condition, StringTemplate)> {
    let [name, regex, replacement] = [2, 3, 4].map(|at| line.consume_word(at));
    let is_host = name.eq_ignore_ascii_case("host");
    go_compat::go_regex::GoRegex::new(regex).ok()?;
    let inner = regex.trim_start_matches('^').trim_end_matches('$');
    let matches_all = ["(.*)", ".*", "(.+)", ".+"].contains(&inner);
    let group = match is_host {
        true => ["(.*):", "(.*?):", "([^:]+):", "([^:]*):"].iter().any(|it| inner.starts_with(it)),
        false => matches_all && !crate::condition::is_forwarded_header(name),
    };
    let replacement = match group {
        true => replacement.replace(r"\1", &format!("%[req.fhdr({name})]")),
        false => replacement.to_owned(),
    };
    let value = parse_log_format(&replacement, bind);
    let condition = if is_host && matches_all {
        Condition::Always
    } else {
        Condition::header_regexp(name, regex)
    };
    let is_whole = is_host || line.peek(1) == "replace-header";
    (is_whole
        && !replacement.contains('\\')
        && value.unsupported_part().is_none()
        && condition.is_translatable())
    .then_some((condition, value))
}

/// Translates a response's `replace-header`. HAProxy replaces the whole value if the regex matches.
pub(super) fn translate_replace_header(
    line: &Line,
    owner: &str,
    bind: &BindAddress,
) -> Option<MiddlewareStep> {
    let regex = full_match_regex(line.consume_word(3));
    go_compat::go_regex::GoRegex::new(&regex).ok()?;
    let StringTemplate(mut parts) = parse_log_format(line.consume_word(4), bind);
    for part in &mut parts {
        if let TemplatePart::Text(text) = part {
            let mut pieces = text.split('\\');
            let mut new = pieces.next().unwrap_or_default().replace('$', "$$");
            for piece in pieces {
                let is_group = piece.starts_with(|c: char| c.is_ascii_digit());
                match is_group {
                    true => {
                        new += &format!("${{{}}}{}", &piece[..1], piece[1..].replace('$', "$$"))
                    }
                    false => new += &piece.replace('$', "$$"),
                }
            }
            *text = new;
        }
    }
    let (header, value) = (line.consume_word(2).to_owned(), StringTemplate(parts));
    let name = format!("{owner}-{}", header.to_lowercase());
    if header.eq_ignore_ascii_case("location") {
        let rules = vec![LocationRewriteRule {
            regex,
            replacement: value.to_header_template()?,
            prefix: String::new(),
        }];
        return Some(MiddlewareStep::new(&name, RewriteLocation { rules }, &line.span));
    }
    let rewrites =
        vec![HeaderRewrite { header, regex, replacement: value.as_constant()?.to_owned() }];
    Some(MiddlewareStep::new(&name, RewriteHeaders { rewrites }, &line.span))
}

/// Returns `true` if a line may change a request header.
pub(super) fn changes_header(line: &Line, header: &str) -> bool {
    let header = header.to_lowercase();
    match (line.peek(0), line.peek(1)) {
        ("http-request", "del-header") => matches_header_name(
            &header,
            line.consume_option("-m").unwrap_or("str"),
            line.consume_word(2),
        ),
        ("http-request", "set-header" | "add-header" | "replace-header" | "replace-value") => {
            matches_header_name(&header, "str", line.consume_word(2))
        }
        _ => false,
    }
}

/// Returns `true` if a `del-header` pattern matches a header.
fn matches_header_name(header: &str, method: &str, pattern: &str) -> bool {
    let name = pattern.to_lowercase();
    match method {
        "str" => header == name,
        "beg" => header.starts_with(&name),
        "end" => header.ends_with(&name),
        "sub" => header.contains(&name),
        // Assume that an unparsable regex matches every header.
        _ => go_compat::go_regex::GoRegex::new(&format!("(?i){pattern}"))
            .map_or(true, |expression| expression.is_match(header)),
    }
}

/// Returns `true` if Ferrovia sends the header by default.
fn is_sent_by_default(name: &str, value: &StringTemplate, bind: &BindAddress) -> bool {
    let scheme = if bind.is_tls { "https" } else { "http" };
    match name.to_lowercase().as_str() {
        "x-real-ip" | "x-forwarded-for" => value.is_variable(&RequestVariable::Client),
        "x-forwarded-host" => value.is_host(),
        "x-forwarded-proto" => {
            value.is_variable(&RequestVariable::Scheme) || value.as_constant() == Some(scheme)
        }
        "x-forwarded-port" => value.as_constant() == Some(&bind.port),
        _ => false,
    }
}
