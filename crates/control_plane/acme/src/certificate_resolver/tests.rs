use config::dynamic::{CertificateAndStores, TlsConfiguration};
use config::static_config::HttpChallenge;
use rcgen::{CertificateParams, KeyPair};
use routing::compile::RuntimeStatus;
use storage::store::{MemoryStore, Store};
use testkit::temp_dir::TempDir;
use testkit::upstream::{MockReply, MockUpstream, RequestLog, UpstreamSpec};
use tls::CertificateStore;
use tokio::sync::watch;

use crate::abandoned_certificates::AbandonedCertificates;
use crate::certificate_cleanup::CertificateCleanup;
use crate::order_attempt::run_order;
use crate::order_store::OrderStore;
use crate::replication::{CertificateReplicator, ClusterUpdate, SharedCertificate};

use super::*;

const DAY: Duration = Duration::from_secs(86400);

fn resolver(folder: &TempDir) -> CertificateResolver {
    let settings = Acme {
        ca_server: "https://ca.example/directory".to_owned(),
        http_challenge: Some(HttpChallenge::default()),
        ..Acme::default()
    };
    let storage = Rc::new(AcmeStorage::open(&folder.0.join("acme.json").to_string_lossy()));
    let answers = Rc::new(TlsAlpnCertificates::new(watch::Sender::default().subscribe(), None));
    CertificateResolver::new("le", &settings, storage, &folder.0, &Arc::default(), &answers)
}

/// A certificate that was issued some days ago, for some days.
fn issued(names: &[&str], ago: u32, life: u32) -> IssuedCertificate {
    let key = KeyPair::generate().expect("a key");
    let names: Vec<String> = names.iter().map(|&name| name.to_owned()).collect();
    let mut params = CertificateParams::new(names).expect("names");
    params.not_before = (SystemTime::now() - DAY * ago).into();
    params.not_after = (SystemTime::now() - DAY * ago + DAY * life).into();
    let chain = params.self_signed(&key).expect("a certificate").pem();
    let info = ChainInfo::from_pem(chain.as_bytes()).expect("facts");
    IssuedCertificate { chain, key: key.serialize_pem(), info, ca_host: "ca.example".to_owned() }
}

/// What is due for a router that wants these names, as names and whether it is a renewal.
fn due(
    wanted: &[&str],
    own: &[IssuedCertificate],
    served: &[IssuedCertificate],
) -> Vec<(String, bool)> {
    let folder = TempDir::create("acme-due").expect("a folder");
    let certificate = |issued: &IssuedCertificate| CertificateAndStores {
        cert_file: issued.chain.clone(),
        key_file: issued.key.clone(),
        stores: Vec::new(),
    };
    let certificates = served.iter().map(certificate).collect();
    let served = TlsConfiguration { certificates, ..TlsConfiguration::default() };
    let (certificates, _) = CertificateStore::load(&served, None);
    let runtime = RuntimeStatus { certificates: Some(certificates), ..RuntimeStatus::default() };
    let state = ControlPlaneState { runtime: runtime.into(), ..ControlPlaneState::default() };
    let names = wanted.iter().map(|&name| name.to_owned()).collect();
    let wanted = [RequestedDomains { names, requester: String::new() }];
    let now = SystemTime::now();
    let due = resolver(&folder).due_orders(&state, &wanted, own, &BTreeMap::new(), now);
    due.into_iter().map(|due| (due.names.join(" "), due.replaces.is_some())).collect()
}

#[test]
fn unused_domains_are_dropped_at_renewal() {
    let both = issued(&["a.org", "b.org"], 80, 90);
    let renewal = |names: &str| vec![(names.to_owned(), true)];
    let check = |wanted: &[&str], own: &[&IssuedCertificate], expected: &[(String, bool)]| {
        let own: Vec<IssuedCertificate> = own.iter().copied().cloned().collect();
        assert_eq!(due(wanted, &own, &own), expected);
    };
    check(&["a.org", "b.org"], &[&both], &renewal("a.org b.org"));
    check(&["a.org"], &[&both], &renewal("a.org"));
    check(&["c.org"], &[&both], &[("c.org".to_owned(), false)]);
    // A node may have the old one for a while beside the one that took its place.
    let alone = issued(&["a.org"], 1, 90);
    check(&["a.org"], &[&both, &alone], &renewal("a.org"));
    check(
        &["a.org", "b.org"],
        &[&both, &alone],
        &[renewal("a.org b.org"), renewal("a.org")].concat(),
    );
}

