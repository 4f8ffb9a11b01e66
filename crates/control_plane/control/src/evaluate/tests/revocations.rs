//! Invalid edits of one site, on a control node, on a data node and after a restart.

use std::time::Duration;

use provider_api::{ConfigFragment, SourceSet, UnmergedProviderConfig};

use self::Outcome::{Closed, Dropped, Served};
use super::*;
use crate::remote_configuration::export::group_by_provider;
use crate::remote_configuration::rejections;
use crate::testing::decode_config;

const SITE: &str = "
http:
  routers:
    r: {rule: Host(`a`), entryPoints: [web], middlewares: [all], tls: {options: o}, service: app}
  services:
    app: {loadBalancer: {servers: [{url: 'http://app'}]}}
  middlewares:
    all: {chain: {middlewares: [sts]}}
    sts: {headers: {stsSeconds: 1}}
    zip: {compress: {}}
    lan: {ipAllowList: {sourceRange: ['::1']}}
    bot: {blockpath: {regex: [x]}}
tls: {options: {o: {sniStrict: true}}}
";

/// A replacement in the site's text.
type Edit<'a> = (&'a str, &'a str);

const ADD_GUARD: Edit<'_> = ("[all]", "[all, lan]");
const ADD_MTLS: Edit<'_> = ("{o: {", "{o: {clientAuth: {clientAuthType: RequireAnyClientCert}, ");
const DELETE_GUARD: Edit<'_> = ("    lan:", "    #");
const SERVICE_TYPO: Edit<'_> = ("service: app", "service: ap");
const ROUTER_TYPOS: [Edit<'_>; 5] = [
    SERVICE_TYPO,
    ("{rule:", "{descripton: red, rule:"),
    ("{rule:", "{ruel:"),
    ("Host(", "Hots("),
    ("[web]", "[wbe]"),
];

/// What becomes of the requests of the router `r`.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Outcome {
    Served,
    Closed,
    Dropped,
}

#[derive(Default)]
struct Nodes {
    text: String,
    sources: SourceSet,
    update: Option<MergedProviderConfig>,
    control: Option<EvaluatedConfig>,
    data: Option<EvaluatedConfig>,
    restored: Option<RestoredObjects>,
}

