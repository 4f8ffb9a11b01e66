//! Translates the directives that are ordinary middlewares, both on routers and in services.

use config::Duration;
use config::dynamic::{
    BasicAuth, Compress, InFlightReq, IpStrategy, RateLimit, ReplaceText, ReplaceTextRule,
    SourceCriterion,
};
use nginx::parse::Directive;

use crate::invalid_utf8::has_invalid_bytes;
use crate::middleware_steps::MiddlewareStep;
use crate::nginx::Reader;
use crate::nginx::directive_inheritance::DirectiveScope;
use crate::nginx::site_context::SiteContext;
use crate::nginx::variables::parse_template;
use crate::typed_config::to_strings;

impl Reader<'_> {
    /// Translates `auth_basic_user_file`. On `None`, the caller must deny the requests.
    pub(super) fn translate_user_file(&mut self, line: &Directive) -> Option<BasicAuth> {
        let path = self.resolve_path(line.word(1));
        let users = self.files.borrow().read_untracked(&path);
        if users.is_none() && self.is_simple {
            self.report_missing_users(line);
            return None;
        }
        self.report.mark_equivalent(&line.span, &["http.middlewares.*.basicAuth.usersFile"]);
        let users = users.unwrap_or_default();
        if users.lines().any(|user| !user.starts_with('#') && has_invalid_bytes(user)) {
            self.report.mark_invalid_bytes(&line.span);
        }
        let unusable = users_with_unknown_hashes(&users);
        if !unusable.is_empty() {
            let reason = format!("{unusable} cannot log in: the hash format is not supported");
            let hint = "generate entries for the file with: ferrovia hash-password NAME";
            self.report.mark_broken(&line.span, &reason, hint);
        }
        Some(BasicAuth { users_file: path.into(), ..BasicAuth::default() })
    }

    pub(super) fn report_missing_users(&mut self, line: &Directive) {
        let reason = format!(
            "returns 403 where a password is needed: {} was not found",
            self.resolve_path(line.word(1))
        );
        self.report.mark_fail_closed(&line.span, &reason, "copy that file too, and import again");
    }

    /// Translates `limit_req` or `limit_conn`. Returns `None` if the rate is unknown.
    pub(super) fn translate_limit(
        &mut self,
        (line, settings): (&Directive, &DirectiveScope<'_>),
        scope: &DirectiveScope<'_>,
        context: &SiteContext,
    ) -> Option<MiddlewareStep> {
        let report_only = settings.is_on(&format!("{}_dry_run", line.name()));
        let zone =
            self.limit_zones.get(line.named_argument("zone").unwrap_or(line.word(1))).cloned();
        let is_trusted = context
            .proxies_hiding_client_ip(scope)
            .iter()
            .all(|it| context.trusted_proxies.contains(it));
        let client = scope.ip_strategy().filter(|_| is_trusted && !context.resolves_client_ip);
        let by_ip = |it| SourceCriterion { ip_strategy: Some(it), ..SourceCriterion::default() };
        let source =
            zone.as_ref().and_then(|zone| self.translate_limit_key(zone)).or(client.map(by_ip));
        if line.name() == "limit_conn" {
            self.report.mark_equivalent(&line.span, &["http.middlewares.*.inFlightReq"]);
            // The default counts by hostname, and an empty strategy is invalid.
            let peer = IpStrategy { ipv6_subnet: Some(128), ..IpStrategy::default() };
            let options = InFlightReq {
                amount: line.word(2).parse().unwrap_or(1),
                source_criterion: source.or_else(|| Some(by_ip(peer))),
                report_only,
                ..InFlightReq::default()
            };
            return Some(MiddlewareStep::new("not-too-many", options, &line.span));
        }
        let Some(rate) = zone.as_ref().and_then(|zone| zone.named_argument("rate")) else {
            let hint = "import the file that has the limit_req_zone";
            self.report.mark_missing(&line.span, "requests are not rate limited", hint);
            return None;
        };
        let (number, unit) = rate.split_once("r/").unwrap_or((rate, "s"));
        let burst = line.named_argument("burst").and_then(|it| it.parse::<i64>().ok()).unwrap_or(0);
        self.report.mark_equivalent(&line.span, &["http.middlewares.*.rateLimit"]);
        if burst > 0 && !line.has_argument("nodelay") {
            let reason = "requests above the rate are handled immediately instead of delayed";
            self.report.mark_approximate(&line.span, reason);
        }
        let options = RateLimit {
            average: number.parse().unwrap_or(1),
            period: Duration::from_secs(if unit == "m" { 60 } else { 1 }),
            burst: burst.saturating_add(1),
            source_criterion: source,
            report_only,
            ..RateLimit::default()
        };
        Some(MiddlewareStep::new("not-too-often", options, &line.span))
    }

    /// Translates the key of a zone. Returns `None` to count by client IP.
    fn translate_limit_key(&mut self, zone: &Directive) -> Option<SourceCriterion> {
        self.report.mark_equivalent(&zone.span, &["http.middlewares"]);
        let mut source = SourceCriterion::default();
        match (zone.word(1), zone.word(1).strip_prefix("$http_")) {
            ("$binary_remote_addr" | "$remote_addr", _) => return None,
            ("$server_name" | "$host" | "$http_host", _) => source.request_host = true,
            (_, Some(name)) if !name.contains('$') => {
                source.request_header_name = name.replace('_', "-");
            }
            _ => {
                self.report.mark_approximate(&zone.span, "requests are counted per client address");
                return None;
            }
        }
        Some(source)
    }

    /// Translates `gzip on`.
    pub(super) fn translate_compression(
        &mut self,
        line: &Directive,
        scope: &DirectiveScope<'_>,
    ) -> MiddlewareStep {
        for line in scope.get_all(&["gzip_types"]).into_iter().chain([line]) {
            self.report.mark_equivalent(&line.span, &["http.middlewares.*.compress"]);
        }
        let types = content_types(scope, "gzip_types");
        let minimum = scope.first_argument("gzip_min_length").and_then(crate::byte_size::parse);
        let options = Compress {
            encodings: Some(to_strings(["gzip"])),
            min_response_body_bytes: minimum.unwrap_or(20).max(1),
            included_content_types: if types.contains(&"*") {
                Vec::new()
            } else {
                to_strings(types)
            },
            ..Compress::default()
        };
        MiddlewareStep::new("compressed", options, &line.span)
    }

    /// Translates `sub_filter`. Returns `None` if it has an unsupported variable.
    pub(super) fn translate_sub_filter(
        &mut self,
        line: &Directive,
        scope: &DirectiveScope<'_>,
        context: &SiteContext,
    ) -> Option<MiddlewareStep> {
        let text = line.word(1).to_owned();
        let replacement =
            parse_template(line.word(2), context).and_then(|it| it.to_header_template());
        let Some(replacement) = replacement.filter(|_| !text.contains('$')) else {
            let reason = "this text is not replaced: it depends on an unsupported variable";
            self.report.mark_missing(&line.span, reason, "");
            return None;
        };
        self.report.mark_equivalent(&line.span, &["http.middlewares.*.replaceText"]);
        let options = ReplaceText {
            rules: vec![ReplaceTextRule { text, replacement }],
            once: scope.first_argument("sub_filter_once") != Some("off"),
            ignore_case: true,
            content_types: to_strings(content_types(scope, "sub_filter_types")),
        };
        Some(MiddlewareStep::new(&format!("{}-text", self.site), options, &line.span))
    }
}

/// Returns the types that a filter applies to. nginx always includes HTML.
fn content_types<'a>(scope: &DirectiveScope<'a>, directive: &str) -> Vec<&'a str> {
    let listed = scope.get_all(&[directive]).into_iter().flat_map(Directive::arguments);
    ["text/html"].into_iter().chain(listed.filter(|it| *it != "text/html")).collect()
}

/// Lists the users in a file whose hash format `basicAuth` does not support.
fn users_with_unknown_hashes(users: &str) -> String {
    let is_known = |hash: &str| HASH_PREFIXES.iter().any(|start| hash.starts_with(start));
    let users = users.lines().filter(|line| !line.starts_with('#'));
    let users = users.filter_map(|line| line.split_once(':'));
    let names: Vec<&str> = users.filter(|it| !is_known(it.1)).map(|it| it.0).collect();
    match &names[..] {
        [names @ .., more] if names.len() > LISTED_USERS_MAX => {
            format!("{more} and {} more users", names.len())
        }
        names => names.join(", "),
    }
}

/// Prefixes of the hash formats that `basicAuth` supports.
const HASH_PREFIXES: [&str; 4] = ["$2", "$1$", "$apr1$", "{SHA}"];
const LISTED_USERS_MAX: usize = 5;