#[test]
fn external_certificate_prevents_order_until_near_expiry() {
    let order = [("a.org".to_owned(), false)];
    assert_eq!(due(&["a.org"], &[], &[issued(&["a.org"], 60, 90)]), []);
    assert_eq!(due(&["a.org"], &[], &[issued(&["a.org"], 84, 90)]), order);
    assert_eq!(due(&["a.org"], &[], &[issued(&["a.org"], 100, 90)]), order);
    assert_eq!(due(&["a.org"], &[], &[issued(&["*.org"], 5, 6)]), []);
}

#[test]
fn wildcard_that_fails_to_renew_without_dns_prevents_orders_until_near_expiry() {
    let folder = TempDir::new("acme-wildcard");
    let wanted = [RequestedDomains { names: vec!["x.a.org".to_owned()], requester: String::new() }];
    let mut state = OrderState::default();
    state.record_failure(&AcmeError::rejected("no such challenge"), SystemTime::now());
    let failing = BTreeMap::from([(("le".to_owned(), vec!["*.a.org".to_owned()]), state)]);
    let check = |own: &[IssuedCertificate], states: &BTreeMap<_, _>, expected: &[&str]| {
        let now = SystemTime::now();
        let due = resolver(&folder).due_orders(&Default::default(), &wanted, own, states, now);
        assert_eq!(Vec::from_iter(due.iter().map(|due| &due.names[0])), expected);
    };
    let wildcard = |age| issued(&["*.a.org"], age, 90);
    check(&[wildcard(84)], &BTreeMap::new(), &["*.a.org"]);
    check(&[wildcard(80)], &failing, &["*.a.org"]);
    check(&[wildcard(84)], &failing, &["x.a.org", "*.a.org"]);
    check(&[wildcard(84), issued(&["x.a.org"], 0, 90)], &failing, &["x.a.org"]);
}

/// Starts an order at a CA that only has a directory. Returns whether it was sent.
async fn is_ordered(
    replaced: Option<IssuedCertificate>,
    arrival: Option<IssuedCertificate>,
) -> bool {
    let folder = TempDir::create("acme-arrival").expect("a folder");
    let reply = vec![MockReply { body: Some("{}".to_owned()), ..MockReply::default() }];
    let spec = UpstreamSpec { reply, ..UpstreamSpec::default() };
    let authority = MockUpstream::start_plaintext(spec, &RequestLog::default()).expect("a CA");
    let mut resolver = resolver(&folder);
    resolver.settings.key_type = "EC256".to_owned();
    resolver.contact = None;
    let settings = Acme {
        tls_challenge: Some(Default::default()),
        ca_server: format!("http://{}/", authority.address()),
        ..Acme::default()
    };
    let answers = Rc::new(TlsAlpnCertificates::new(watch::Sender::default().subscribe(), None));
    resolver.solver = ChallengeSolver::new(&settings, &Arc::default(), &answers);
    let key = Rc::new(AccountKey::generate().expect("a key"));
    let client =
        AcmeClient::connect(&settings, key, resolver.storage.clock()).await.expect("a directory");
    resolver.client = Mutex::new(Some(Rc::new(client)));
    let (resolver, names) = (Rc::new(resolver), vec!["a.invalid".to_owned()]);
    replaced.iter().for_each(|it| _ = resolver.adopt_certificate(&names, it));
    let (key, store) = (("le".to_owned(), names.clone()), OrderStore::new(&folder.0, None));
    let order =
        run_order(Rc::clone(&resolver), key, OrderState::new(&names), replaced, store.into());
    arrival.iter().for_each(|it| _ = resolver.adopt_certificate(&it.info.names, it));
    matches!(order.await, TaskOutcome::Attempt(_))
}

#[tokio::test]
async fn order_is_dropped_only_if_a_newer_certificate_arrives_meanwhile() {
    let aged = |days| Some(issued(&["a.invalid"], days, 90));
    assert!(!is_ordered(None, aged(0)).await);
    assert!(!is_ordered(aged(10), aged(0)).await);
    assert!(is_ordered(aged(10), None).await);
    assert!(is_ordered(aged(10), aged(20)).await);
    assert!(is_ordered(None, Some(issued(&["b.invalid"], 0, 90))).await);
}

