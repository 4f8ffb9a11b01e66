//! Allowlist of HAProxy's keywords, actions and options. Anything not listed is rejected.

use crate::directive_support::{SupportLevel, VARIADIC, is_listed};
use crate::haproxy::access_heuristics::may_deny;
use crate::haproxy::parse::Line;
use crate::source_word::{AccessImpact, rejection_cause};

/// Classifies a line of `defaults`, `frontend`, `backend` or `listen`. Actions and `bind` options
/// have their own functions, as they deny less than the whole section.
pub(super) fn support_level(line: &Line) -> SupportLevel {
    let name = line.peek(0);
    if let Some(cause) = rejection_cause(&line.words).filter(|_| rule_action(line).1 == 1) {
        return SupportLevel::Rejected(cause);
    }
    if let Some((_, min, max)) = KEYWORDS.iter().find(|it| is_listed(it.0, name)) {
        return match (SupportLevel::check_arity(name, &arguments(line, 1), *min, *max), name) {
            (SupportLevel::Read, "server") => {
                check_options(name, &line.peek_rest(3), SERVER_OPTIONS)
            }
            (SupportLevel::Read, "server-template") => {
                check_options(name, &line.peek_rest(4), SERVER_OPTIONS)
            }
            (SupportLevel::Read, "default-server") => {
                check_options(name, &line.peek_rest(1), SERVER_OPTIONS)
            }
            (SupportLevel::Read, "mode") if !is_listed("http tcp", line.peek(1)) => {
                SupportLevel::unsupported_argument(name, line.peek(1))
            }
            (support, _) => support,
        };
    }
    match (name, line.peek(1)) {
        ("no", _) => SupportLevel::Harmless,
        ("option", "http-restrict-req-hdr-names") if line.peek(2) == "preserve" => {
            SupportLevel::Harmless
        }
        ("option", option) if is_listed(HARMLESS_OPTIONS, option) => SupportLevel::Harmless,
        ("option", option) if is_listed(OMITTED_OPTIONS, option) => SupportLevel::Omitted,
        ("filter", "compression" | "comp-req" | "comp-res" | "trace") => SupportLevel::Harmless,
        // An agent only sets variables, and rules on those deny their requests.
        ("filter", "cache" | "spoe" | "bwlim-in" | "bwlim-out" | "opentracing") => {
            SupportLevel::Omitted
        }
        ("tcp-response", "inspect-delay") => SupportLevel::Harmless,
        ("tcp-response", "content")
            if line.peek(2) == "accept" || is_harmless_action(line.peek(2)) =>
        {
            SupportLevel::Harmless
        }
        ("option" | "filter" | "tcp-response", _) => {
            SupportLevel::Rejected(format!("{:?} is not supported", line.peek_rest(0).join(" ")))
        }
        _ if is_listed(HARMLESS_KEYWORDS, name) => SupportLevel::Harmless,
        _ if is_listed(OMITTED_KEYWORDS, name) => SupportLevel::Omitted,
        _ => SupportLevel::unknown_directive(name),
    }
}

/// Returns the action of a rule, and the index of its first argument.
pub(super) fn rule_action(line: &Line) -> (&str, usize) {
    match line.peek(0) {
        "tcp-request" if is_listed("connection content session", line.peek(1)) => {
            (line.consume_word(2), 3)
        }
        "http-request" | "http-response" | "http-after-response" | "tcp-request" => {
            (line.consume_word(1), 2)
        }
        keyword => (keyword, 1),
    }
}

/// Returns why the requests of a rule are denied, or `None` if its action is translated or cannot
/// affect access.
pub(super) fn action_rejection_cause(line: &Line) -> Option<String> {
    let (action, at) = rule_action(line);
    let name = action.split('(').next().unwrap_or_default();
    let table = match line.peek(0) {
        "http-request" => REQUEST_ACTIONS,
        "tcp-request" => CONNECTION_ACTIONS,
        "http-response" | "http-after-response" => RESPONSE_ACTIONS,
        _ => return None,
    };
    let support = match table.iter().find(|it| is_listed(it.0, name)) {
        Some((_, min, max)) => SupportLevel::check_arity(name, &arguments(line, at), *min, *max),
        None if is_harmless_action(name) || is_listed(OMITTED_ACTIONS, name) => {
            SupportLevel::Omitted
        }
        None if name.starts_with("lua.") && !may_deny(name) => SupportLevel::Omitted,
        None if is_listed("return redirect", name) && is_error_page_rule(line) => {
            SupportLevel::Omitted
        }
        None => SupportLevel::unknown_directive(name),
    };
    support.rejection_cause().or_else(|| rejection_cause(&line.words))
}

