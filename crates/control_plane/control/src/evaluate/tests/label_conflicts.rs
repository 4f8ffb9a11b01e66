//! Containers whose labels use the same names, from their labels to the active configuration.

use std::collections::BTreeSet;

use config::dynamic::{Configuration, Middleware};
use config::labels::Labels;
use provider_api::{DuplicateNamePolicy, SourceSet, UnmergedProviderConfig};
use routing::compile::ObjectStatus;

use super::*;
use crate::remote_configuration::export::group_by_provider;
use crate::testing::{built_in_services, parse_static_config, provider_update};

mod other_providers_and_hosts;
mod random_containers;
mod unrelated_sites;

/// A container named `service-number` or `service-on-host`. Its labels are separated by spaces, and
/// lack `traefik.`. It is stopping if its name has `-stopping`.
type Container = (String, String);

/// Returns a container with a router and a service of its own, and further labels.
fn site(name: &str, labels: &str) -> Container {
    let service = service_of(name);
    let router = format!("http.routers.{service}");
    let own = format!(
        "{router}.rule=Host(`{service}`) {router}.service={service} \
         http.services.{service}.loadbalancer.server.port=80"
    );
    (name.to_owned(), format!("{own} {labels}"))
}

/// Returns a container whose router lists the middleware `secure`, which it defines.
fn secured(name: &str, settings: &str) -> Container {
    let router = service_of(name);
    let labels =
        format!("http.routers.{router}.middlewares=secure http.middlewares.secure.{settings}");
    site(name, &labels)
}

/// Returns a container with the router `web` and the service `web`, and further labels.
fn web(name: &str, labels: &str) -> Container {
    let own = "http.routers.web.rule=Host(`web`) http.routers.web.service=web \
               http.services.web.loadbalancer.server.port=80";
    (name.to_owned(), format!("{own} {labels}"))
}

fn service_of(container: &str) -> &str {
    container.split('-').next().unwrap_or_default()
}

/// A control node with the providers `docker` and `file`, and a data node.
struct Cluster {
    static_configuration: StaticConfiguration,
    built_in: BuiltInServices,
    file: MergedProviderConfig,
    docker: SourceSet,
    control_node: Option<EvaluatedConfig>,
    data_node: Option<EvaluatedConfig>,
}

impl Cluster {
    fn new() -> Self {
        Self::with("{}", "{}")
    }

    fn with(entry_point_defaults: &str, file: &str) -> Self {
        let settings =
            format!("entryPoints: {{web: {{address: ':80', http: {entry_point_defaults}}}}}");
        Self {
            static_configuration: parse_static_config(&settings),
            built_in: built_in_services(),
            file: provider_update("file", file),
            docker: SourceSet::default(),
            control_node: None,
            data_node: None,
        }
    }

    /// Runs these containers, oldest first, and returns the routes, which both nodes must agree on.
    fn run(&mut self, containers: &[Container]) -> Vec<Route> {
        let duplicate_policy = DuplicateNamePolicy::Replicas;
        let mut delivery = UnmergedProviderConfig { duplicate_policy, ..Default::default() };
        for container in containers {
            delivery.add_instance(&container.0, service_of(&container.0), decode(container));
            let host = container.0.split_once("-on-").map(|(_, host)| host.to_owned());
            let is_stopping = container.0.contains("-stopping");
            delivery.stopping_sources.extend(is_stopping.then(|| container.0.as_str().into()));
            delivery.hosts.extend(host.map(|host| (container.0.as_str().into(), host)));
        }
        let docker = self.docker.merge("docker".into(), delivery);
        let Self { static_configuration: settings, built_in, .. } = &*self;
        let docker =
            resolve_conflicts(&docker, &[&self.file], settings, built_in).unwrap_or(docker);
        let previous = self.control_node.as_ref();
        let control = evaluate_next(settings, &[&self.file, &docker], built_in, previous, None, 1);

        let exported: Vec<_> = group_by_provider(&control).into_values().collect();
        let updates: Vec<_> = exported.iter().map(|provider| provider.to_update()).collect();
        let updates: Vec<_> = updates.iter().collect();
        let history = EvaluationHistory { previous: self.data_node.as_ref(), restored: None };
        let policy = FailClosedPolicy::new(&exported);
        let data = evaluate_with_policy(settings, &updates, built_in, history, None, 1, &policy);

        let routes = active_routes(&control);
        assert_eq!(active_routes(&data), routes, "on the data node: {containers:#?}");
        self.control_node = Some(control);
        self.data_node = Some(data);
        routes
    }