#[tokio::test]
async fn newer_certificate_replaces_older_despite_earlier_expiry() {
    let folder = TempDir::create("acme-shorter").expect("a folder");
    let (old, new) = (issued(&["a.org"], 10, 90), issued(&["a.org"], 0, 6));
    let resolver = resolver(&folder);
    let names = &new.info.names;
    assert!(resolver.adopt_certificate(names, &old) && resolver.adopt_certificate(names, &new));
    assert!(!resolver.adopt_certificate(names, &old));
    assert_eq!(resolver.storage.certificates("le")[..], *std::slice::from_ref(&new));

    // Nor does the old one come back to others, whoever shares it again.
    let store = Arc::new(MemoryStore::default());
    let links = CertReplicationHandles::for_test(store.clone(), 0);
    let records = OrderStore::new(&folder.0, Some(&links));
    let subject = ("le".to_owned(), names.clone());
    let mut numbers = Vec::new();
    for issued in [&old, &new, &old] {
        records.share_certificate(&subject, issued, &resolver.settings.ca_server).await;
        let objects = store.list("certificates/").await.expect("a list");
        numbers.push(objects[0].value["notAfter"].as_u64());
    }
    assert!(numbers[0] < numbers[1] && numbers[1] == numbers[2], "{numbers:?}");
    let objects = store.list("certificates/").await.expect("a list");
    let shared: SharedCertificate =
        serde_json::from_value(objects[0].value.clone()).expect("a certificate");
    assert_eq!(shared.chain, new.chain);

    // One of the authority that is configured goes first, whatever dates another one writes.
    let other =
        IssuedCertificate { ca_host: "other.example".to_owned(), ..issued(&["a.org"], 0, 90) };
    assert!(!resolver.adopt_certificate(names, &other));
}

/// Takes everything that other nodes share. Gives the names of the certificates that a node has then.
async fn take_all(resolver: &CertificateResolver, links: &CertReplicationHandles) -> Vec<String> {
    for shared in CertificateReplicator::new(links).next_updates().await {
        match shared {
            ClusterUpdate::Certificate { names, issued, .. } => {
                resolver.adopt_certificate(&names, &issued);
            }
            ClusterUpdate::Replacement { names, issued, .. } => {
                resolver.apply_replacement(&names, &issued)
            }
            ClusterUpdate::Account { .. }
            | ClusterUpdate::Order { .. }
            | ClusterUpdate::OnDemandEvent(_)
            | ClusterUpdate::RecentOrders(_)
            | ClusterUpdate::Nothing => {}
        }
    }
    let own = resolver.storage.certificates("le");
    own.iter().map(|issued| issued.info.names.join(" ")).collect()
}

#[tokio::test]
async fn certificate_with_fewer_domains_replaces_old_on_all_nodes() {
    let folder = TempDir::create("acme-fewer").expect("a folder");
    let resolver = resolver(&folder);
    let store = Arc::new(MemoryStore::default());
    let links = CertReplicationHandles::for_test(store, 0);
    let records = OrderStore::new(&folder.0, Some(&links));
    let subject = |names: &[&str]| ("le".to_owned(), names.iter().map(|&it| it.into()).collect());
    let share = async |names: &[&str], issued: &IssuedCertificate| {
        records.share_certificate(&subject(names), issued, &resolver.settings.ca_server).await;
    };
    let old = issued(&["a.org", "b.org", "c.org"], 80, 90);
    // As a router names them.
    share(&["b.org", "a.org", "c.org"], &old).await;
    assert_eq!(take_all(&resolver, &links).await, ["a.org b.org c.org"]);

    let fewer = issued(&["a.org", "b.org"], 20, 90);
    share(&["a.org", "b.org"], &fewer).await;
    records.share_replacement(&subject(&["a.org", "b.org"]), &old, &fewer).await;
    assert_eq!(take_all(&resolver, &links).await, ["a.org b.org"]);
    let fewest = issued(&["a.org"], 10, 90);
    share(&["a.org"], &fewest).await;
    records.share_replacement(&subject(&["a.org"]), &fewer, &fewest).await;
    assert_eq!(take_all(&resolver, &links).await, ["a.org"]);

    // A node that was away has the first one still, and shares it again.
    share(&["a.org", "b.org", "c.org"], &old).await;
    let names = &old.info.names;
    resolver.storage.put_certificate("le", names, &old, None).expect("a written file");
    assert_eq!(take_all(&resolver, &links).await, ["a.org"]);

    // Somebody wants the names again.
    share(&["a.org", "b.org"], &issued(&["a.org", "b.org"], 0, 90)).await;
    assert_eq!(take_all(&resolver, &links).await, ["a.org", "a.org b.org"]);
}