/// Returns what the words of a line that its reader left over can do.
pub(super) fn access_impact(line: &Line) -> AccessImpact {
    let name = rule_action(line).0;
    if is_listed(HARMLESS_KEYWORDS, name) || is_listed(NO_ACCESS_IMPACT, name) {
        AccessImpact::None
    } else {
        AccessImpact::Possible
    }
}

/// Returns `true` if this option of a `server` line has a value.
pub(super) fn takes_value(option: &str) -> bool {
    is_listed(SERVER_OPTIONS.1, option)
}

/// Returns `true` if an action changes nothing that clients or upstreams notice.
pub(super) fn is_harmless_action(action: &str) -> bool {
    let name = action.split('(').next().unwrap_or_default();
    name.starts_with("track-sc") || is_listed(HARMLESS_ACTIONS, name)
}

/// Returns a `bind` line without its labels, whose values could be taken for options, and why it is
/// rejected.
pub(super) fn audit_bind(line: &Line) -> (Line, Option<String>) {
    let mut audited =
        Line { words: line.words.iter().take(2).cloned().collect(), span: line.span.clone() };
    let mut words = line.words.iter().skip(2);
    while let Some(word) = words.next() {
        let value = is_listed(BIND_OPTIONS.1, &word.text).then(|| words.next()).flatten();
        if is_listed(BIND_TUNING, &word.text) {
            [word].into_iter().chain(value).for_each(|it| _ = it.consume());
        }
        if !is_listed("name id guid-prefix label user group", &word.text) {
            audited.words.extend([word].into_iter().chain(value).cloned());
        }
    }
    let texts = audited.peek_rest(2);
    // The readers use the first occurrence, but HAProxy uses the last.
    let is_repeated = |name: &&str| texts.iter().filter(|it| *it == name).count() > 1;
    let repeated = ["verify", "ca-file", "ssl-min-ver"].into_iter().find(is_repeated);
    let cause = check_options("bind", &texts, BIND_OPTIONS)
        .rejection_cause()
        .or(repeated.map(|it| format!("{it:?} is repeated")));
    (audited, cause)
}

/// Returns `true` if a line of `global` only concerns the process, its logs or tuning.
pub(super) fn is_harmless_global(name: &str) -> bool {
    name.starts_with("tune.") || is_listed(HARMLESS_GLOBALS, name)
}

/// Returns the words from index `from` up to the condition.
fn arguments(line: &Line, from: usize) -> Vec<&str> {
    let words = line.words.iter().skip(from);
    let before = words.take_while(|it| it.is_quoted || !is_listed("if unless", &it.text));
    before.map(|word| word.text.as_str()).collect()
}

/// Checks options against the lists of flags and of options with a value.
fn check_options(name: &str, words: &[&str], (flags, valued): (&str, &str)) -> SupportLevel {
    let mut words = words.iter();
    while let Some(word) = words.next() {
        let is_flag = is_listed(flags, word)
            || word.strip_prefix("no-").is_some_and(|it| is_listed(flags, it));
        if !is_flag && (!is_listed(valued, word) || words.next().is_none()) {
            return SupportLevel::unsupported_argument(name, word);
        }
    }
    SupportLevel::Read
}

/// Returns `true` for `if { status 404 503 }`: such a rule replaces an error page.
fn is_error_page_rule(line: &Line) -> bool {
    let condition = line.peek_rest(2 + arguments(line, 2).len());
    matches!(&condition[..], ["if", "{", "status", codes @ .., "}"] if codes.iter().all(|it| it.starts_with(['4', '5']) || is_listed("eq ge gt", it)))
}

/// Names, with the minimum and maximum number of arguments that their readers consume.
type Table = &'static [(&'static str, usize, usize)];