    /// Expects these routes, as `router [middlewares] [servers]`.
    #[track_caller]
    fn check(&mut self, containers: &[Container], expected: &[&str]) -> &mut Self {
        let describe = |Route { router, middlewares, servers, .. }: &Route| {
            format!("{router} [{}] [{}]", middlewares.join(" "), servers.join(" "))
        };
        assert_eq!(self.run(containers).iter().map(describe).collect::<Vec<_>>(), expected);
        self
    }

    fn evaluated(&self) -> &EvaluatedConfig {
        self.control_node.as_ref().expect("containers have run")
    }

    fn findings(&self) -> Vec<String> {
        self.evaluated().diagnostics.iter().map(ToString::to_string).collect()
    }
}

/// Decodes labels. The container's name is its address, unless the name ends with `down`. A service
/// named `implicit` counts as its default service.
fn decode((name, labels): &Container) -> Arc<config::decode_dynamic::DecodedConfig> {
    let labels: Vec<String> =
        labels.split_whitespace().map(|label| format!("traefik.{label}")).collect();
    let pairs: BTreeMap<_, _> = labels.iter().filter_map(|label| label.split_once('=')).collect();
    let mut content = Labels::new(name, "traefik", pairs).decode().objects;
    let Configuration { http, tcp, udp, .. } = &mut content.configuration;
    let without_rule = http.routers.iter().filter(|(_, router)| router.rule.is_empty());
    content.routers_with_default_rule = without_rule.map(|(name, _)| name.clone()).collect();
    for router in http.routers.values_mut().filter(|router| router.rule.is_empty()) {
        Arc::make_mut(router).rule = format!("Host(`{name}`)");
    }
    let count = usize::from(!name.ends_with("down"));
    for service in http.services.values_mut() {
        let servers = &mut Arc::make_mut(service).load_balancer.get_or_insert_default().servers;
        servers.resize_with(count, Default::default);
        servers.iter_mut().for_each(|server| server.url = format!("http://{name}:80"));
    }
    for service in tcp.services.values_mut() {
        let servers = &mut service.load_balancer.get_or_insert_default().servers;
        servers.resize_with(count, Default::default);
        servers.iter_mut().for_each(|server| server.address = format!("{name}:80"));
    }
    for service in udp.services.values_mut() {
        let servers = &mut service.load_balancer.get_or_insert_default().servers;
        servers.resize_with(count, Default::default);
        servers.iter_mut().for_each(|server| server.address = format!("{name}:80"));
    }
    content
        .default_services
        .push((config::decode_dynamic::ConfigObjectKind::Service, "implicit".to_owned()));
    Arc::new(content)
}

/// An enabled router, with all middlewares and containers that its requests reach.
#[derive(Debug, PartialEq)]
struct Route {
    /// Without `@docker`. TCP routers start with `tcp:`.
    router: String,
    rule: String,
    /// The range of an allowlist, `denied`, or the kind.
    middlewares: Vec<String>,
    servers: Vec<String>,
}

