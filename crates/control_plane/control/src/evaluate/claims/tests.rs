//! Which router takes a request while some text is broken, on a control node and on its data node.

mod guarded_path;
mod shared_names;
mod stale_copies;

use config::Diagnostic;
use config::decode_dynamic::decode_text;
use config::parse::FileFormat;
use exchange::{Authority, ClientConnectionInfo, Request};
use http::{HeaderValue, Method, Uri};
use provider_api::{ConfigFragment, SourceSet, UnloadedFile, UnmergedProviderConfig};

use crate::evaluate::{EvaluatedConfig, EvaluationHistory, FailClosedPolicy, evaluate_with_policy};
use crate::remote_configuration::export::group_by_provider;
use crate::remote_configuration::rejections;
use crate::testing::{built_in_services, parse_static_config};

/// A control node with two sites and a catch-all in one file, and a second file that tests change.
#[derive(Default)]
struct Cluster {
    sources: SourceSet,
    nodes: Option<[EvaluatedConfig; 2]>,
}

const SITES: &str = "http:
  routers:
    shop: {rule: Host(`shop`), service: s}
    shop-tls: {rule: Host(`shop`), service: s, tls: {}}
    blog: {rule: Host(`blog`), service: s}
    page: {rule: PathPrefix(`/`), priority: 1, service: s}
  services: {s: {loadBalancer: {servers: [{url: 'http://s'}]}}}";

impl Cluster {
    fn with_routers(routers: &str) -> Self {
        let mut cluster = Self::default();
        cluster.write_routers(routers);
        cluster
    }

    fn with_file(text: &str) -> Self {
        let mut cluster = Self::default();
        cluster.write(text);
        cluster
    }

    fn write_routers(&mut self, routers: &str) {
        self.write(&format!("http: {{routers: {{{routers}}}}}"));
    }

    fn write(&mut self, text: &str) {
        self.write_files(&[("test.yml", text)]);
    }

    fn write_files(&mut self, files: &[(&str, &str)]) -> &mut Self {
        let mut delivery = UnmergedProviderConfig::default();
        for &(name, text) in [("sites.yml", SITES)].iter().chain(files) {
            let content: Result<_, Diagnostic> =
                decode_text(text.into(), name, FileFormat::Yaml, None);
            if content.is_err() {
                delivery.unloaded_files.push(UnloadedFile { name: name.into(), text: text.into() });
            }
            delivery
                .sources
                .push(ConfigFragment { name: name.into(), content: content.map(Into::into) });
        }
        let update = self.sources.merge("file".into(), delivery);
        let settings =
            parse_static_config("entryPoints: {web: {address: ':1'}, office: {address: ':2'}}");
        let run = |node: usize, updates: &[&_], policy: &FailClosedPolicy| {
            let previous = self.nodes.as_ref().map(|nodes| &nodes[node]);
            let history = EvaluationHistory { previous, restored: None };
            evaluate_with_policy(&settings, updates, &built_in_services(), history, None, 1, policy)
        };
        let control = run(0, &[&update], &FailClosedPolicy::default());
        let exported = Vec::from_iter(group_by_provider(&control).into_values());
        let updates = Vec::from_iter(exported.iter().map(|provider| provider.to_update()));
        let data = run(1, &Vec::from_iter(&updates), &FailClosedPolicy::new(&exported));
        assert_eq!(rejections::describe(&exported, &data.runtime), [""; 0], "{files:?}");
        self.nodes = Some([control, data]);
        self
    }

    /// `expected` is the router that serves a URL on the entry point `web`, or `closed`.
    #[track_caller]
    fn check(&self, url: &str, expected: &str) -> &Self {
        assert_eq!(
            self.outcomes(url),
            [expected; 2],
            "{url}: {:#?}",
            self.control_node().diagnostics
        );
        self
    }

