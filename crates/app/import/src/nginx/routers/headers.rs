//! Translates constant headers and the usual forwarded ones.

use std::cmp::Reverse;
use std::collections::HashSet;

use nginx::parse::Directive;
use util::CompactSort;

use crate::directive_support::is_listed;
use crate::header_order::canonical_name;
use crate::middleware_steps::{HeaderAction, HeaderChange, HeaderTarget, MiddlewareStep};
use crate::nginx::directive_inheritance::DirectiveScope;
use crate::nginx::simple::strips_authorization;
use crate::nginx::site_context::SiteContext;
use crate::nginx::variables::parse_template;
use crate::source_files::SourceSpan;
use crate::string_template::StringTemplate;

/// Translates `proxy_hide_header` and `add_header`. Returns `None` if they are outside the subset.
pub(super) fn translate_response_headers(
    scope: &DirectiveScope<'_>,
    context: &SiteContext,
    site: &str,
) -> Option<Vec<MiddlewareStep>> {
    let mut steps = Vec::new();
    for line in scope.get_all(&["proxy_hide_header"]) {
        let change = (HeaderTarget::Upstream, HeaderAction::Remove, line.word(1));
        steps.push(header_step(site, change, StringTemplate::default(), &line.span));
    }
    let has_http3 =
        || scope.server_block().iter().any(|it| it.name() == "listen" && it.has_argument("quic"));
    for (name, line) in unique_header_lines(scope, "add_header")? {
        // nginx omits empty headers, and Ferrovia advertises HTTP/3 itself.
        if line.word(2).is_empty() || name == "alt-svc" && has_http3() {
            continue;
        }
        let side =
            if line.words.len() == 4 { HeaderTarget::Response } else { HeaderTarget::Success };
        // Ferrovia's own responses already have this header.
        let action =
            if name == "x-content-type-options" { HeaderAction::Set } else { HeaderAction::Add };
        let value = header_value(&name, line, context)?;
        steps.push(header_step(site, (side, action, line.word(1)), value, &line.span));
    }
    steps.compact_sort_by_key(|step| Reverse(step.as_header_change().map(|it| it.phase)));
    Some(steps)
}

/// Translates `proxy_set_header`, except `Host`. Returns `None` if it is outside the subset.
pub(super) fn translate_request_headers(
    scope: &DirectiveScope<'_>,
    context: &SiteContext,
    site: &str,
    is_simple: bool,
) -> Option<Vec<MiddlewareStep>> {
    let mut steps = Vec::new();
    for (name, line) in unique_header_lines(scope, "proxy_set_header")? {
        let is_boilerplate =
            |list| is_simple && line.word(2).starts_with('$') && is_listed(list, &name);
        let is_dispensable = is_simple
            && line.word(2).is_empty()
            && (name == "accept-encoding"
                || name == "authorization" && strips_authorization(scope));
        if name == "host"
            || is_sent_by_default(&name, line.word(2), context)
            || is_boilerplate(FORWARDED_HEADERS)
            || is_dispensable
        {
            continue;
        }
        // nginx always set these, so clients must not be able to spoof them now.
        let value = match is_boilerplate("x-forwarded-scheme x-forwarded-ssl x-scheme") {
            true => StringTemplate::default(),
            false => header_value(&name, line, context)?,
        };
        let (owner, action) = match value.0.is_empty() {
            true => (if is_simple { "unforged" } else { site }, HeaderAction::Remove),
            false => (site, HeaderAction::Set),
        };
        steps.push(header_step(
            owner,
            (HeaderTarget::Request, action, canonical_name(line.word(1))),
            value,
            &line.span,
        ));
    }
    // nginx evaluates all values on the client's request.
    steps.compact_sort_by_key(|step| {
        step.as_header_change().is_some_and(|it| it.value.as_constant().is_some())
    });
    let changes: Vec<_> = steps.iter().filter_map(MiddlewareStep::as_header_change).collect();
    if (0..changes.len()).any(|at| changes[..at].iter().any(|it| changes[at].depends_on(it))) {
        return None;
    }
    Some(steps)
}

pub(super) fn header_step(
    owner: &str,
    (phase, action, name): (HeaderTarget, HeaderAction, &str),
    value: StringTemplate,
    span: &SourceSpan,
) -> MiddlewareStep {
    let (owner, name, span) = (owner.to_owned(), name.to_owned(), span.clone());
    MiddlewareStep::Header(HeaderChange { owner, phase, action, name, value, span })
}

/// Returns the lines in effect with their lowercase header names, or `None` if a name repeats.
fn unique_header_lines<'a>(
    scope: &DirectiveScope<'a>,
    directive: &str,
) -> Option<Vec<(String, &'a Directive)>> {
    let mut names = HashSet::new();
    let lines = scope.get_all(&[directive]).into_iter().map(|it| (it.word(1).to_lowercase(), it));
    lines.map(|(name, line)| names.insert(name.clone()).then_some((name, line))).collect()
}

fn header_value(name: &str, line: &Directive, context: &SiteContext) -> Option<StringTemplate> {
    // The `headers` middleware would take braces for a placeholder.
    let is_plain = !line.word(2).contains(|c: char| c == '{' || c.is_control());
    let is_token = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    parse_template(line.word(2), context)
        .filter(|_| is_plain && is_token && !is_listed(MANAGED_HEADERS, name))
}

/// Returns `true` if Ferrovia sends this header without being told.
fn is_sent_by_default(name: &str, value: &str, context: &SiteContext) -> bool {
    match (name, value) {
        ("connection", _)
        | ("upgrade", "$http_upgrade")
        | ("x-real-ip", "$remote_addr")
        | ("x-forwarded-for", "$proxy_add_x_forwarded_for")
        | ("x-forwarded-proto", "$scheme")
        | ("x-forwarded-host", "$host" | "$http_host")
        | ("x-forwarded-port", "$server_port") => true,
        ("x-forwarded-for", "$remote_addr") => context.trusted_proxies.is_empty(),
        ("x-forwarded-proto", "https") => context.is_tls,
        _ => false,
    }
}

/// The headers that `--simple` leaves to Ferrovia, whichever variable they have.
const FORWARDED_HEADERS: &str =
    "upgrade x-forwarded-for x-forwarded-host x-forwarded-port x-forwarded-proto x-real-ip";

/// Headers that nginx or Ferrovia treats specially.
const MANAGED_HEADERS: &str = "
    connection content-length content-type etag keep-alive last-modified te transfer-encoding upgrade";
