use std::collections::BTreeMap;
use std::fmt::Write;

use super::unsupported::unsupported_warnings;
use super::*;
use crate::decode::schema::{self, OptionInfo, OptionKind};
use crate::decode::{DecodeOutput, decode};
use crate::diagnostic::SourceLocation;
use crate::located_tree::{ConfigTreeNode, ConfigTreeValue};
use crate::parse::{FileFormat, parse};
use crate::{Duration, flat_keys};

const FLAGS: &str = include_str!("../../testdata/traefik-3.7-flags.txt");

/// Traefik's flags with their defaults, names as the program prints them.
fn traefik_flags() -> Vec<(&'static str, &'static str)> {
    let lines = FLAGS.lines().filter(|line| !line.starts_with('#'));
    lines
        .filter_map(|line| line.split_once('\t'))
        .filter(|(name, _)| *name != "configfile")
        .collect()
}

fn options() -> BTreeMap<String, OptionInfo> {
    let options = schema::list_options::<StaticConfiguration>();
    options.into_iter().map(|option| (option.path.to_lowercase(), option)).collect()
}

/// A value that every type of that kind takes.
fn sample(kind: OptionKind) -> &'static str {
    match kind {
        OptionKind::Boolean | OptionKind::Switch => "true",
        _ => "1",
    }
}

fn place() -> SourceLocation {
    SourceLocation::without_line("test")
}

/// A tree with every key of Traefik's flags, in the spelling of the types.
fn every_key() -> ConfigTreeNode {
    let options = options();
    let mut node = ConfigTreeNode::null(place());
    for (flag, _) in traefik_flags() {
        let Some(option) = options.get(flag) else { continue };
        if matches!(option.kind, OptionKind::Section | OptionKind::Map) {
            continue;
        }
        let path = option.path.replace("<name>", "name").replace("[n]", "[0]");
        flat_keys::insert(
            &mut node,
            &schema::OptionTree::default(),
            &path,
            sample(option.kind),
            &place(),
        );
    }
    node
}

/// Writes a tree as JSON-like flow text, which is YAML, or as TOML inline tables.
fn render(node: &ConfigTreeNode, assign: &str, text: &mut String) {
    let entries = match &node.value {
        ConfigTreeValue::Mapping(entries) => entries,
        ConfigTreeValue::Scalar(scalar) => {
            let _ = write!(text, "\"{}\"", scalar.text);
            return;
        }
        _ => panic!("the sample holds mappings and text only"),
    };
    if entries.iter().all(|(key, _)| key.text == "[0]") {
        text.push('[');
        entries.iter().for_each(|(_, node)| render(node, assign, text));
        return text.push(']');
    }
    text.push('{');
    for (index, (key, node)) in entries.iter().enumerate() {
        let separator = if index == 0 { "" } else { ", " };
        let _ = write!(text, "{separator}{}{assign}", key.text);
        render(node, assign, text);
    }
    text.push('}');
}

fn decode_text(text: &str, format: FileFormat) -> DecodeOutput<StaticConfiguration> {
    let node = parse(text, "f", format).unwrap_or_else(|error| panic!("{error}:\n{text}"));
    decode(&node, None, "")
}

#[test]
fn every_traefik_flag_is_a_known_static_option() {
    let options = options();
    let missing: Vec<_> = traefik_flags()
        .into_iter()
        .map(|(flag, _)| flag)
        .filter(|flag| !options.contains_key(*flag))
        .collect();
    assert_eq!(missing, Vec::<&str>::new());
}

