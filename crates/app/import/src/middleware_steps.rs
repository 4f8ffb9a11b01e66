//! The processing steps of a request before its service, and their conversion to middlewares.

mod header_filters;

use std::rc::Rc;

use config::dynamic::{
    AccessRestriction, FilterRequest, Middleware, Named, RedirectRegex, RedirectScheme,
    ReplacePath, ReplacePathRegex, Respond, StripPrefix,
};

use crate::condition::{Condition, RuleProtocol};
use crate::header_merging::merge;
use crate::model::{ConfigModel, ObjectKind};
use crate::source_files::SourceSpan;
use crate::string_template::{RequestVariable, StringTemplate, TemplatePart};
use crate::typed_config::{MiddlewareOptions, to_strings};
use crate::yaml::YamlValue;

/// One operation on a request or its response.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum MiddlewareStep {
    /// Adjacent header changes are merged into one middleware.
    Header(HeaderChange),
    Other(MiddlewareSpec),
}

/// A fully configured middleware.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct MiddlewareSpec {
    /// The preferred name.
    pub(crate) desired_name: String,
    pub(crate) config: Rc<Middleware>,
    /// `config` as it is written.
    pub(crate) yaml: YamlValue,
    pub(crate) span: SourceSpan,
    /// Whether it is applied as a precaution, because its condition cannot be evaluated.
    is_precaution: bool,
    /// Whether it redirects with the path that the client sent, whatever was rewritten since.
    ignores_rewrites: bool,
    /// The response header that it rewrites, and in which phase.
    response_header: Option<(HeaderTarget, String)>,
}

impl MiddlewareSpec {
    /// Returns `true` if it restricts access.
    pub(crate) fn restricts_access(&self) -> bool {
        self.config.access_restriction() == AccessRestriction::Known
    }