/// Stored orders have the fingerprint. With another one, an upgrade would skip their backoff.
#[test]
fn resolver_settings_hash_is_stable_across_releases() {
    let folder = TempDir::create("fingerprints").expect("a directory");
    let check = |settings: serde_json::Value, expected: &str| {
        let settings = Acme {
            ca_server: "https://127.0.0.1:1/".to_owned(),
            storage: "certs/".to_owned(),
            ..serde_json::from_value(settings).expect("valid settings")
        };
        let storage = Rc::clone(&resolver(&folder).storage);
        let answers = Rc::new(TlsAlpnCertificates::new(watch::Sender::default().subscribe(), None));
        let built = CertificateResolver::new(
            "le",
            &settings,
            storage,
            &folder.0,
            &Arc::default(),
            &answers,
        );
        assert_eq!(built.settings_hash, expected);
    };
    check(serde_json::json!({}), "FMyEUFTDrXxfnrFz6pxSGLn_ztX0_EXZkOgNNdcrUPo");
    let all_sections = serde_json::json!({
        "email": "o'n@a.test",
        "emailAddresses": ["a@a.test", "b@a.test"],
        "eab": {"kid": "k", "hmacEncoded": "aA"},
        "dnsChallenge": {
            "provider": "manual",
            "delayBeforeCheck": "1s",
            "resolvers": ["127.0.0.1:1"],
            "propagation": {"disableANSChecks": true, "delayBeforeChecks": "2s"},
        },
        "httpChallenge": {"entryPoint": "web"},
        "tlsChallenge": {"delay": "3s"},
        "onDemand": {"names": ["*.a.test"]},
    });
    check(all_sections, "HeGSesVVWXo-CT4boQlxmEkinrdnjkrbFJKlH-OWDeU");
}

/// The resolver `staging` has a certificate for `a.org` and `b.org`. The routers have these
/// resolvers and rules. Returns whether `le` ignores the certificate, and whether it is withheld
/// once `le` has one for `a.org`.
async fn is_abandoned(
    staging_ca: &str,
    routers: &[(&str, &str)],
    has_failing_provider: bool,
) -> (bool, bool) {
    let folders = [(); 2].map(|()| TempDir::new("acme-staging"));
    let mut staging = resolver(&folders[0]);
    staging.name = "staging".to_owned();
    staging.settings.ca_server = format!("https://{staging_ca}/");
    let old =
        IssuedCertificate { ca_host: staging_ca.to_owned(), ..issued(&["a.org", "b.org"], 1, 90) };
    staging.adopt_certificate(&old.info.names, &old);
    let mut runtime = RuntimeStatus::default();
    for (name, rule) in routers {
        let tls =
            config::dynamic::RouterTls { cert_resolver: (*name).to_owned(), ..Default::default() };
        let router = config::dynamic::Router { tls: Some(tls), ..Default::default() }.into();
        let rule =
            rule_language::Rule::parse(rule, rule_language::RuleSyntax::V3).ok().map(Arc::new);
        let info = routing::compile::RouterInfo { router, rule, ..Default::default() };
        runtime.routers.insert((*name).to_owned(), info);
    }
    let mut provider = provider_api::ProviderStatusReport::starting("docker".into());
    provider.record_health(
        has_failing_provider.then(|| config::Diagnostic::error("unreachable-provider", "down")),
    );
    let state = ControlPlaneState {
        runtime: runtime.into(),
        generation: 1,
        providers: vec![provider],
        ..Default::default()
    };
    let resolvers = [staging, resolver(&folders[1])].map(Rc::new);
    let is_ignored = || !resolvers[1].ignored_certificates.borrow().is_empty();
    let mut abandoned = AbandonedCertificates::default();
    let pause = abandoned.update(&resolvers, &state, SystemTime::now());
    assert!(!is_ignored(), "a router may come back");
    tokio::time::advance(pause.unwrap_or(DAY)).await;
    abandoned.update(&resolvers, &state, SystemTime::now());
    assert!(abandoned.replaced.is_empty(), "it serves until the new one arrives");
    let new = issued(&["a.org"], 0, 6);
    resolvers[1].adopt_certificate(&new.info.names, &new);
    abandoned.update(&resolvers, &state, SystemTime::now());
    (is_ignored(), abandoned.replaced.contains(&old.chain))
}