#[test]
fn every_option_is_a_traefik_flag_or_listed_extension() {
    let flags = traefik_flags();
    // In Traefik's types, but left out of its list of flags.
    let unlisted = ["global.sendanonymoususage"];
    let ours = [
        "accesslog.compress",
        "accesslog.maxage",
        "accesslog.maxbackups",
        "accesslog.maxsize",
        "api.requests.anonymouspaths",
        "api.requests.enabled",
        "api.token",
        "api.tokenfile",
        "certificatesresolvers.<name>.acme.ondemand.ask",
        "certificatesresolvers.<name>.acme.ondemand.names",
        "certificatesresolvers.<name>.acme.ondemand.newperhour",
        "certificatesresolvers.<name>.acme.ondemand.wait",
        "certificatesresolvers.<name>.local",
        "certificatesresolvers.<name>.local.nameconstraints",
        "cluster.address",
        "cluster.nodename",
        "cluster.peers",
        "cluster.requirestore",
        "cluster.role",
        "cluster.secretfile",
        "cluster.store",
        "cluster.storetls.ca",
        "cluster.storetls.cert",
        "cluster.storetls.insecureskipverify",
        "cluster.storetls.key",
        "core.disableavoidance",
        "core.disableloadshedding",
        "core.holdtimeout",
        "core.memorylimit",
        "core.workers",
        "core.zone",
        "datadir",
        "entrypoints.<name>.clientaddress.entry",
        "entrypoints.<name>.clientaddress.headers",
        "entrypoints.<name>.clientaddress.insecure",
        "entrypoints.<name>.clientaddress.trustedips",
        "entrypoints.<name>.http.joinheaders",
        "entrypoints.<name>.http.keepquerysemicolons",
        "entrypoints.<name>.http.matchdecodedpath",
        "entrypoints.<name>.http3.congestioncontrol",
        "entrypoints.<name>.proxyprotocol.required",
        "entrypoints.<name>.reasonheader.insecure",
        "entrypoints.<name>.reasonheader.trustedips",
        "entrypoints.<name>.requestid",
        "entrypoints.<name>.requestid.header",
        "entrypoints.<name>.requestid.insecure",
        "entrypoints.<name>.requestid.trustedips",
        "entrypoints.<name>.transport.maxconnections",
        "global.expandenv",
        "hooks.onready",
        "hooks.postdrain",
        "hooks.predrain",
        "hooks.timeout",
        "metrics.prometheus.addserverslabels",
        "metrics.prometheus.finebuckets",
        "metrics.prometheus.nativehistograms",
        "metrics.seriesmax",
        "providers.kubernetesgateway.servicepergateway",
        "providers.kubernetesingressnginx.enableunderscoresinheaders",
        "providers.kubernetesingressnginx.hsts",
        "providers.kubernetesingressnginx.hstsincludesubdomains",
        "providers.kubernetesingressnginx.hstsmaxage",
        "providers.kubernetesingressnginx.hstspreload",
        "providers.kubernetesingressnginx.modsec.enabled",
        "providers.kubernetesingressnginx.modsec.owaspcorerules",
        "providers.kubernetesingressnginx.modsec.snippet",
        "providers.kubernetesingressnginx.requestheaders",
        "resolvers.<name>",
        "resolvers.<name>.hold.nx",
        "resolvers.<name>.hold.obsolete",
        "resolvers.<name>.hold.refused",
        "resolvers.<name>.hold.timeout",
        "resolvers.<name>.nameservers",
        "resolvers.<name>.retries",
        "resolvers.<name>.timeout",
        "serverstransport.allowmissingclosenotify",
        "sitechecks.interval",
        "sitechecks.sites",
        "sitechecks.timeout",
    ];
    let is_leaf =
        |option: &OptionInfo| !matches!(option.kind, OptionKind::Section | OptionKind::Map);
    let extra: Vec<_> = options()
        .into_iter()
        .filter(|(path, option)| is_leaf(option) && !unlisted.contains(&path.as_str()))
        .filter(|(path, _)| !ours.contains(&path.as_str()))
        .filter(|(path, _)| !path.starts_with("providers.docker.hosts"))
        .filter(|(path, _)| !path.starts_with("providers.rancher"))
        .filter(|(path, _)| !path.starts_with("api.editor"))
        .filter(|(path, _)| !path.starts_with("alerts."))
        .filter(|(path, _)| !path.starts_with("authsources."))
        .filter(|(path, _)| !path.starts_with("addresslists.") && !path.ends_with(".trustedlists"))
        .filter(|(path, _)| !flags.iter().any(|(flag, _)| flag == path))
        .map(|(path, _)| path)
        .collect();
    assert_eq!(extra, Vec::<String>::new());
}

#[test]
fn boolean_flags_match_traefik() {
    // Traefik prints the default "false" for booleans and for sections that need no key.
    let options = options();
    let wrong: Vec<_> = traefik_flags()
        .into_iter()
        .filter(|(_, default)| matches!(*default, "true" | "false"))
        .filter(|(flag, _)| {
            let kind = options.get(*flag).map(|option| option.kind);
            !matches!(kind, Some(OptionKind::Boolean | OptionKind::Switch))
        })
        .map(|(flag, _)| flag)
        .collect();
    assert_eq!(wrong, Vec::<&str>::new());
    let flags = traefik_flags();
    let own = [
        "addresslists.<name>",
        "alerts.destinations.<name>",
        "api.editor",
        "authsources.<name>",
        "certificatesresolvers.<name>.local",
        "entrypoints.<name>.requestid",
        "providers.docker.hosts.<name>",
        "providers.rancher",
        "resolvers.<name>",
    ];
    let not_flags: Vec<_> = options
        .iter()
        .filter(|(path, option)| option.kind == OptionKind::Switch && !own.contains(&path.as_str()))
        .filter(|(path, _)| !flags.iter().any(|(flag, _)| flag == path))
        .map(|(path, _)| path.clone())
        .collect();
    assert_eq!(not_flags, Vec::<String>::new());
}

