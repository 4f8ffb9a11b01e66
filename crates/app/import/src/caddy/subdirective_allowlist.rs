//! Allowlist of the arguments and subdirectives of Caddy's directives. Anything not listed is
//! rejected.

use crate::caddy::parse::Directive;
use crate::directive_support::{SupportLevel, VARIADIC, is_listed};
use crate::source_files::SourceSpan;
use crate::source_word::rejection_cause;

/// Returns the rejected line of a directive without its matcher, and the cause.
pub(super) fn find_rejected_line(line: &Directive) -> Option<(&SourceSpan, String)> {
    let (name, arguments) = (line.name(), &line.peek_arguments());
    let lines =
        if is_listed("handle handle_path route", name) { vec![line] } else { line.subtree() };
    if let Some(found) =
        lines.into_iter().find_map(|it| Some((&it.span, rejection_cause(&it.words)?)))
    {
        return Some(found);
    }
    let own = |support: SupportLevel| support.rejection_cause().map(|cause| (&line.span, cause));
    let Some((_, max, inner)) = SUPPORTED_DIRECTIVES.iter().find(|it| is_listed(it.0, name)) else {
        return own(match name {
            // File servers read this variable.
            "vars" if arguments.contains(&"root") || line.find_line("root").is_some() => {
                SupportLevel::unsupported_argument(name, "root")
            }
            _ if is_listed(HARMLESS_DIRECTIVES, name) || is_listed(OMITTED_DIRECTIVES, name) => {
                SupportLevel::Omitted
            }
            _ => SupportLevel::unknown_directive(name),
        });
    };
    let unread = arguments.iter().find(|it| !is_supported_argument(name, it));
    let support = unread.map_or_else(
        || SupportLevel::check_arity(name, arguments, 0, *max),
        |it| SupportLevel::unsupported_argument(name, it),
    );
    own(support).or_else(|| {
        let mut lines = line.lines().iter().filter(|it| !it.name().starts_with('@'));
        let is_known = |it: &Directive| {
            is_listed(inner.unwrap_or_default(), it.name()) && has_supported_arguments(it)
        };
        let unknown = lines.find(|it| inner.is_some() && !is_known(it))?;
        let words: Vec<&str> = unknown.words.iter().map(|word| word.text.as_str()).collect();
        Some((
            &unknown.span,
            SupportLevel::unsupported_argument(name, &words.join(" ")).rejection_cause()?,
        ))
    })
}

/// Returns `true` if a directive only concerns logs and traces.
pub(super) fn is_harmless(name: &str) -> bool {
    is_listed(HARMLESS_DIRECTIVES, name)
}

/// Returns `true` if this line of the `servers` global option can be ignored safely.
pub(super) fn is_harmless_server_option(line: &Directive) -> bool {
    let is_plain = |wrapper: &Directive| match wrapper.name() {
        "proxy_protocol" => wrapper.lines().iter().all(|it| is_listed("timeout allow", it.name())),
        name => is_listed("tls http_redirect", name),
    };
    match line.name() {
        "listener_wrappers" => line.lines().iter().all(is_plain),
        name => is_listed(HARMLESS_SERVER_OPTIONS, name),
    }
}

/// Returns `false` for an argument that the reader would take literally or ignore.
fn is_supported_argument(name: &str, argument: &str) -> bool {
    match name {
        "file_server" => argument == "browse",
        "uri" => argument != "query" && !has_placeholder(argument),
        "try_files" => {
            let path = argument.split('?').next().unwrap_or_default();
            let path = ["{path}", "{uri}", "{http.request.uri.path}"]
                .iter()
                .find(|it| path.contains(**it))
                .map_or(path.to_owned(), |it| path.replacen(*it, "", 1));
            !path.contains(['{', '*', '['])
        }
        _ => true,
    }
}