fn active_routes(evaluated: &EvaluatedConfig) -> Vec<Route> {
    let merged = evaluated.merged();
    let Configuration { http, tcp, .. } = &merged.configuration;
    let status = &evaluated.compiled.runtime_status;
    let host = |url: &str| url.trim_start_matches("http://").trim_end_matches(":80").to_owned();
    let mut routes = Vec::new();
    for (name, router) in &http.routers {
        if status.routers[name].status == ObjectStatus::Disabled {
            continue;
        }
        let mut names = merged.flatten_chain(name, &router.middlewares);
        let mut servers = Vec::new();
        let mut pending = vec![routing::qualify(&router.service, name).into_owned()];
        while let Some(name) = pending.pop() {
            let Some(service) = http.services.get(&name) else { continue };
            names.extend(merged.flatten_chain(&name, &service.middlewares));
            let own = service.load_balancer.iter().flat_map(|balancer| &balancer.servers);
            servers.extend(own.map(|server| host(&server.url)));
            pending.extend(service.children().map(str::to_owned));
        }
        let middlewares = names.iter().map(|name| describe(&http.middlewares[name])).collect();
        let rule = router.rule.clone();
        routes.push(Route { router: name.replace("@docker", ""), rule, middlewares, servers });
    }
    for (name, router) in &tcp.routers {
        if status.tcp_routers[name].status == ObjectStatus::Disabled {
            continue;
        }
        let describe = |middleware: &String| {
            let middleware = &tcp.middlewares[&*routing::qualify(middleware, name)];
            let range = middleware.ip_allow_list.as_ref().map(|list| &*list.source_range[0]);
            range.unwrap_or("inFlightConn").replace("255.255.255.255", "denied")
        };
        let balancer = &tcp.services[&*routing::qualify(&router.service, name)].load_balancer;
        let servers = balancer.iter().flat_map(|balancer| &balancer.servers);
        routes.push(Route {
            router: format!("tcp:{}", name.replace("@docker", "")),
            rule: router.rule.clone(),
            middlewares: router.middlewares.iter().map(describe).collect(),
            servers: servers.map(|server| host(&server.address)).collect(),
        });
    }
    routes
}

fn describe(middleware: &Middleware) -> String {
    match middleware.kind() {
        "respond" => "denied".to_owned(),
        "ipAllowList" => {
            let settings = serde_json::to_value(middleware).expect("JSON");
            settings["ipAllowList"]["sourceRange"][0].as_str().expect("a range").to_owned()
        }
        kind => kind.to_owned(),
    }
}

const HEADERS: &str = "headers.framedeny=true";
const ALLOW_1: &str = "ipallowlist.sourcerange=::1";
const ALLOW_2: &str = "ipallowlist.sourcerange=::2";
const USES_SECURE: &str =
    "http: {routers: {f: {rule: Host(`f`), middlewares: [secure@docker], service: noop@internal}}}";
const WEB_ALLOWS_2: &str =
    "http.routers.web.middlewares=lan http.middlewares.lan.ipallowlist.sourcerange=::2";

#[test]
fn router_uses_its_own_containers_definition_when_middleware_names_conflict() {
    let mut cluster = Cluster::new();
    let containers = [secured("blog", HEADERS), secured("vault", "basicauth.users=a:b")];
    cluster.check(&containers, &["blog [headers] [blog]", "vault [basicAuth] [vault]"]);
    assert_eq!(
        cluster.findings(),
        ["warning: vault traefik.http.middlewares.secure.basicauth.users: middleware \
          \"secure@docker\": is defined differently at blog \
          traefik.http.middlewares.secure.headers.framedeny; its own routers use this definition \
          as \"secure~vault\", and all other references deny all requests (rename one of them, \
          unless this is a rolling update)"]
    );
}

#[test]
fn identical_middleware_definitions_are_not_renamed() {
    let mut cluster = Cluster::with("{}", USES_SECURE);
    cluster.run(&[secured("a", ALLOW_1), secured("b", ALLOW_2)]);
    let containers = [secured("a-1", ALLOW_1), secured("a-2", ALLOW_1), secured("b", ALLOW_1)];
    cluster.check(&containers, &["a [::1] [a-1 a-2]", "b [::1] [b]", "f@file [::1] []"]);
    let middlewares = &cluster.evaluated().configuration().http.middlewares;
    assert_eq!(middlewares.keys().collect::<Vec<_>>(), ["secure@docker"]);
    assert!(cluster.findings().is_empty());
}