#[test]
fn a_yaml_file_with_every_key_is_read() {
    let mut text = String::new();
    render(&every_key(), ": ", &mut text);
    assert_eq!(decode_text(&text, FileFormat::Yaml).diagnostics, []);
}

#[test]
fn a_toml_file_with_every_key_is_read() {
    let mut text = String::new();
    for (key, node) in every_key().entries() {
        let _ = write!(text, "{} = ", key.text);
        render(node, " = ", &mut text);
        text.push('\n');
    }
    assert_eq!(decode_text(&text, FileFormat::Toml).diagnostics, []);
}

#[test]
fn one_misspelled_key_gives_one_diagnostic() {
    let mut node = every_key();
    flat_keys::insert(
        &mut node,
        &schema::OptionTree::default(),
        "providers.docker.exposeByDefault",
        "true",
        &place(),
    );
    assert_eq!(decode::<StaticConfiguration>(&node, None, "").diagnostics.len(), 1);
}

/// The value of `path` when its section is there and the key is not; `None` if that cannot be
/// asked because the section has no other key.
fn default_of(path: &str, options: &BTreeMap<String, OptionInfo>) -> Option<String> {
    let option = options.get(path)?;
    let (section, _) = path.rsplit_once('.').unwrap_or_default();
    let is_sibling = |(other, sibling): &(&String, &OptionInfo)| {
        let parent = other.rsplit_once('.').map(|(parent, _)| parent).unwrap_or_default();
        let is_leaf = !matches!(sibling.kind, OptionKind::Section | OptionKind::Map);
        parent == section && other.as_str() != path && is_leaf
    };
    let other = match options.get(section) {
        Some(parent) if parent.kind == OptionKind::Switch => parent,
        _ => options.iter().find(is_sibling)?.1,
    };
    let mut node = ConfigTreeNode::null(place());
    let name = other.path.replace("<name>", "name").replace("[n]", "[0]");
    flat_keys::insert(
        &mut node,
        &schema::OptionTree::default(),
        &name,
        sample(other.kind),
        &place(),
    );
    let configuration = decode::<StaticConfiguration>(&node, None, "").into_valid()?;
    let json = serde_json::to_value(&configuration).ok()?;
    let path = option.path.replace("<name>", "name").replace("[n]", ".0");
    let pointer = path.split('.').fold(String::new(), |pointer, key| pointer + "/" + key);
    json.pointer(&pointer).map(print)
}

/// Prints a JSON value as Traefik prints defaults.
fn print(value: &serde_json::Value) -> String {
    match value {
        serde_json::Value::Null => String::new(),
        serde_json::Value::String(text) => text.clone(),
        serde_json::Value::Array(items) => items.iter().map(print).collect::<Vec<_>>().join(", "),
        serde_json::Value::Number(number) if number.is_f64() => {
            format!("{:.6}", number.as_f64().unwrap_or_default())
        }
        other => other.to_string(),
    }
}

#[test]
fn defaults_are_those_of_traefik() {
    let options = options();
    // Traefik lists the first default and never applies it. Ferrovia logs at INFO unless told
    // otherwise: an operator's first question is what listens where. A service of a cluster without pods answers 503:
    // its routes exist.
    let unapplied = [
        "providers.precedence",
        "log.level",
        "providers.kubernetescrd.allowemptyservices",
        "providers.kubernetesingress.allowemptyservices",
    ];
    let (mut asked, mut wrong) = (0, Vec::new());
    for (flag, expected) in traefik_flags() {
        let kind = options.get(flag).map(|option| option.kind);
        let is_leaf =
            matches!(kind, Some(OptionKind::Boolean | OptionKind::Value | OptionKind::List));
        if !is_leaf || flag.ends_with("<name>") || unapplied.contains(&flag) {
            continue;
        }
        let Some(found) = default_of(flag, &options) else { continue };
        asked += 1;
        let duration = |text: &str| Duration::parse(text).ok();
        let is_zero = |text: &str| matches!(text, "" | "0" | "0s");
        let is_same = found == expected
            || duration(&found).is_some_and(|found| Some(found) == duration(expected))
            || is_zero(&found) && is_zero(expected);
        if !is_same {
            wrong.push(format!("{flag}: {found:?} instead of {expected:?}"));
        }
    }
    assert_eq!(wrong, Vec::<String>::new());
    assert!(asked > 380, "only {asked} defaults could be asked for");
}