    /// Returns what [`Self::check`] expects, for the control node and for the data node.
    fn outcomes(&self, url: &str) -> [&str; 2] {
        let uri: Uri = url.parse().expect("a URL");
        let host = HeaderValue::from_str(uri.host().expect("a host")).expect("a header value");
        let request =
            Request::new(Method::GET, uri.path().parse().expect("a target"), Authority::new(host));
        let address = "127.0.0.1:1".parse().expect("an address");
        let connection = ClientConnectionInfo::new(address, address, "web".into(), None);
        self.nodes.as_ref().expect("a run").each_ref().map(|node| {
            let routes = &node.compiled.snapshot.entry_points["web"];
            let index = if url.starts_with("https") { &routes.https } else { &routes.http };
            let route = index.find(&request, &connection).expect("a route");
            if route.is_closed() { "closed" } else { routing::split_name(&route.name).0 }
        })
    }

    fn control_node(&self) -> &EvaluatedConfig {
        &self.nodes.as_ref().expect("a run")[0]
    }
}

#[test]
fn broken_rule_claims_its_hostname_and_path_and_names_the_router_that_served() {
    let cluster = Cluster::with_routers(
        r#"admin: {rule: "Host(`shop`) && PathPrefix('/admin')", service: s}"#,
    );
    cluster.check("http://shop/admin", "closed").check("http://shop/", "shop");
    cluster.check("http://blog/admin", "blog").check("https://shop/admin", "shop-tls");
    let control = cluster.control_node();
    assert!(control.runtime.routers.keys().all(|name| !name.contains("claim")));
    let [finding] = &control.diagnostics[..] else { panic!("{:#?}", control.diagnostics) };
    assert!(finding.to_string().contains(r#""shop@file""#), "{finding}");
}

#[test]
fn broken_rule_with_a_middleware_also_claims_its_path_over_https() {
    let admin = r#"admin: {rule: "Host(`shop`) && PathPrefix('/admin')", middlewares: [a]}"#;
    let cluster = Cluster::with_routers(admin);
    cluster.check("https://shop/admin", "closed").check("https://shop/", "shop-tls");
}

#[test]
fn router_that_lost_its_guard_keeps_its_path_from_a_longer_rule() {
    let routers = |guard: &str| {
        format!(
            "site: {{rule: 'Host(`a`) || Host(`www.a`) || Host(`an-alias.example.org`)', service: s}}, \
             admin: {{rule: 'Host(`a`) && PathPrefix(`/admin`)', service: s, {guard}}}"
        )
    };
    for guard in ["middlewars: [login]", "middlewares: [{name: login}]", "options: mtls"] {
        let cluster = Cluster::with_routers(&routers(guard));
        cluster.check("http://a/admin", "closed").check("http://a/", "site");
    }
    Cluster::with_routers(&routers("colour: red")).check("http://a/admin", "site");

    let mut cluster = Cluster::with_routers(&routers("middlewares: [login]"));
    for _ in 0..2 {
        cluster.write_routers(&routers("auth: [login]"));
        cluster.check("http://a/admin", "closed");
    }
}

#[test]
fn rule_in_a_list_or_a_map_claims_its_requests() {
    for rule in ["[{a: b}, RULE]", "{value: RULE}"] {
        let rule = rule.replace("RULE", "'Host(`shop`) && Path(`/admin`)'");
        Cluster::with_routers(&format!("admin: {{rule: {rule}, service: s}}"))
            .check("http://shop/admin", "closed")
            .check("http://shop/", "shop");
    }
}

#[test]
fn leftover_loses_to_a_valid_router_with_the_same_rule() {
    let cluster = Cluster::with_routers(r#"old: {rule: "Host(`shop`, `old`)", service: s}"#);
    cluster.check("http://shop/", "shop").check("http://old/", "closed");
}

#[test]
fn empty_hostname_and_broken_catch_all_close_no_other_source() {
    let routers = r#"own: {rule: Host(`own`), service: s},
        api: {rule: "Host(``) && PathPrefix(`/api`)", service: s},
        all: {rule: "HostRegexp('.+')", priority: 99, service: s}"#;
    let cluster = Cluster::with_routers(routers);
    cluster.check("http://own/api", "closed").check("http://own/", "own");
    cluster.check("http://shop/api", "shop").check("http://shop/", "shop");
}

#[test]
fn catch_all_without_its_service_closes_no_site() {
    Cluster::with_routers("all: {rule: PathPrefix(`/`), priority: 99, service: removed}")
        .check("http://shop/", "shop");
}

#[test]
fn absent_container_steps_aside_for_a_router_with_the_same_rule() {
    let rule = "rule: Host(`shop`) && PathPrefix(`/app`)";
    let app = format!("app: {{{rule}, priority: 99, service: app@docker}}");
    Cluster::with_routers(&app).check("http://shop/app", "closed");
    Cluster::with_routers(&format!("{app}, sorry: {{{rule}, service: s}}"))
        .check("http://shop/app", "sorry");
}

#[test]
fn unknown_entry_point_claims_only_one_that_it_nearly_spells() {
    let check = |entry_points: &str, expected| {
        let router = format!(
            "admin: {{rule: PathPrefix(`/admin`), entryPoints: [{entry_points}], service: s}}"
        );
        Cluster::with_routers(&router).check("http://shop/admin", expected);
    };
    check("wbe", "closed");
    check("office, wbe", "closed");
    check("http", "shop");
    check("ofice", "shop");
    check("wss", "shop");
    check("web2", "shop");
}

#[test]
fn doubtful_scheme_means_both() {
    let router = |more: &str| format!("admin: {{rule: PathPrefix(`/admin`), service: s, {more}}}");
    for mistake in ["certResolver: le", "tls: maybe"] {
        let cluster = Cluster::with_routers(&router(mistake));
        cluster.check("http://shop/admin", "closed").check("https://shop/admin", "closed");
    }
    Cluster::with_routers(&router("middlewares: [gone]")).check("https://shop/admin", "shop-tls");
}

#[test]
fn lost_priority_is_the_highest_unless_the_router_is_meant_to_lose() {
    let check = |router: &str, expected| {
        let routers = format!(
            "broken: {{priority: high, service: s, {router}}}, \
             admin: {{rule: PathPrefix(`/admin`), priority: 500, service: s}}"
        );
        Cluster::with_routers(&routers).check("http://shop/admin", expected);
    };
    check("rule: Path(`/admin`)", "closed");
    check("rule: Host(`shop`), middlewares: [login]", "closed");
    check("rule: Host(`shop`)", "admin");
    check("rule: HostRegexp(`.+`), middlewares: [pages]", "admin");
}

#[test]
fn rule_written_as_a_mapping_keeps_its_priority() {
    let routers = "admin: {rule: {value: PathPrefix(`/admin`)}, priority: 200, service: s}, \
                   site: {rule: Host(`www`), priority: 100, service: s}";
    let cluster = Cluster::with_routers(routers);
    cluster.check("http://www/admin", "closed").check("http://www/", "site");
}

#[test]
fn file_that_has_never_loaded_claims_what_it_names_outside_comments() {
    let text = "http:\n  routers:\n    admin:\n      rule: Host(`shop`) && PathPrefix(`/admin`)\n     \
                stray: indentation\n    # rule: Host(`blog`) && Path(`/old`)\n";
    let cluster = Cluster::with_file(text);
    cluster.check("http://shop/admin", "closed").check("https://shop/admin", "closed");
    cluster.check("http://shop/", "shop").check("http://blog/old", "blog");
    let with_certificates =
        format!("{text}tls: {{options: {{default: {{clientAuth: {{caFiles: [ca]}}}}}}}}");
    Cluster::with_file(&with_certificates)
        .check("https://shop/", "closed")
        .check("http://shop/", "shop");
    let with_named =
        with_certificates.replace("{default: {", "{default: {sniStrict: true}, mtls: {");
    Cluster::with_file(&with_named).check("https://shop/", "shop-tls");
}

#[test]
fn priority_in_a_file_that_has_never_loaded_sends_no_site_to_the_catch_all() {
    for priority in ["", "      priority: 5\n"] {
        let text = format!(
            "http:\n  routers:\n    own:\n      rule: Host(`own`)\n{priority}    other:\n      \
             rule: Host(`other`)\n      priority: 9\n     stray: indentation\n"
        );
        let cluster = Cluster::with_file(&text);
        cluster.check("http://own/", "closed").check("http://shop/", "shop");
        let findings = &cluster.control_node().diagnostics;
        assert!(findings.iter().all(|it| !it.to_string().contains("~claim")), "{findings:#?}");
    }
}

#[test]
fn router_outside_its_section_claims_its_requests() {
    let admin = "admin: {rule: Host(`shop`) && Path(`/admin`), service: s}";
    for section in
        ["http: {routres: {#}}", "http: {#}", "htp: {routers: {#}}", "http: {services: {#}}"]
    {
        let cluster = Cluster::with_file(&section.replace('#', admin));
        cluster.check("http://shop/admin", "closed").check("http://shop/", "shop");
    }
    Cluster::with_file(&format!("x-unused: {{{admin}}}")).check("http://shop/admin", "shop");
}

#[test]
fn good_version_serves_only_the_newest_rule_at_the_newest_priority() {
    let mut cluster = Cluster::with_routers("app: {rule: Host(`one`), priority: 100, service: s}");
    let admin = "admin: {rule: Host(`one`) && Path(`/admin`), service: s}";
    for _ in 0..2 {
        cluster.write_routers(&format!("app: {{rule: Host(`one`), service: typo}}, {admin}"));
        cluster.check("http://one/", "app").check("http://one/admin", "admin");
    }
    cluster.write_routers("app: {rule: Host(`two`), service: typo}");
    cluster.check("http://one/", "page").check("http://two/", "closed");
    cluster.write_routers("app: {rule: Host(`one`), priority: high, service: s}");
    cluster.check("http://one/", "app");
}

#[test]
fn public_router_that_has_lost_its_path_leaves_its_site_open() {
    Cluster::with_routers("api: {rule: 'Host(`shop`) && PathRegexp(`^/(?!x)`)', service: s}")
        .check("http://shop/", "shop");
}

#[test]
fn invalid_tcp_catch_all_is_closed_only_on_the_entry_points_that_it_lists() {
    let check = |mistake: &str, is_closed: bool| {
        let text =
            format!("tcp: {{routers: {{db: {{rule: HostSNI(`*`), service: db, {mistake}}}}}}}");
        for node in Cluster::with_file(&text).nodes.iter().flatten() {
            let routers = node.compiled.snapshot.entry_points["web"].tcp.routers(false);
            assert_eq!(routers.count(), usize::from(is_closed), "{mistake}");
        }
    };
    check("listen: office", false);
    check("entryPoints: {name: office}", false);
    check("entryPoints: [web], colour: red", true);
}

#[test]
fn closed_tcp_router_hides_no_https_router_that_names_its_hostname() {
    let hidden = |hostname: &str| {
        let cluster = Cluster::with_file(&format!(
            "http: {{routers: {{any: {{rule: HostRegexp(`.+`), service: s, tls: {{}}}}}}}}
tcp: {{routers: {{ssh: {{rule: HostSNI(`{hostname}`), service: gone, tls: {{}}}}}}}}"
        ));
        Vec::from_iter(
            cluster.control_node().closed_routes.0.values().flatten().map(ToString::to_string),
        )
    };
    assert_eq!(hidden("shop"), [""; 0]);
    assert_eq!(hidden("other"), ["any@file"]);
}

#[test]
fn absent_child_passes_its_path_to_no_sibling_that_is_wider() {
    let site = "site: {rule: Host(`a`)}, rest: {rule: PathPrefix(`/`), priority: 1, parentRefs: [site], service: s}";
    let check = |rule: &str, is_closed: bool| {
        let child = format!("app: {{rule: {rule}, parentRefs: [site], service: app@docker}}");
        let cluster = Cluster::with_routers(&format!("{site}, {child}"));
        assert_eq!(
            cluster.control_node().runtime.routers["app@file"].fails_closed,
            is_closed,
            "{rule}"
        );
    };
    check("PathPrefix(`/metrics`)", true);
    check("PathPrefix(`/`)", false);
}