#[test]
fn router_using_middleware_that_other_containers_define_differently_is_denied() {
    let user = site("c", "http.routers.c.middlewares=secure");
    let mut cluster = Cluster::with("{}", USES_SECURE);
    cluster.check(
        &[secured("a", HEADERS), user.clone()],
        &["a [headers] [a]", "c [headers] [c]", "f@file [headers] []"],
    );
    cluster.check(
        &[secured("a", HEADERS), user, secured("b", ALLOW_2)],
        &["a [headers] [a]", "b [::2] [b]", "c [denied] [c]", "f@file [denied] []"],
    );
    assert!(cluster.findings()[0].starts_with("error: "), "{:?}", cluster.findings());
}

#[test]
fn an_ambiguous_tcp_middleware_in_use_is_an_error() {
    let allow = |name: &str, settings| (name.to_owned(), format!("tcp.middlewares.lan.{settings}"));
    let file = "tcp:
      routers: {f: {rule: HostSNI(`*`), middlewares: [lan@docker], service: f}}
      services: {f: {loadBalancer: {servers: [{address: 'f:80'}]}}}";
    let mut cluster = Cluster::with("{}", file);
    cluster.check(&[allow("a", ALLOW_1), allow("b", ALLOW_2)], &["tcp:f@file [denied] [f]"]);
    assert!(cluster.findings()[0].starts_with("error: "), "{:?}", cluster.findings());
}

#[test]
fn entry_point_middleware_with_conflicting_definitions_denies_requests() {
    for name in ["secure", "secure@docker"] {
        Cluster::with(&format!("{{middlewares: [{name}]}}"), "{}").check(
            &[secured("a", ALLOW_1), secured("b", HEADERS)],
            &["a [denied ::1] [a]", "b [denied headers] [b]"],
        );
    }
}

#[test]
fn oldest_definition_wins_conflicts_without_access_control() {
    Cluster::with("{}", USES_SECURE).check(
        &[secured("a", HEADERS), secured("b", "compress=true")],
        &["a [headers] [a]", "b [compress] [b]", "f@file [headers] []"],
    );
}

#[test]
fn shared_middleware_keeps_old_settings_until_old_container_stops() {
    let old = secured("login-1", ALLOW_1);
    let new = secured("login-2", ALLOW_2);
    Cluster::with("{}", USES_SECURE)
        .check(&[old, new.clone()], &["f@file [::1] []", "login [::1] [login-1]"])
        .check(&[new], &["f@file [::2] []", "login [::2] [login-2]"]);
}

#[test]
fn containers_with_same_routers_share_load_balancer_and_oldest_middleware() {
    let version = |name, settings| web(name, &format!("http.middlewares.secure.{settings}"));
    Cluster::with("{}", USES_SECURE).check(
        &[version("blue", ALLOW_1), version("green", ALLOW_2)],
        &["f@file [::1] []", "web [] [blue green]"],
    );
}

#[test]
fn replica_with_conflicting_headers_middleware_stays_in_the_load_balancer() {
    let version = |name, settings| {
        let (name, labels) = secured(name, settings);
        (name, format!("{labels} http.services.a.middlewares=secure"))
    };
    Cluster::new().check(
        &[version("a-1", HEADERS), version("a-2", "headers.browserxssfilter=true")],
        &["a [headers headers] [a-1 a-2]"],
    );
}

#[test]
fn running_replica_wins_middleware_conflict_over_replica_without_server() {
    Cluster::new()
        .check(&[secured("a-down", ALLOW_1), secured("a-2", ALLOW_2)], &["a [::2] [a-2]"]);
}