/// Like `is_supported_argument`, for the arguments of a subdirective.
fn has_supported_arguments(line: &Directive) -> bool {
    match line.name() {
        "max_size" => crate::byte_size::parse(line.consume_word(1)).is_some(),
        "transport" => line.consume_arguments() == ["http"],
        "index" | "uri" => !line.peek_arguments().iter().any(|it| has_placeholder(it)),
        "policy" => is_listed("first_exist first_exist_fallback", line.consume_word(1)),
        _ => true,
    }
}

/// Returns `true` if the string contains a placeholder. `{2}` in a regex is not one.
pub(super) fn has_placeholder(text: &str) -> bool {
    text.split('{').skip(1).any(|rest| rest.starts_with(|c: char| c.is_ascii_alphabetic()))
}

/// Directive names, the maximum number of arguments, and the subdirectives. `None` means that the
/// reader consumes every line of the block.
const SUPPORTED_DIRECTIVES: &[(&str, usize, Option<&str>)] = &[
    ("handle handle_path route", 0, None),
    ("header request_header", 3, None),
    ("basic_auth basicauth", 2, None),
    ("encode bind", VARIADIC, None),
    ("abort", 0, Some("")),
    ("root rewrite method", 1, Some("")),
    ("redir", 2, Some("")),
    ("uri", 4, Some("")),
    ("try_files", VARIADIC, Some("policy")),
    ("request_body", 0, Some("max_size read_timeout write_timeout")),
    ("respond", 2, Some("body close")),
    ("error", 2, Some("message")),
    (
        "file_server",
        1,
        Some(
            "root index browse precompressed hide pass_thru disable_canonical_uris etag_file_extensions",
        ),
    ),
    ("forward_auth", VARIADIC, Some(FORWARD_AUTH_SUBDIRECTIVES)),
    ("reverse_proxy", VARIADIC, Some(REVERSE_PROXY_SUBDIRECTIVES)),
    ("php_fastcgi", VARIADIC, Some(PHP_FASTCGI_SUBDIRECTIVES)),
    ("tls", 2, Some(TLS_SUBDIRECTIVES)),
];

const HARMLESS_DIRECTIVES: &str = "log log_skip skip_log log_append log_name tracing push";

/// Directives of Caddy and common plugins that are reported as missing but deny no requests.
const OMITTED_DIRECTIVES: &str = "map vars handle_errors cache cors rate_limit replace request_id";

const FORWARD_AUTH_SUBDIRECTIVES: &str = "
    uri copy_headers header_up header_down transport trusted_proxies to lb_policy lb_retries lb_try_duration
    lb_try_interval health_uri health_interval health_timeout fail_duration max_fails flush_interval";

const REVERSE_PROXY_SUBDIRECTIVES: &str = "
    to dynamic header_up header_down transport trusted_proxies handle_response replace_status method rewrite
    lb_policy lb_retries lb_retry_match lb_try_duration lb_try_interval health_uri health_path health_upstream
    health_port health_method health_interval health_timeout health_passes health_fails health_status health_body
    health_request_body health_headers health_follow_redirects fail_duration max_fails unhealthy_status
    unhealthy_latency unhealthy_request_count flush_interval request_buffers response_buffers buffer_requests
    buffer_responses max_buffer_size stream_timeout stream_close_delay stream_buffer_size verbose_logs";

const PHP_FASTCGI_SUBDIRECTIVES: &str = "
    to root env index try_files split resolve_root_symlink capture_stderr dial_timeout read_timeout write_timeout
    trusted_proxies header_down lb_policy lb_retries lb_try_duration lb_try_interval health_uri health_interval
    health_timeout fail_duration max_fails flush_interval request_buffers response_buffers";

const TLS_SUBDIRECTIVES: &str = "
    protocols ciphers curves alpn client_auth load ca ca_root key_type dns resolvers propagation_timeout
    propagation_delay dns_ttl dns_challenge_override_domain eab on_demand reuse_private_keys issuer
    get_certificate insecure_secrets_log force_automate renewal_window_ratio";

const HARMLESS_SERVER_OPTIONS: &str = "
    name timeouts keepalive_interval keepalive_idle keepalive_count max_header_size enable_full_duplex
    log_credentials protocol protocols metrics trace 0rtt trusted_proxies_unix";