#[test]
fn unsupported_options_warn() {
    let text = "\
log: {maxSize: 3}
metrics: {prometheus: {}}
ocsp: false
entryPoints:
  web: {address: ':80'}
certificatesResolvers: {le: {acme: {email: a@b}}}
hostResolver: {cnameFlattening: true}
providers: {file: {filename: x}}
api: {}
";
    let node = parse(text, "f", FileFormat::Yaml).expect("well-formed YAML");
    let rendered: Vec<_> = unsupported_warnings(&node).iter().map(ToString::to_string).collect();
    assert_eq!(
        rendered,
        ["warning: f:7:16: hostResolver.cnameFlattening is not supported yet and has no effect",]
    );
}

#[test]
fn each_unsupported_option_pattern_matches_a_real_key() {
    let mut node = every_key();
    flat_keys::insert(
        &mut node,
        &schema::OptionTree::default(),
        "entryPoints.name.http3.advertisedPort",
        "1",
        &place(),
    );
    flat_keys::insert(
        &mut node,
        &schema::OptionTree::default(),
        "tcpServersTransport.dialTimeout",
        "1",
        &place(),
    );
    let found = unsupported_warnings(&node).len();
    assert_eq!(found, super::unsupported::patterns().count(), "each pattern must lead to one key");
}

/// Expects these findings about values that decode.
fn check_validation(text: &str, expected: &[&str]) {
    let node = parse(text, "f", FileFormat::Yaml).expect("well-formed YAML");
    let mut configuration: StaticConfiguration =
        decode(&node, None, "").into_valid().unwrap_or_else(|| panic!("bad sample:\n{text}"));
    configuration.apply_implicit_settings();
    let findings = validate::validate(&configuration, &node);
    let rendered: Vec<_> = findings.iter().map(ToString::to_string).collect();
    assert_eq!(rendered, expected, "text:\n{text}");
}

#[test]
fn non_default_hpack_encoder_table_size_warns() {
    let text = |size: &str| {
        format!(
            "entryPoints: {{a: {{address: ':1', http2: {{maxEncoderHeaderTableSize: {size}}}}}}}"
        )
    };
    check_validation(&text("0"), &[]);
    check_validation(&text("4096"), &[]);
    for size in ["1", "65536"] {
        let expected = format!(
            "warning: f:1:69: entryPoints.a.http2.maxEncoderHeaderTableSize: {size} has no effect; responses use 4096 bytes, or the client's lower limit"
        );
        check_validation(&text(size), &[&expected]);
    }
}

#[test]
fn invalid_entry_point_settings_are_reported() {
    check_validation(
        "entryPoints:\n  a: {address: ':70000'}\n  b: {address: ':80/sctp'}\n",
        &[
            "error: f:2:16: entryPoints.a.address: invalid port \"70000\"",
            "error: f:3:16: entryPoints.b.address: invalid protocol \"sctp\", expected tcp or udp",
        ],
    );
    check_validation(
        "entryPoints: {a: {address: ':80'}, b: {address: ':80'}, c: {address: ':80/udp'}}",
        &["error: f:1:49: entryPoints.b.address: :80 is also the address of a"],
    );
    check_validation(
        "entryPoints: {a: {address: ':80', reusePort: true}, b: {address: ':80', reusePort: true}}",
        &[],
    );
    check_validation(
        "entryPoints: {a: {address: ':80', http3: {}}, b: {address: ':80/udp'}}",
        &["error: f:1:60: entryPoints.b.address: :80/udp is already used by a for HTTP/3"],
    );
    check_validation(
        "entryPoints: {a: {address: ':80/udp'}, b: {address: ':80', http3: {}}}",
        &[
            "error: f:1:53: entryPoints.b.address: :80 is needed over UDP for HTTP/3, but is the address of a",
        ],
    );
    check_validation(
        "entryPoints: {a: {address: ':1', http: {aliasHeadersStrategy: foo}, http2: \
         {maxConcurrentStreams: -1}}}",
        &[
            "error: f:1:63: entryPoints.a.http.aliasHeadersStrategy: \"foo\" is not one of keep, \
             delete, reject",
            "error: f:1:99: entryPoints.a.http2.maxConcurrentStreams: -1 is less than zero",
        ],
    );
    check_validation(
        "entryPoints: {a: {address: ':1', forwardedHeaders: {trustedIPs: [10.0.0.0/8, ::1, x]}}}",
        &[
            "error: f:1:65: entryPoints.a.forwardedHeaders.trustedIPs: \"x\" is neither an IP address nor a CIDR range",
        ],
    );
    check_validation(
        "entryPoints: {a: {address: ':1', http: {redirections: {entryPoint: {to: nope}}}}}",
        &[
            "warning: f:1:73: entryPoints.a.http.redirections.entryPoint.to: unknown entry point \"nope\"",
        ],
    );
}