#[test]
fn a_container_gets_no_requests_from_a_router_that_lacks_its_access_control() {
    for labels in [
        WEB_ALLOWS_2,
        "http.routers.web.middlewares=login@file",
        "http.routers.web.tls.options=mtls@file",
        "http.routers.web.entrypoints=internal",
        "http.routers.web.rule=Host(`web`)&&ClientIP(`::1`)",
        "http.routers.web.midlewares=login",
        "http.services.web.middlewares=login@file",
    ] {
        let routes = Cluster::new().run(&[web("a", ""), web("b", labels)]);
        assert_eq!(routes[0].servers, ["a"], "{labels}");
    }
    Cluster::new().check(&[web("a", WEB_ALLOWS_2), web("b", "")], &["web [::2] [a b]"]);
}

#[test]
fn new_replica_joins_under_the_old_rule_if_it_has_only_one_router() {
    let renamed = web("a-2", "http.routers.web.rule=Host(`new`)");
    Cluster::new().check(&[web("a-1", ""), renamed], &["web [] [a-1 a-2]"]);
}

/// Returns a replica with an open router, and another one for a path.
fn with_path(name: &str, path: &str, labels: &str) -> Container {
    let router =
        format!("http.routers.path.rule=Host(`web`)&&Path(`{path}`) http.routers.path.service=web");
    web(name, &format!("{router} {labels}"))
}

#[test]
fn new_replica_keeps_a_router_whose_requests_the_old_one_lacks() {
    let blocks = "http.routers.path.service=noop@internal";
    let mut cluster = Cluster::new();
    cluster.check(
        &[with_path("a-1", "/old", blocks), with_path("a-2", "/newer", blocks)],
        &["path [] []", "path~a [] []", "web [] [a-1 a-2]"],
    );
    let routers = &cluster.evaluated().configuration().http.routers;
    assert_eq!(routers["path~a@docker"].priority, 25, "that of the old rule");
}

#[test]
fn new_replica_waits_if_its_changed_router_cannot_serve_beside_the_old_one() {
    let guard = format!("http.routers.path.middlewares=lan http.middlewares.lan.{ALLOW_2}");
    let outranks_sibling = "http.routers.path.priority=99 http.routers.new.priority=50 \
                            http.routers.new.rule=Host(`web`) http.routers.new.service=web";
    for labels in [&guard, "http.routers.path.midlewares=lan", outranks_sibling] {
        let routes =
            Cluster::new().run(&[with_path("a-1", "/old", ""), with_path("a-2", "/new", labels)]);
        assert!(routes.iter().all(|route| route.servers == ["a-1"]), "{labels}: {routes:?}");
    }
}

#[test]
fn stopping_container_loses_every_conflict() {
    let stopping = ("a-stopping".to_owned(), format!("http.middlewares.secure.{ALLOW_1}"));
    Cluster::with("{}", USES_SECURE)
        .check(std::slice::from_ref(&stopping), &["f@file [::1] []"])
        .check(&[stopping.clone(), secured("a-2", ALLOW_2)], &["a [::2] [a-2]", "f@file [::2] []"])
        .check(&[stopping, secured("b", ALLOW_2)], &["b [::2] [b]", "f@file [::2] []"]);
}

#[test]
fn file_service_cannot_bypass_container_access_control() {
    let file =
        "http: {services: {both: {weighted: {services: [{name: a@docker}, {name: b@docker}]}}}}";
    let version = |name: &str, labels: &str| {
        let router = "http.routers.web.rule=Host(`web`) http.routers.web.service=both@file";
        let service = format!("http.services.{name}.loadbalancer.server.port=80");
        (name.to_owned(), format!("{router} {service} {labels}"))
    };
    Cluster::with("{}", file)
        .check(&[version("a", ""), version("b", WEB_ALLOWS_2)], &["web [] [a]"]);
}