const KEYWORDS: Table = &[
    ("block", 0, 0),
    ("mode default_backend use_backend use-server monitor-uri reqadd rspadd", 1, 1),
    (
        "reqdeny reqideny reqtarpit reqitarpit reqallow reqiallow reqpass reqipass reqdel reqidel",
        1,
        1,
    ),
    ("reqrep reqirep errorfile", 2, 2),
    ("default-server", 0, VARIADIC),
    ("bind redirect stats http-request http-response http-after-response tcp-request", 1, VARIADIC),
    ("acl server server-template", 2, VARIADIC),
];

const REQUEST_ACTIONS: Table = &[
    ("allow reject", 0, 0),
    ("auth silent-drop", 0, 2),
    ("deny tarpit return", 0, VARIADIC),
    ("set-method set-path set-pathq set-uri set-src set-var set-var-fmt", 1, 1),
    ("normalize-uri", 1, 2),
    ("del-header", 1, 3),
    ("redirect use-service", 1, VARIADIC),
    ("set-header add-header replace-path replace-pathq replace-uri", 2, 2),
    ("replace-header replace-value", 3, 3),
];

const CONNECTION_ACTIONS: Table = &[
    ("accept reject", 0, 0),
    ("silent-drop", 0, 2),
    ("expect-proxy set-src set-var set-var-fmt", 1, 1),
];

const RESPONSE_ACTIONS: Table = &[
    ("allow", 0, 0),
    ("deny", 0, VARIADIC),
    ("set-var set-var-fmt", 1, 1),
    ("del-header set-status", 1, 3),
    ("set-header add-header", 2, 2),
    ("replace-header replace-value", 3, 3),
];

/// Actions that respond themselves, and keywords whose options are all on an allowlist.
const NO_ACCESS_IMPACT: &str = "
    deny tarpit silent-drop return redirect normalize-uri option stick bind server server-template
    default-server http-error";

/// Options of `bind` that clients do not notice, or that are Ferrovia's default.
const BIND_TUNING: &str = "
    name id guid-prefix label user group uid gid mode backlog maxconn mss nice process thread shards
    nbconn tcp-ut idle-ping defer-accept tfo allow-0rtt prefer-client-ciphers no-tls-tickets
    tls-ticket-keys no-ca-names no-sslv3 no-tlsv10 no-tlsv11 alpn npn v4v6";

const HARMLESS_ACTIONS: &str = "
    capture do-log set-log-level set-nice set-priority-class set-priority-offset set-tos set-mark set-fc-mark
    set-fc-tos set-bc-mark set-bc-tos set-timeout unset-var wait-for-body wait-for-handshake
    inspect-delay sc-inc-gpc0 sc-inc-gpc1 sc-inc-gpc sc-add-gpc sc-set-gpt0 sc-set-gpt disable-l7-retry
    set-bandwidth-limit strict-mode";

const OMITTED_ACTIONS: &str = "cache-use cache-store early-hint send-spoe-group set-src-port do-resolve pause ot-group set-retries";

/// Keywords that cannot affect access. `selection_audit.rs` covers those that select servers.
const HARMLESS_KEYWORDS: &str = "
    log log-format log-format-sd log-tag log-steps error-log-format retries retry-on maxconn backlog fullconn
    description hash-type hash-balance-factor hash-preserve-affinity timeout unique-id-format
    bind-process http-reuse id guid enabled disabled balance cookie http-check tcp-check stick-table
    compression declare capture load-server-state-from-file server-state-file-name max-keep-alive-queue
    max-session-srv-conns dynamic-cookie-key grace clitcpka-cnt clitcpka-idle clitcpka-intvl srvtcpka-cnt
    srvtcpka-idle srvtcpka-intvl redispatch";

const OMITTED_KEYWORDS: &str = "
    errorloc errorloc302 errorloc303 errorfiles http-error email-alert external-check source monitor rate-limit
    force-persist ignore-persist persist appsession rsprep rspirep rspdel rspidel
    stick unique-id-header";

const HARMLESS_OPTIONS: &str = "
    abortonclose allbackups clitcpka srvtcpka tcpka contstats dontlog-normal dontlognull httplog httpslog tcplog
    logasap log-health-checks log-separate-errors socket-stats forwardfor redispatch persist prefer-last-server
    httpclose forceclose http-server-close http-keep-alive http-pretend-keepalive http-tunnel http-use-htx
    http-buffer-request http-ignore-probes http-no-delay http-use-proxy-header disable-h2-upgrade
    h1-case-adjust-bogus-client h1-case-adjust-bogus-server idle-close-on-response independent-streams nolinger
    splice-auto splice-request splice-response tcp-smart-accept tcp-smart-connect httpchk tcp-check ssl-hello-chk
    mysql-check pgsql-check redis-check smtpchk ldap-check";