#[test]
fn on_demand_acme_settings_are_validated() {
    let check = |settings: &str, expected: &[&str]| {
        let at = "error: f:1:35: certificatesResolvers.a.acme.";
        let expected: Vec<String> = expected.iter().map(|it| format!("{at}{it}")).collect();
        let expected: Vec<&str> = expected.iter().map(String::as_str).collect();
        check_validation(
            &format!("certificatesResolvers: {{a: {{acme: {{{settings}}}}}}}"),
            &expected,
        );
    };
    check("storage: x/, onDemand: {ask: 'http://app/?key=1'}", &[]);
    check("storage: x/, onDemand: {names: ['*.a.org', b.org]}", &[]);
    check(
        "onDemand: {wait: 5s}",
        &[
            "storage: onDemand requires a directory, so this must end in /: acme.json/",
            "onDemand: ask or names is missing: without one, any client could trigger orders for any hostname",
        ],
    );
    check(
        "storage: x/, onDemand: {ask: app, names: ['*', a.*.org, '*.org'], wait: 0s, newPerHour: 0}",
        &[
            "onDemand.ask: \"app\" does not begin with http:// or https://",
            "onDemand.names: \"*\" is not a hostname such as shop.example.org or *.example.org",
            "onDemand.names: \"a.*.org\" is not a hostname such as shop.example.org or *.example.org",
            "onDemand.names: \"*.org\" is not a hostname such as shop.example.org or *.example.org",
            "onDemand.wait: must be greater than zero",
            "onDemand.newPerHour: 0 is less than one",
        ],
    );
}

#[test]
fn invalid_and_conflicting_static_options_are_reported() {
    check_validation(
        "api: {basePath: x}",
        &["error: f:1:17: api.basePath: \"x\" is not an absolute path"],
    );
    check_validation("api: {basePath: /a-b/c}", &[]);
    check_validation(
        "ping: {entryPoint: x}",
        &["warning: f:1:20: ping.entryPoint: unknown entry point \"x\""],
    );
    check_validation(
        "core: {defaultRuleSyntax: v1}",
        &["error: f:1:27: core.defaultRuleSyntax: \"v1\" is neither v2 nor v3"],
    );
    check_validation(
        "certificatesResolvers: {a: {acme: {email: x}, tailscale: {}}, b: {acme: {storage: ''}}}",
        &[
            "error: f:1:28: certificatesResolvers.a: acme and tailscale cannot be used together",
            "error: f:1:83: certificatesResolvers.b.acme.storage: is missing",
        ],
    );
    check_validation(
        "certificatesResolvers: {a: {acme: {storage: x/}}, b: {acme: {storage: x/}}}",
        &[
            "error: f:1:71: certificatesResolvers.b.acme.storage: x/ is also used by \"a\": each resolver needs its own directory",
        ],
    );
    check_validation(
        "providers: {file: {watch: true}, knative: {}}",
        &[
            "warning: f:1:19: providers.file: neither filename nor directory is given",
            "error: f:1:43: providers.knative: needs experimental.knative",
        ],
    );
    check_validation("providers: {precedence: [file, Docker, plugin-x]}", &[]);
    check_validation(
        "providers: {kubernetesIngress: {reportNodeInternalIPs: true, ingressEndpoint: {ip: x}}}",
        &["error: f:1:56: providers.kubernetesIngress.reportNodeInternalIPs: cannot be used \
           together with ingressEndpoint"],
    );
    check_validation(
        "log: {level: LOUD}",
        &["warning: f:1:14: log.level: \"LOUD\" is not one of trace, debug, info, warn, error, \
           fatal, panic; ERROR is used"],
    );
    check_validation(
        "{experimental: {otlpLogs: true}, accessLog: {otlp: {grpc: {insecure: true, tls: {ca: x}}}}}",
        &["error: f:1:59: accessLog.otlp.grpc: tls and insecure cannot be used together"],
    );
}