#[test]
fn same_named_routers_of_two_containers_are_both_kept_with_their_own_allowlists() {
    let with_admin = |name: &str, settings: &str| {
        let labels = format!(
            "http.routers.admin.rule=Host(`{name}`)&&Path(`/admin`) http.routers.admin.service={name} \
             http.routers.admin.middlewares=lan http.middlewares.lan.{settings}"
        );
        site(name, &labels)
    };
    Cluster::new().check(
        &[with_admin("a", ALLOW_1), with_admin("b", ALLOW_2)],
        &["a [] [a]", "admin [::1] [a]", "admin~b [::2] [b]", "b [] [b]"],
    );
}

#[test]
fn router_with_service_level_allowlist_is_renamed_not_dropped_on_conflict() {
    let labels = format!(
        "http.routers.web.rule=Host(`b`)&&Path(`/admin`) http.routers.web.service=admin \
         http.services.admin.middlewares=lan http.middlewares.lan.{ALLOW_2}"
    );
    Cluster::new()
        .check(&[web("a", ""), site("b", &labels)], &["b [] [b]", "web [] [a]", "web~b [::2] [b]"]);
}

#[test]
fn same_named_services_with_different_allowlists_are_not_merged() {
    let user = |name: &str, labels: &str| {
        let router = format!("http.routers.{}", service_of(name));
        let own = format!(
            "{router}.rule=Host(`{router}`) {router}.service=app@docker \
             http.services.app.loadbalancer.server.port=80"
        );
        (name.to_owned(), format!("{own} {labels}"))
    };
    let protected = format!("http.services.app.middlewares=lan http.middlewares.lan.{ALLOW_2}");
    Cluster::new().check(
        &[user("a", ""), user("b-1", &protected), user("b-2", &protected)],
        &["a [] [a]", "b [::2] [b-1 b-2]"],
    );
}

#[test]
fn broken_middleware_never_falls_back_to_another_container() {
    for broken in ["ipallowlist.sourcerange=x", "basicauth.usres=a:b"] {
        Cluster::new()
            .check(&[secured("a", HEADERS)], &["a [headers] [a]"])
            .check(&[secured("b", broken)], &[])
            .check(&[secured("b", broken)], &[])
            .check(&[secured("a", HEADERS), secured("b", broken)], &["a [headers] [a]"])
            .check(&[secured("b", broken)], &[]);
        // The file's router keeps the deleted middleware active.
        Cluster::with("{}", USES_SECURE)
            .check(&[secured("a", HEADERS)], &["a [headers] [a]", "f@file [headers] []"])
            .check(&[], &["f@file [headers] []"])
            .check(&[secured("b", broken)], &[]);
    }
}

#[test]
fn broken_router_never_falls_back_to_another_container() {
    let broken = web("b", "http.routers.web.rule=Host(`b`) http.routers.web.middlewares=missing");
    Cluster::new().check(&[web("a", ""), broken.clone()], &["web [] [a]"]).check(&[broken], &[]);
}

#[test]
fn new_replica_with_invalid_middleware_uses_last_good_version_unless_it_is_a_guard() {
    Cluster::new()
        .check(&[secured("a-1", HEADERS)], &["a [headers] [a-1]"])
        .check(&[secured("a-2", "headers.framedeny=x")], &["a [headers] [a-2]"])
        .check(&[secured("a-3", ALLOW_1)], &["a [::1] [a-3]"])
        .check(&[secured("a-4", "ipallowlist.sourcerange=x")], &[]);
}

#[test]
fn name_conflict_with_circular_chain_disables_only_the_users_of_that_chain() {
    Cluster::with("{}", USES_SECURE).check(
        &[secured("a", "chain.middlewares=secure,secure"), secured("b", HEADERS)],
        &["b [headers] [b]"],
    );
}

#[test]
fn older_container_without_an_address_takes_no_router_name() {
    let suffix = provider_api::WITHOUT_ADDRESS_SUFFIX;
    let labels = format!("http.routers.web.rule=Host(`web`) http.routers.web.service=jobs{suffix}");
    Cluster::new().check(&[("jobs".to_owned(), labels), web("a", "")], &["web [] [a]"]);
}