    /// Returns `true` if it affects only upstream traffic, so that local responses do not need it.
    pub(crate) fn is_upstream_only(&self) -> bool {
        if let Some((phase, _)) = &self.response_header {
            return *phase == HeaderTarget::Upstream;
        }
        let it = &self.config;
        it.kinds().any(|kind| kind.changes_path || kind.is_cache)
            || it.compress.is_some()
            || it.errors.is_some()
            || it.filter_request.is_some()
            || it.rewrite_location.is_some()
            || it.replace_text.is_some()
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct HeaderChange {
    /// The source of the change, such as a frontend. Each owner gets its own middleware.
    pub(crate) owner: String,
    pub(crate) phase: HeaderTarget,
    pub(crate) action: HeaderAction,
    pub(crate) name: String,
    pub(crate) value: StringTemplate,
    pub(crate) span: SourceSpan,
}

impl HeaderChange {
    pub(crate) fn is_request(&self) -> bool {
        self.phase == HeaderTarget::Request
    }

    pub(crate) fn has_name(&self, name: &str) -> bool {
        self.name.eq_ignore_ascii_case(name)
    }

    /// Returns `true` if the value depends on the header that `other` changes.
    pub(crate) fn depends_on(&self, other: &Self) -> bool {
        self.value.0.iter().any(|part| {
            let TemplatePart::Variable(variable) = part else { return false };
            let name = match variable {
                RequestVariable::ResponseHeader(name) => {
                    return !other.is_request() && other.has_name(name);
                }
                RequestVariable::RequestHeader(name) | RequestVariable::LastRequestHeader(name) => {
                    name.as_str()
                }
                RequestVariable::Client => "x-real-ip",
                RequestVariable::Cookie(_) => "cookie",
                RequestVariable::Host | RequestVariable::Authority => "host",
                RequestVariable::Scheme => "x-forwarded-proto",
                _ => return false,
            };
            other.is_request() && other.has_name(name)
        })
    }

    /// Returns `true` if it is meant to replace `Host`, but the upstream could get the client's:
    /// the `headers` middleware cannot remove that header, and leaves it unchanged if the new value
    /// is empty.
    fn keeps_client_host(&self) -> bool {
        let is_never_empty = |part: &TemplatePart| {
            matches!(
                part,
                TemplatePart::Text(_)
                    | TemplatePart::Variable(RequestVariable::Host | RequestVariable::Authority)
            )
        };
        let is_replaced = self.action == HeaderAction::Set
            && self.value.unsupported_part().is_none()
            && self.value.0.iter().any(is_never_empty);
        self.phase == HeaderTarget::Request
            && self.name.eq_ignore_ascii_case("host")
            && !is_replaced
    }
}

/// The phase of a header operation, in execution order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum HeaderTarget {
    Request,
    /// The upstream's response: `http-response`, `header_down` and `proxy_hide_header`.
    Upstream,
    /// Caddy's `header` without `defer`, which does not see the upstream's headers.
    Preset,
    /// All responses, including local ones.
    Response,
    /// Responses with a status such as 200 or 301.
    Success,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HeaderAction {
    Set,
    Add,
    Remove,
    /// Sets a forwarded header to the value that Ferrovia sends unless an earlier step changed it.
    SetDefault,
    /// Adds that value.
    AddDefault,
}

impl MiddlewareStep {
    pub(crate) fn new(
        desired_name: &str,
        options: impl MiddlewareOptions,
        span: &SourceSpan,
    ) -> Self {
        let config = options.into_middleware();
        Self::Other(MiddlewareSpec {
            desired_name: desired_name.to_owned(),
            yaml: YamlValue::from_config(&config),
            config: Rc::new(config),
            span: span.clone(),
            is_precaution: false,
            ignores_rewrites: false,
            response_header: None,
        })
    }

    pub(crate) fn as_header_change(&self) -> Option<&HeaderChange> {
        match self {
            Self::Header(change) => Some(change),
            Self::Other(_) => None,
        }
    }

    /// Marks a middleware as an operation on a response header.
    pub(crate) fn with_response_header(mut self, phase: HeaderTarget, name: &str) -> Self {
        if let Self::Other(middleware) = &mut self {
            middleware.response_header = Some((phase, name.to_owned()));
        }
        self
    }

    /// Sets whether a redirect uses the path that the client sent.
    pub(crate) fn ignoring_rewrites(mut self, ignores_rewrites: bool) -> Self {
        if let Self::Other(middleware) = &mut self {
            middleware.ignores_rewrites = ignores_rewrites;
        }
        self
    }

    /// Returns `true` for a redirect whose target may contain the rewritten path.
    pub(crate) fn redirects_with_rewritten_path(&self) -> bool {
        let Self::Other(MiddlewareSpec { config, ignores_rewrites, .. }) = self else {
            return false;
        };
        let captures = config.redirect_regex.as_ref().is_some_and(|it| it.regex.contains('('));
        !*ignores_rewrites && (captures || config.redirect_scheme.is_some())
    }

    /// Returns the phase and name of the response header that this step changes.
    pub(crate) fn response_header(&self) -> Option<(HeaderTarget, &str)> {
        match self {
            Self::Header(it) => (!it.is_request()).then_some((it.phase, it.name.as_str())),
            Self::Other(it) => {
                it.response_header.as_ref().map(|(phase, name)| (*phase, name.as_str()))
            }
        }
    }

    pub(crate) fn changes_path(&self) -> bool {
        let Self::Other(middleware) = self else { return false };
        middleware.config.kinds().any(|kind| kind.changes_path)
    }

    /// Returns `true` if it changes the request's `Host` header.
    pub(crate) fn changes_host(&self) -> bool {
        let Self::Header(change) = self else { return false };
        change.phase == HeaderTarget::Request && change.name.eq_ignore_ascii_case("host")
    }

    /// Returns the paths that this step rewrites.
    pub(crate) fn rewritten_paths(&self) -> Condition {
        let Self::Other(MiddlewareSpec { config, .. }) = self else { return Condition::Always };
        if let Some([prefix]) = config.strip_prefix.as_ref().map(|it| &it.prefixes[..]) {
            return Condition::from_matcher("PathPrefix", prefix);
        }
        let stripped = config.strip_prefix_regex.as_ref().and_then(|it| it.regex.first());
        let regex = stripped.or(config.replace_path_regex.as_ref().map(|it| &it.regex));
        match regex.map(String::as_str) {
            None | Some("^.*$" | "^(.*)" | "^(.*)$" | "^.*") => Condition::Always,
            Some(regex) if regex.starts_with("^(?:.*?(?:") && regex.ends_with("))?.*$") => {
                Condition::Always
            }
            Some(regex) => {
                let start = regex.strip_suffix("(.*)").or(regex.strip_suffix("(.*)$"));
                Condition::from_matcher("PathRegexp", start.unwrap_or(regex))
            }
        }
    }

    /// Returns a step that removes the request header that this step may change. Later conditions
    /// treat that header as unknown. Returns `None` if it changes no request header, or changes
    /// `Host`.
    pub(crate) fn to_header_removal(&self) -> Option<Self> {
        let Self::Header(change) = self else {
            let Self::Other(middleware) = self else { return None };
            let precaution =
                || Self::Other(MiddlewareSpec { is_precaution: true, ..middleware.clone() });
            return middleware.config.filter_request.as_ref().map(|_| precaution());
        };
        let is_default =
            matches!(change.action, HeaderAction::SetDefault | HeaderAction::AddDefault);
        let matches_name = change.is_request() && !is_default && !self.changes_host();
        let (action, value) = (HeaderAction::Remove, StringTemplate::unsupported(&change.name));
        matches_name.then(|| Self::Header(HeaderChange { action, value, ..change.clone() }))
    }

    /// Returns `true` if `steps` already set the request header to the same value.
    pub(crate) fn is_redundant_after(&self, steps: &[Self]) -> bool {
        let Self::Header(change) = self else { return false };
        let value = change.value.as_constant().map(|text| HeaderState::Text(Some(text.to_owned())));
        change.phase == HeaderTarget::Request
            && change.action == HeaderAction::Set
            && value.is_some_and(|value| header_state_after(steps, &change.name) == value)
    }

    /// Responds with a status, without contacting an upstream.
    pub(crate) fn respond(status: u16, span: &SourceSpan) -> Self {
        let desired_name = match status {
            403 => "refused".to_owned(),
            404 => "not-found".to_owned(),
            503 => "unavailable".to_owned(),
            _ => format!("answer-{status}"),
        };
        Self::new(&desired_name, Respond { status, ..Default::default() }, span)
    }

    /// Closes the connection without a response.
    pub(crate) fn close_connection(span: &SourceSpan) -> Self {
        Self::new("closed", Respond { close: true, ..Default::default() }, span)
    }

    /// Redirects any request to HTTPS.
    pub(crate) fn https_redirect(is_permanent: bool, port: &str, span: &SourceSpan) -> Self {
        let (scheme, port) = ("https".to_owned(), port.to_owned());
        Self::new("to-https", RedirectScheme { scheme, port, permanent: is_permanent }, span)
    }

    /// Redirects to a URL. Returns `None` if the URL depends on an unsupported value.
    pub(crate) fn redirect(
        desired_name: &str,
        to: &StringTemplate,
        is_permanent: bool,
        span: &SourceSpan,
    ) -> Option<Self> {
        let (regex, replacement) = to.to_redirect_regex(false)?;
        Some(Self::redirect_regex(desired_name, &regex, &replacement, is_permanent, span))
    }

    /// Redirects with 303, after which a client sends GET. Returns `None` if the URL varies.
    pub(crate) fn see_other(to: &StringTemplate, span: &SourceSpan) -> Option<Self> {
        let headers = Named::from_iter([("Location".to_owned(), to.as_constant()?.to_owned())]);
        Some(Self::new("see-other", Respond { status: 303, headers, ..Default::default() }, span))
    }

    /// Limits the request body size.
    pub(crate) fn body_limit(bytes: i64, span: &SourceSpan) -> Self {
        let desired_name = format!("uploads-{}", crate::byte_size::format_short(bytes));
        Self::new(
            &desired_name,
            FilterRequest { max_body_bytes: bytes, ..Default::default() },
            span,
        )
    }

    /// Rewrites the upstream path.
    pub(crate) fn replace_path(regex: &str, replacement: &str, span: &SourceSpan) -> Self {
        if regex == "^.*$" && !replacement.contains('$') {
            return Self::new("path", ReplacePath { path: replacement.to_owned() }, span);
        }
        let (regex, replacement) = (regex.to_owned(), replacement.to_owned());
        Self::new("path", ReplacePathRegex { regex, replacement }, span)
    }

    /// Strips a path prefix.
    pub(crate) fn strip_prefix(prefix: &str, span: &SourceSpan) -> Self {
        let desired_name = format!("without-{}", prefix.trim_matches('/'));
        Self::new(
            &desired_name,
            StripPrefix { prefixes: to_strings([prefix]), force_slash: None },
            span,
        )
    }

    pub(crate) fn redirect_regex(
        desired_name: &str,
        regex: &str,
        replacement: &str,
        is_permanent: bool,
        span: &SourceSpan,
    ) -> Self {
        let (regex, replacement) = (regex.to_owned(), replacement.to_owned());
        Self::new(desired_name, RedirectRegex { regex, replacement, permanent: is_permanent }, span)
    }
}

/// The statically known state of a request header after some steps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum HeaderState {
    /// As the client sent it.
    Untouched,
    /// A constant value, or `None` if the header is absent.
    Text(Option<String>),
    Nothing,
}

/// Returns the state of a request header after `steps`.
pub(crate) fn header_state_after(steps: &[MiddlewareStep], name: &str) -> HeaderState {
    let mut known = HeaderState::Untouched;
    for step in steps {
        match step {
            MiddlewareStep::Header(change)
                if change.phase == HeaderTarget::Request
                    && change.name.eq_ignore_ascii_case(name) =>
            {
                known = match (change.action, change.value.as_constant()) {
                    (HeaderAction::Remove, Some(_)) => HeaderState::Text(None),
                    (HeaderAction::Set, Some(text)) => HeaderState::Text(Some(text.to_owned())),
                    _ => HeaderState::Nothing,
                };
            }
            MiddlewareStep::Other(middleware) => {
                let is_in = |names: &[String]| names.iter().any(|it| it.eq_ignore_ascii_case(name));
                let Middleware { forward_auth, filter_request, .. } = &*middleware.config;
                if forward_auth.as_ref().is_some_and(|it| is_in(&it.auth_response_headers)) {
                    known = HeaderState::Nothing;
                } else if filter_request
                    .as_ref()
                    .is_some_and(|it| it.drop_headers && !is_in(&it.kept_headers))
                    && !name.eq_ignore_ascii_case("host")
                {
                    known = if middleware.is_precaution {
                        HeaderState::Nothing
                    } else {
                        HeaderState::Text(None)
                    };
                }
            }
            MiddlewareStep::Header(_) => {}
        }
    }
    known
}

/// Converts steps to middlewares and returns their names.
pub(crate) fn add_middlewares(
    model: &mut ConfigModel,
    site: &str,
    steps: &[MiddlewareStep],
) -> Vec<String> {
    let mut names: Vec<String> = Vec::new();
    let mut rest = steps;
    while let Some((first, others)) = rest.split_first() {
        let lost = rest
            .iter()
            .map_while(MiddlewareStep::as_header_change)
            .find(|it| it.keeps_client_host());
        if let Some(HeaderChange { span, .. }) = lost {
            model.unsupported_host_rewrites.push(span.clone());
            names.extend(add_middlewares(model, site, &[MiddlewareStep::respond(403, span)]));
            break;
        }
        let MiddlewareStep::Header(header) = first else {
            let MiddlewareStep::Other(MiddlewareSpec { desired_name, yaml: body, span, .. }) =
                first
            else {
                break;
            };
            let desired_names = [desired_name.clone(), format!("{site}-{desired_name}")];
            names.push(model.add_object(
                ObjectKind::Middleware(RuleProtocol::Http),
                &desired_names,
                body.clone(),
                span,
            ));
            rest = others;
            continue;
        };
        let mut changes: Vec<&HeaderChange> = Vec::new();
        for change in rest.iter().map_while(MiddlewareStep::as_header_change) {
            // Variables in response headers see the request as it reached their middleware.
            let reads_changed_request = !change.is_request()
                && changes.iter().any(|it| it.is_request() && change.depends_on(it));
            if change.owner != header.owner || reads_changed_request {
                break;
            }
            changes.push(change);
        }
        rest = &rest[changes.len()..];
        for options in merge(&changes) {
            let suffix = if options.on_success_only { "-on-success" } else { "" };
            let desired_names = [format!("{}-headers{suffix}", header.owner)];
            let body = YamlValue::from_config(&options.into_middleware());
            let kind = ObjectKind::Middleware(RuleProtocol::Http);
            names.push(model.add_object(kind, &desired_names, body, &header.span));
        }
    }
    names
}

pub(crate) const COMMON_HEADERS_REASON: &str = "removes all headers except common ones";