impl Nodes {
    #[track_caller]
    fn start(edits: &[Edit<'_>]) -> Self {
        let mut nodes = Self { text: SITE.to_owned(), ..Self::default() };
        nodes.edit(edits, Served);
        nodes
    }

    #[track_caller]
    fn edit(&mut self, edits: &[Edit<'_>], expected: Outcome) -> &mut Self {
        for (old, new) in edits {
            assert!(self.text.contains(old), "{old} is not in {}", self.text);
            self.text = self.text.replace(old, new);
        }
        let content = match self.text.is_empty() {
            true => Err(Diagnostic::warning("empty-file", "the file is empty")),
            false => Ok(decode_config(&self.text, "a.yml")),
        };
        let sources = vec![ConfigFragment { name: "a.yml".into(), content }];
        let delivery = UnmergedProviderConfig { sources, ..Default::default() };
        let update = self.update.insert(self.sources.merge("file".into(), delivery));
        let restored = self.restored.take();
        let history =
            EvaluationHistory { previous: self.control.as_ref(), restored: restored.as_ref() };
        let control = run(&[update], history, &FailClosedPolicy::default());

        let exported = Vec::from_iter(group_by_provider(&control).into_values());
        let updates = Vec::from_iter(exported.iter().map(|provider| provider.to_update()));
        let history = EvaluationHistory { previous: self.data.as_ref(), restored: None };
        let data = run(&Vec::from_iter(&updates), history, &FailClosedPolicy::new(&exported));

        assert_eq!([&control, &data].map(outcome), [expected; 2], "{}", self.text);
        assert_eq!(rejections::describe(&exported, &data.runtime), [""; 0], "{}", self.text);
        (self.control, self.data) = (Some(control), Some(data));
        self
    }

    #[track_caller]
    fn restart(&mut self, expected: Outcome) -> &mut Self {
        let (control, update) = self.control.take().zip(self.update.take()).expect("a run");
        let record = ObjectsRecord::new(&control, &update);
        self.restored =
            RestoredObjects::new("file".into(), self.sources.merge_last_good("file"), record);
        self.edit(&[], expected)
    }
}

fn run(
    updates: &[&MergedProviderConfig],
    history: EvaluationHistory<'_>,
    policy: &FailClosedPolicy,
) -> EvaluatedConfig {
    let settings = parse_static_config(
        "entryPoints: {web: {address: ':1'}, office: {address: ':2'}}
experimental: {plugins: {denyip: {moduleName: github.com/kevtainer/denyip, version: v1.0.0}}}",
    );
    evaluate_with_policy(&settings, updates, &built_in_services(), history, None, 1, policy)
}

fn outcome(evaluated: &EvaluatedConfig) -> Outcome {
    match evaluated.compiled.snapshot.entry_points["web"].https.router("r@file") {
        Some(entry) if entry.route.is_closed() => Closed,
        Some(_) => Served,
        None => Dropped,
    }
}

/// The outcome must last through a reload and a restart.
#[track_caller]
fn check(before: &[Edit<'_>], edits: &[Edit<'_>], expected: Outcome) {
    Nodes::start(before).edit(edits, expected).edit(&[], expected).restart(expected);
}

#[test]
fn mistake_that_decides_no_access_keeps_the_site_up() {
    let others = [
        ("http://app", "ftp://app"),
        ("url:", "ulr:"),
        ("stsSeconds: 1", "stsSeconds: 1y"),
        ("{stsSeconds: 1}", "null"),
        ("headers:", "haeders:"),
        ("{stsSeconds: 1}", "null, stsSeconds: 1"),
        ("{headers: {stsSeconds: 1}}", "[{headers: {stsSeconds: 1}}]"),
        ("{loadBalancer: {servers: [{url: 'http://app'}]}}", "'http://app'"),
        ("compress: {}", "compress: null"),
        ("{chain: {", "{chain: {colour: red, "),
        ("options: o", "options: o, certResolvr: x"),
        ("sniStrict", "sniStrikt"),
        ("sniStrict: true", "minVersion: x"),
        ("  middlewares:\n", "  midlewares:\n"),
        ("\nhttp:", "\nhtpp:"),
    ];
    for mistake in ROUTER_TYPOS.into_iter().chain(others) {
        check(&[], &[mistake], Served);
        check(&[ADD_GUARD, ADD_MTLS], &[mistake, ("[all,", "[all, zip,")], Served);
    }
    check(&[], &[("[all]", "[all, bot]"), ("[x]", "['(']")], Served);
    check(&[ADD_GUARD, ("{rule:", "{priority: 5, rule:")], &[("priority", "priorty")], Served);
    check(&[("`a`)", "`a`) && ClientIP(`::1`)")], &[("`::1`)", "`::1`")], Served);
    check(&[], &[("`a`", "`b`"), SERVICE_TYPO], Served);
}

#[test]
fn invalid_edit_of_a_guard_closes_its_router() {
    for edit in [
        ("['::1']", "[]"),
        ("['::1']", "['::1', x]"),
        ("{sourceRange", "{colour: red, sourceRange"),
        ("{sourceRange: ['::1']}", "null"),
        ("ipAllowList", "ipAlowList"),
        ("RequireAnyClientCert", "RequireAndVerifyClientCert, caFiles: [/missing]"),
        ("clientAuthType", "clientAuthTyp"),
    ] {
        check(&[ADD_GUARD, ADD_MTLS], &[edit], Closed);
    }
    check(&[ADD_GUARD], &[("::1", "::2"), ("  middlewares:\n", "  midlewares:\n")], Closed);
}

#[test]
fn invalid_first_guard_closes_a_public_site() {
    for edit in [
        ("[all]", "[all, lna]"),
        ("[sts]", "[sts, lna]"),
        ("middlewares: [all]", "middleware: [all, lan]"),
        ("middlewares: [all]", "middlewares: {a: b}"),
        ("options: o", "options: o, middlewares: [lan]"),
        ("options: o", "option: mtls"),
        ("tls: {options: o}", "tsl: {options: mtls}"),
        ("entryPoints", "entryPoint"),
        ("tls: {options: o}", "options: mtls"),
        ("`a`)", "`a`) && ClientIP(`::1`"),
        ("{rule:", "{parentRef: [gate], rule:"),
        ("app: {", "app: {middlewars: [lan], "),
        ("headers: {stsSeconds: 1}", "basicAuth: {usersFile: /missing}"),
        ("headers: {stsSeconds: 1}", "basicAuth: null"),
        ("stsSeconds: 1", "stsSeconds: 1, basicAuth: {users: ['a:b']}"),
    ] {
        check(&[], &[edit], Closed);
    }
}

#[test]
fn mistake_in_a_router_ends_its_last_good_version_unless_it_is_harmless() {
    for edit in [
        ("{rule:", "{basicAuth: {users: ['a:b']}, rule:"),
        ("{rule:", "{private: true, rule:"),
        ("{rule:", "{rules: Path(`/a`), rule:"),
        ("{rule:", "{observability: {auth: lan}, rule:"),
        ("options: o", "options: o, verify: true"),
        ("service: app", "service: {a: b}"),
        ("  services:", "  router: {r: {rule: x, middlewares: [lan]}}\n  services:"),
    ] {
        check(&[], &[edit], Closed);
    }
    for edit in [
        ("  services:", "  router: {r: {entryPoints: [office]}}\n  services:"),
        ("[web]", "[vpn]"),
        ("`a`)", "`a`) && !PathPrefx(`/admin`)"),
        ("Host(`a`)", "'!Hots(`a`)'"),
        ("rule: Host(`a`)", "rul: Host(`b`)"),
        ("rule: Host(`a`), ", ""),
    ] {
        check(&[], &[edit], Closed);
        check(&[ADD_GUARD], &[edit], Closed);
        check(&[("service: app", "service: noop@internal")], &[edit], Closed);
        check(&[("[{url: 'http://app'}]", "[]")], &[edit], Closed);
    }
    check(&[("`a`)", "`a`) && Path(`/a`)")], &[("`/a`", "`a`")], Closed);
    for edit in [
        ("{rule:", "{notes: x, priority: high, observability: {metrcs: false}, rule:"),
        ("service: app", "servce: app"),
        ("{rule:", "{headers: null, rule:"),
        ("[web]", "[WE]"),
        ("`a`)", "`a)"),
        ("  services:", "  service: {r: {weighted: {}}}\n  services:"),
    ] {
        check(&[], &[edit], Served);
    }
}

#[test]
fn udp_router_keeps_its_entry_point_only_after_a_harmless_mistake() {
    let settings = parse_static_config("entryPoints: {dns: {address: ':53/udp'}}");
    let evaluate = |options: &str, previous| {
        let text = format!(
            "udp: {{routers: {{r: {{service: s, {options}}}}}, \
             services: {{s: {{loadBalancer: {{servers: [{{address: 'h:1'}}]}}}}}}}}"
        );
        let update = provider_update("file", &text);
        evaluate_next(&settings, &[&update], &built_in_services(), previous, None, 1)
    };
    let good = evaluate("entryPoints: [dns]", None);
    for (options, is_kept) in
        [("entryPoints: [dnss]", true), ("entryPoints: [vpn]", false), ("only: vpn", false)]
    {
        assert_eq!(evaluate(options, Some(&good)).uses_last_good, is_kept, "{options}");
    }
}

#[test]
fn valid_change_of_access_beside_a_typo_is_not_rolled_back() {
    for typo in ROUTER_TYPOS {
        check(&[], &[ADD_GUARD, typo], Closed);
        check(&[], &[("[all]", "[all, bot]"), typo], Closed);
    }
    check(&[], &[("[sts]", "[sts, lan], colour: red")], Closed);
    check(&[], &[("app: {", "app: {middlewares: [lan], "), ("url:", "ulr:")], Closed);
    check(&[], &[ADD_MTLS, ("sniStrict", "sniStrikt")], Closed);
    check(&[ADD_GUARD], &[("`a`)", "`a`) || Host(`b`)"), SERVICE_TYPO], Closed);
    check(&[], &[("`a`)", "`a`) && ClientIP(`::1`)"), SERVICE_TYPO], Closed);
    check(&[], &[("`a`)", "`a`) && !Path(`/admin`)"), SERVICE_TYPO], Closed);
    check(&[], &[("[web]", "[office]"), SERVICE_TYPO], Dropped);
}

#[tokio::test(start_paused = true)]
async fn deleted_guard_admits_no_one_after_its_grace_period() {
    let whole = Nodes::start(&[ADD_GUARD, ADD_MTLS]).text;
    for (edit, expected) in [
        (DELETE_GUARD, Closed),
        (("\ntls:", "\n#"), Closed),
        ((&whole, ""), Closed),
        (("    sts:", "    #"), Served),
    ] {
        let mut nodes = Nodes::start(&[ADD_GUARD, ADD_MTLS]);
        for expected in [Served, Served, expected, expected] {
            let is_first = nodes.text == whole;
            nodes.edit(is_first.then_some(edit).as_slice(), expected);
            tokio::time::advance(Duration::from_secs(3)).await;
        }
        assert_eq!(nodes.control.as_ref().and_then(EvaluatedConfig::expires_at), None);
        nodes.restart(expected);
    }
}

#[tokio::test(start_paused = true)]
async fn each_move_of_a_guard_gets_a_grace_period_but_a_restart_does_not() {
    let mut nodes = Nodes::start(&[ADD_GUARD]);
    nodes.edit(&[DELETE_GUARD], Served).edit(&[("    #", "    lan:")], Served);
    tokio::time::advance(Duration::from_secs(60)).await;
    nodes.edit(&[DELETE_GUARD], Served).restart(Closed);

    let mut nodes = Nodes::start(&[ADD_GUARD]);
    nodes.edit(&[("lan]", "office]")], Served);
    tokio::time::advance(Duration::from_secs(6)).await;
    nodes.edit(&[], Closed).edit(&[("    lan:", "    office:")], Served);
}

#[test]
fn closed_router_keeps_a_misspelled_priority_and_gets_the_highest_for_a_lost_one() {
    let highest = config::dynamic::Router::PRIORITY_MAX;
    for (typo, expected) in [(("priority", "priorty"), 200), (("200", "2OO"), highest)] {
        let mut nodes = Nodes::start(&[("{rule:", "{priority: 200, rule:")]);
        nodes.edit(&[ADD_GUARD, typo], Closed).edit(&[], Closed).restart(Closed);
        for node in nodes.control.iter().chain(&nodes.data) {
            let priority = node.configuration().http.routers["r@file"].priority;
            assert_eq!(priority, expected);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn deleted_ca_file_closes_the_router_until_it_returns() {
    let directory = TempDir::new("client-ca");
    let file = testkit::certificates::TestPki::new(&directory.0).ca_path("ca").expect("a CA");
    let verify = format!("RequireAndVerifyClientCert, caFiles: [{file:?}]");
    let mut nodes = Nodes::start(&[ADD_MTLS, ("RequireAnyClientCert", &verify)]);
    std::fs::rename(&file, directory.join("moved")).expect("a file");
    nodes.edit(&[], Served);
    tokio::time::advance(Duration::from_secs(6)).await;
    nodes.edit(&[], Closed).edit(&[], Closed);
    std::fs::rename(directory.join("moved"), &file).expect("a file");
    nodes.edit(&[], Served);
}

#[test]
fn fallback_takes_over_only_behind_the_same_client_certificate() {
    for (options, expected) in [("default", Dropped), ("o", Closed)] {
        let text = SITE.replace(
            "options: o}, service: app}",
            &format!(
                "}}, service: stopped@docker}}\n    \
             page: {{rule: Host(`*.test`), priority: 1, tls: {{options: {options}}}, service: app}}"
            ),
        );
        let mtls = "{default: {clientAuth: {clientAuthType: RequireAnyClientCert}}, o: {";
        Nodes { text, ..Nodes::default() }.edit(&[("`a`", "`a.test`"), ("{o: {", mtls)], expected);
    }
}

#[test]
fn second_default_options_close_the_site_only_if_they_require_a_client_certificate() {
    let mtls = "clientAuth: {clientAuthType: RequireAnyClientCert}";
    for (options, expected) in [("minVersion: VersionTLS13", Served), (mtls, Closed)] {
        let nodes = Nodes::start(&[("{options: o}", "{}"), ("{o: {", "{default: {")]);
        let text = format!("tls: {{options: {{default: {{{options}}}}}}}");
        let content = Ok(decode_config(&text, "b.yml"));
        let sources = vec![ConfigFragment { name: "b.yml".into(), content }];
        let delivery = UnmergedProviderConfig { sources, ..Default::default() };
        let second = SourceSet::default().merge("http".into(), delivery);
        let updates = [nodes.update.as_ref().expect("a run"), &second];
        let history = EvaluationHistory { previous: nodes.control.as_ref(), restored: None };
        assert_eq!(outcome(&run(&updates, history, &FailClosedPolicy::default())), expected);
    }
}

#[test]
fn tcp_service_without_a_valid_address_keeps_its_servers_and_its_finding() {
    let mut nodes = Nodes::start(&[(
        "\ntls:",
        "\ntcp:
  routers: {db: {rule: HostSNI(`*`), entryPoints: [office], service: db}}
  services: {db: {loadBalancer: {servers: [{address: 'db:5432'}]}}}\ntls:",
    )]);
    nodes.edit(&[("5432", "543o")], Served).restart(Served).edit(&[ADD_GUARD], Served);
    let control = nodes.control.expect("a run");
    let balancer = control.configuration().tcp.services["db@file"].load_balancer.as_ref();
    assert_eq!(balancer.expect("a load balancer").servers[0].address, "db:5432");
    assert_eq!(control.diagnostics[0].code, "invalid-server-url");
}

#[test]
fn typo_in_the_name_of_a_middleware_that_is_no_guard_keeps_the_site() {
    Nodes::start(&[]).edit(&[("[all]", "[lal]")], Served).restart(Served);
    for other in ["[all2]", "[noall]", "[all, lal]", "[lal, lan]"] {
        Nodes::start(&[]).edit(&[("[all]", other)], Closed);
    }
}

#[test]
fn denylist_with_a_bad_entry_keeps_its_old_entries_and_gets_the_valid_new_ones() {
    for list in ["denyip: {ipDenyList: [::1]}", "plugin: {denyip: {ipdenylist: [::1]}}"] {
        for mistake in ["x", "{x: y}"] {
            let list = list.replace("::1", "'::1'");
            let mut nodes = Nodes::start(&[("[all]", "[bot]"), ("blockpath: {regex: [x]}", &list)]);
            nodes.text = nodes.text.replace("sourceRange: ['::1']", "sourceRange: ['::9']");
            nodes.edit(&[("'::1'", &format!("'::2', {mistake}"))], Served);
            nodes.edit(&[("'::2'", "'::3'")], Served).restart(Served);
            for node in nodes.control.iter().chain(&nodes.data) {
                let active = serde_json::json!(node.configuration().http.middlewares["bot@file"]);
                assert!(active.to_string().contains(r#"["::1","::2","::3"]"#), "{active}");
            }
        }
    }
}

#[test]
fn first_denylist_with_a_bad_entry_gets_its_valid_ones() {
    for list in ["denyip: {ipDenyList: ['::2', x]}", "plugin: {denyip: {ipdenylist: ['::2', x]}}"] {
        let mut nodes = Nodes::start(&[]);
        let definition = format!("    ban: {{{list}}}\n    zip:");
        nodes.edit(&[("[all]", "[all, ban]"), ("    zip:", &definition)], Served);
        nodes.edit(&[], Served).restart(Served);
        for node in nodes.control.iter().chain(&nodes.data) {
            let http = &node.configuration().http;
            assert_eq!(http.routers["r@file"].middlewares, ["all", "ban"]);
            let active = serde_json::json!(http.middlewares["ban@file"]);
            assert!(active.to_string().contains(r#"["::2"]"#), "{active}");
        }
    }
}

#[test]
fn denylist_with_a_bad_entry_replaces_no_working_restriction() {
    let definition = "    ban: {denyip: {ipDenyList: ['::2', x]}}\n    zip:";
    for old in ["[all, lan]", "[all, bot]"] {
        let mut nodes = Nodes::start(&[("[all]", old)]);
        nodes.edit(&[(old, "[all, ban]"), ("    zip:", definition)], Served);
        for node in nodes.control.iter().chain(&nodes.data) {
            assert_ne!(node.configuration().http.routers["r@file"].middlewares, ["all", "ban"]);
        }
    }
}

#[test]
fn restriction_in_the_wrong_place_closes_a_public_site() {
    for edit in [
        ("true}}}", "true}, clientAuth: {caFiles: [ca.pem]}}}"),
        ("true}}}", "true}}, clientAuth: {caFiles: [ca.pem]}}"),
        ("true}}}", "true}, minVersion: VersionTLS13, clientAuth: {caFiles: [ca.pem]}}}"),
        ("service: app}", "service: app}\n    tls: {options: mtls}"),
        ("app: {", "app: {entryPoints: [office], "),
        ("app: {", "app: {basicAuth: {users: ['a:b']}, "),
        ("{servers:", "{ipAllowList: {sourceRange: ['::1']}, servers:"),
    ] {
        check(&[], &[edit], Closed);
    }
    // Traefik serves these.
    check(&[], &[("service: app}", "service: app}\n    entryPoints: [office]")], Served);
    check(&[], &[("true}}}", "true}, clientAuth: {clientAuth: {caFiles: [ca.pem]}}}}")], Served);
}

#[test]
fn client_auth_that_misses_the_default_options_closes_their_routers() {
    const OPTIONS: &str = "tls: {options: {o: {sniStrict: true}}}";
    let use_default = ("{options: o}", "{}");
    for misplaced in [
        "tls: {options: {AUTH}}",
        "tls: {options: {minVersion: VersionTLS13, AUTH}}",
        "tls: {options: {AUTH, default: {sniStrict: true}}}",
        "tls: {AUTH}",
        "tls: {default: {AUTH}}",
        "tls: {option: {default: {AUTH}}}",
        "  tls: {options: {default: {AUTH}}}",
    ] {
        let auth = "clientAuth: {clientAuthType: RequireAnyClientCert}";
        let misplaced = misplaced.replace("AUTH", auth);
        let protected = format!("tls: {{options: {{default: {{{auth}}}}}}}");
        check(&[use_default], &[(OPTIONS, &misplaced)], Closed);
        Nodes::start(&[use_default, (OPTIONS, &protected)])
            .edit(&[(&protected, &misplaced)], Closed)
            .edit(&[(&misplaced, &protected)], Served);
    }
    // It may have been meant for any options of its file.
    check(&[], &[("{o: {", "{clientAuth: {caFiles: [ca.pem]}, o: {")], Closed);
}

#[test]
fn rule_that_lacks_a_condition_ends_its_last_good_version() {
    for rule in ["'Host(`a`) && '", "'&& Host(`a`)'", "'Host(`a`) &'"] {
        check(&[], &[("Host(`a`)", rule)], Closed);
    }
    check(&[], &[("Host(`a`)", "'Host(`a`) || '")], Served);
    let wide = ("Host(`a`)", "'Host(`a`) && PeerIP(`10.0.0.0/8`)'");
    Nodes::start(&[wide]).edit(&[("10.0.0.0/8", "10.0.0.1"), SERVICE_TYPO], Closed);
}