#[tokio::test(start_paused = true)]
async fn untrusted_certificate_of_another_ca_is_replaced_once_no_router_names_its_resolver() {
    let (staging, moved, other) = ("staging.example", ("le", "Host(`a.org`)"), "Host(`b.org`)");
    assert_eq!(is_abandoned(staging, &[moved], false).await, (true, true));
    assert!(!is_abandoned(staging, &[moved], true).await.0);
    assert_eq!(is_abandoned("ca.example", &[moved], false).await, (false, false));
    assert_eq!(is_abandoned(staging, &[moved, ("staging", other)], false).await, (false, false));
    for rule in [other, "PathPrefix(`/`)", "HostRegexp(`.+`)"] {
        assert_eq!(is_abandoned(staging, &[moved, ("", rule)], false).await, (true, false));
    }
}

/// A node that stores these certificates, and has a TLS router with each of these rules.
struct CleanupNode {
    resolvers: [Rc<CertificateResolver>; 1],
    state: ControlPlaneState,
    cluster: Option<CertReplicationHandles>,
    folder: TempDir,
}

impl CleanupNode {
    fn new(certificates: &[IssuedCertificate], rules: &[&str]) -> Self {
        let folder = TempDir::new("acme-cleanup");
        let resolver = resolver(&folder);
        for issued in certificates {
            resolver
                .storage
                .put_certificate("le", &issued.info.names, issued, None)
                .expect("a file");
        }
        let mut runtime = RuntimeStatus::default();
        for rule in rules {
            let router =
                config::dynamic::Router { tls: Some(Default::default()), ..Default::default() };
            let parsed = rule_language::Rule::parse(rule, rule_language::RuleSyntax::V3);
            let info = routing::compile::RouterInfo {
                router: router.into(),
                rule: parsed.ok().map(Arc::new),
                ..Default::default()
            };
            runtime.routers.insert((*rule).to_owned(), info);
        }
        let state =
            ControlPlaneState { runtime: runtime.into(), generation: 1, ..Default::default() };
        Self { resolvers: [Rc::new(resolver)], state, cluster: None, folder }
    }

    /// Returns the names that remain in the file.
    async fn clean(&self) -> Vec<String> {
        let mut cleanup = CertificateCleanup::default();
        let now = std::time::Instant::now();
        for now in [now, now + DAY] {
            cleanup.run(&self.resolvers, &self.state, self.cluster.as_ref(), now).await;
        }
        let stored = resolver(&self.folder).storage.certificates("le");
        stored.iter().map(|issued| issued.info.names.join(" ")).collect()
    }
}

#[tokio::test]
async fn only_expired_certificates_without_a_router_are_deleted() {
    let mut stored = Vec::from(
        ["gone.org", "used.org", "*.wild.org", "regex.org"].map(|name| issued(&[name], 99, 90)),
    );
    stored.push(issued(&["valid.org"], 89, 90));
    let rules =
        ["Host(`USED.org`) || Host(`a.wild.org`)", "HostRegexp(`^regex`)", "PathPrefix(`/`)"];
    let mut node = CleanupNode::new(&stored, &rules);
    let mut provider = provider_api::ProviderStatusReport::starting("docker".into());
    provider.record_health(Some(config::Diagnostic::error("unreachable-provider", "down")));
    node.state.providers.push(provider);
    assert_eq!(node.clean().await.len(), 5);
    node.state.providers[0].record_health(None);
    assert_eq!(node.clean().await, ["used.org", "*.wild.org", "regex.org", "valid.org"]);
    assert_eq!(CleanupNode::new(&stored, &["Hots(`gone.org`)"]).clean().await.len(), 5);
}