const OMITTED_OPTIONS: &str = "
    forwarded originalto external-check spop-check checkcache accept-invalid-http-request
    accept-invalid-http-response accept-unsafe-violations-in-http-request
    accept-unsafe-violations-in-http-response http-drop-request-trailers http-drop-response-trailers";

/// The options of `bind` without a value, each also with `no-`, and those with one.
const BIND_OPTIONS: (&str, &str) = (
    "ssl accept-proxy strict-sni v4v6 v6only transparent defer-accept tfo allow-0rtt prefer-client-ciphers
     tls-tickets ca-names sslv3 tlsv10 tlsv11 tlsv12 tlsv13 force-tlsv12 force-tlsv13 no-alpn",
    "crt crt-list default-crt verify ca-file ca-verify-file crl-file ca-ignore-err crt-ignore-err interface
     namespace ssl-min-ver ssl-max-ver alpn npn ciphers ciphersuites curves ecdhe sigalgs client-sigalgs
     tls-ticket-keys proto name id guid-prefix label user group uid gid mode backlog maxconn mss nice process
     thread shards nbconn tcp-ut idle-ping quic-cc-algo quic-socket",
);

const SERVER_OPTIONS: (&str, &str) = (
    "check backup disabled enabled ssl send-proxy send-proxy-v2 send-proxy-v2-ssl send-proxy-v2-ssl-cn check-ssl
     check-send-proxy check-via-socks4 check-reuse-pool agent-check non-stick stick tfo allow-0rtt ssl-reuse
     tls-tickets sslv3 tlsv10 tlsv11 tlsv12 tlsv13 force-sslv3 force-tlsv10 force-tlsv11 force-tlsv12 force-tlsv13
     strict-maxconn sni-auto check-sni-auto renegotiate",
    "addr port inter fastinter downinter rise fall weight maxconn minconn maxqueue cookie id guid track observe
     on-error on-marked-down on-marked-up error-limit slowstart source usesrc interface proto check-proto
     check-alpn check-sni check-pool-conn-name alpn npn sni verify verifyhost ca-file crl-file crt ciphers
     ciphersuites curves sigalgs client-sigalgs ssl-min-ver ssl-max-ver agent-addr agent-inter agent-port
     agent-send init-addr init-state resolvers resolve-prefer resolve-opts resolve-net max-reuse pool-conn-name
     pool-low-conn pool-max-conn pool-purge-delay proxy-v2-options tcp-ut idle-ping hash-key shard ws log-proto
     log-bufsize",
);

const HARMLESS_GLOBALS: &str = "
    chroot user group uid gid daemon master-worker pidfile log log-tag log-send-hostname stats node description
    localpeer nbproc nbthread thread-groups thread-group cpu-map cpu-policy numa-cpu-mapping maxconn maxconnrate
    maxsessrate maxsslconn maxsslrate maxpipes maxzlibmem maxcomprate maxcompcpuusage ulimit-n fd-hard-limit
    strict-limits spread-checks max-spread-checks hard-stop-after close-spread-time grace mworker-max-reloads
    server-state-file server-state-base unix-bind debug quiet zero-warning set-dumpable busy-polling noepoll
    nokqueue nopoll nosplice noreuseport insecure-fork-wanted external-check expose-experimental-directives
    limited-quic h1-case-adjust h1-case-adjust-file lua-prepend-path no crt-base ca-base key-base
    ssl-server-verify ssl-dh-param-file ssl-default-bind-options ssl-default-bind-ciphers
    ssl-default-bind-ciphersuites ssl-default-bind-curves ssl-default-bind-sigalgs ssl-default-server-options
    ssl-default-server-ciphers ssl-default-server-ciphersuites ssl-default-server-curves ssl-load-extra-files
    ssl-load-extra-del-ext ssl-skip-self-issued-ca ssl-mode-async setenv presetenv unsetenv resetenv";