#[tokio::test]
async fn an_expired_certificate_stays_while_another_node_uses_it() {
    let stored = [issued(&["a.org"], 99, 90)];
    let store: Arc<dyn Store> = Arc::new(MemoryStore::default());
    let shared = serde_json::json!(SharedCertificate::new(&[], &stored[0]));
    store
        .put("certificates/le/a", shared, storage::store::WriteCondition::Any)
        .await
        .expect("stored");
    let node = |name: &str, rules: &[&str]| {
        let handles = CertReplicationHandles::for_test(Arc::clone(&store), 0);
        let cluster = Some(CertReplicationHandles { node: name.to_owned(), ..handles });
        CleanupNode { cluster, ..CleanupNode::new(&stored, rules) }
    };
    assert_eq!(node("one", &["Host(`a.org`)"]).clean().await, ["a.org"]);
    assert_eq!(node("two", &[]).clean().await, ["a.org"]);
    assert!(node("one", &[]).clean().await.is_empty());
    assert!(node("two", &[]).clean().await.is_empty());
    assert!(store.list("certificates/").await.expect("a list")[0].value["key"].is_null());
}

#[tokio::test]
async fn a_certificate_that_expired_after_the_last_write_is_deleted_once_the_ca_confirms_the_date()
{
    let mut node = CleanupNode::new(&[issued(&["a.org"], 95, 90)], &[]);
    let file = std::fs::File::open(node.folder.0.join("acme.json")).expect("a file");
    file.set_modified(SystemTime::now() - DAY * 20).expect("a date");
    node.resolvers = [Rc::new(resolver(&node.folder))];
    assert_eq!(node.clean().await, ["a.org"]);
    let (mut cleanup, now) = (CertificateCleanup::default(), std::time::Instant::now());
    for expected in [1, 0] {
        cleanup.run(&node.resolvers, &node.state, None, now).await;
        assert_eq!(cleanup.take_unconfirmed(now).len(), expected);
    }
    let date = httpdate::fmt_http_date(SystemTime::now()).parse().expect("a header");
    node.resolvers[0]
        .storage
        .clock()
        .record_date(&[(http::header::DATE, date)].into_iter().collect());
    assert!(node.clean().await.is_empty());
}

/// Records what the provider publishes, and stops it after the first time.
struct FirstDelivery<'a>(&'a std::cell::RefCell<Vec<provider_api::UnmergedProviderConfig>>);

impl crate::environment::ControlLink for FirstDelivery<'_> {
    async fn next_signal(&mut self) -> provider_api::ProviderSignal {
        provider_api::ProviderSignal::Stop
    }

    fn publish(&self, config: provider_api::UnmergedProviderConfig) {
        self.0.borrow_mut().push(config);
    }
}

#[tokio::test]
async fn first_delivery_has_the_certificates_of_a_directory() {
    let folder = TempDir::new("acme-first-delivery");
    let path = format!("{}/certificates/", folder.0.display());
    let (storage, stored) = (AcmeStorage::open(&path), issued(&["a.org", "b.org"], 1, 90));
    storage.put_certificate("le", &[], &stored, None).expect("a file");
    assert!(storage.files().expect("a directory").read_all(1).is_empty(), "it has two files");
    let settings = Acme { storage: path, ..resolver(&folder).settings.clone() };
    let provider = crate::provider::AcmeProvider {
        resolvers: [("le".to_owned(), settings)].into(),
        data_dir: folder.0.join("data"),
        resolv_conf_path: folder.0.join("resolv.conf"),
        handles: crate::provider::AcmeProcessHandles {
            state: watch::Sender::default().subscribe(),
            http_challenges: Arc::default(),
            certificate_statuses: watch::Sender::default(),
            on_demand: Arc::default(),
            renewals: Default::default(),
            cluster: None,
        },
    };
    let deliveries = std::cell::RefCell::default();
    provider.serve(FirstDelivery(&deliveries)).await;
    let content = deliveries.take().remove(0).sources.remove(0).content.expect("content");
    let certificates = content.configuration.tls.certificates.iter();
    assert_eq!(Vec::from_iter(certificates.map(|it| &it.cert_file)), [&stored.chain]);
}
