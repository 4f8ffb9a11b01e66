//! What data nodes get while the control nodes differ.

use serde_json::{Value, json};
use testkit::certificates::TestPki;
use testkit::temp_dir::TempDir;

use super::inputs::{NodeInput, lists_login, object, served};
use super::network::Network;
use crate::revisions::checkout::Checkout;
use crate::revisions::commit::Commit;
use crate::revisions::output::ProviderOutput;
use crate::revisions::tree::{ConfigObject, Revision};

const ROUTER: &str = "http.routers/r";
const SERVICE: &str = "http.services/app";
const LOGIN: &str = "http.middlewares/login";

/// Returns a file with a login, a service, and these changes.
fn release(changes: &[(&'static str, Value)]) -> NodeInput {
    let base = [(LOGIN, login("ann")), (SERVICE, json!({"answer": {"status": 200}}))];
    let files = base.iter().chain(changes).map(|(name, it)| (*name, ("a.yml", it.clone())));
    NodeInput { files: files.collect(), ..NodeInput::default() }
}

fn login(user: &str) -> Value {
    json!({"basicAuth": {"users": [format!("{user}:hash")]}})
}

fn router(middlewares: &[&str]) -> (&'static str, Value) {
    (ROUTER, json!({"service": "app", "middlewares": middlewares}))
}

/// Replaces one node with two new ones.
fn roll_out(old: NodeInput, new: [NodeInput; 2]) -> Network {
    let mut network = Network::new(0);
    [old].into_iter().chain(new).for_each(|input| network.add(input));
    network.nodes[0].is_running = false;
    network
}

fn settled(network: &mut Network, name: &str) -> Value {
    (0..15).for_each(|_| network.tick());
    served(&network.nodes[1].writer.head, &format!("file/{name}"))
}

#[test]
fn new_router_is_closed_until_the_nodes_agree_on_its_access_control() {
    const STAFF: &str = "http.middlewares/staff";
    let agreed = release(&[router(&["staff"]), (STAFF, login("bob"))]);
    for other in [
        [router(&[]), (STAFF, login("bob"))],
        [router(&["staff"]), (STAFF, login("eve"))],
        [router(&["login"]), (STAFF, login("bob"))],
    ] {
        let mut network = roll_out(release(&[]), [agreed.clone(), release(&other)]);
        assert_eq!(settled(&mut network, ROUTER)["isUnreadable"], true, "{other:?}");
        network.nodes[2].input = agreed.clone();
        network.read(2);
        assert_eq!(settled(&mut network, ROUTER), router(&["staff"]).1, "{other:?}");
        assert_eq!(settled(&mut network, STAFF), login("bob"));
    }
}

#[test]
fn release_arrives_with_the_values_of_one_running_node() {
    let service = (SERVICE, json!({"loadBalancer": {"servers": [{"url": "http://NODE"}]}}));
    let with_rule = |rule: &str, middlewares: &[&str]| {
        (ROUTER, json!({"rule": rule, "service": "app", "middlewares": middlewares}))
    };
    let allowlist = ("http.middlewares/lan", json!({"ipAllowList": {"sourceRange": ["NODE"]}}));
    let renamed = |(_, settings): (&str, Value)| ("http.routers/renamed", settings);
    for (old, new) in [
        (router(&["login"]), vec![router(&[])]),
        (router(&[]), vec![router(&["login"])]),
        (router(&[]), vec![router(&["lan"]), allowlist]),
        (router(&["login"]), vec![renamed(router(&["login"]))]),
        (router(&[]), vec![renamed(with_rule("Host(`NODE`)", &[]))]),
        (with_rule("Path(`/a`)", &["login"]), vec![with_rule("PathPrefix(`/`)", &["login"])]),
        (with_rule("ClientIP(`::NODE`)", &[]), vec![with_rule("ClientIP(`::NODE`)", &["login"])]),
    ] {
        let per_node = vec![service.clone(), (LOGIN, login("NODE"))];
        let [old, new] = [vec![old], new].map(|it| release(&[it, per_node.clone()].concat()));
        let mut network = roll_out(old, [new.clone(), new.clone()]);
        let uses_login = new.files.values().any(|(_, it)| lists_login(it));
        for (name, (_, settings)) in new.files.iter().filter(|it| uses_login || *it.0 != LOGIN) {
            let versions =
                ["edge1", "edge2"].map(|node| settings.to_string().replace("NODE", node));
            let found = settled(&mut network, name).to_string();
            assert!(versions.contains(&found), "{found} in {:?}", new.files);
        }
    }
}

#[test]
fn login_stays_if_only_one_node_drops_it() {
    let changed = (ROUTER, json!({"priority": 1, "service": "app", "middlewares": ["login"]}));
    let new = [release(&[router(&[])]), release(&[changed])];
    let mut network = roll_out(release(&[router(&["login"])]), new);
    assert!(lists_login(&settled(&mut network, ROUTER)));
}

#[test]
fn user_is_removed_from_a_login_with_a_value_per_node() {
    let [old, new] = ["bob:hash", "ann:hash"]
        .map(|user| release(&[(LOGIN, json!({"basicAuth": {"realm": "NODE", "users": [user]}}))]));
    let mut network = roll_out(old, [new.clone(), new]);
    assert_eq!(settled(&mut network, LOGIN)["basicAuth"]["users"], json!(["ann:hash"]));
}

#[test]
fn service_keeps_its_login_while_the_nodes_differ_on_that_of_its_router() {
    let guarded = json!({"answer": {"status": 200}, "middlewares": ["login"]});
    let old = release(&[router(&[]), (SERVICE, guarded.clone())]);
    let mut network =
        roll_out(old, [release(&[router(&["login"])]), release(&[router(&["other"])])]);
    assert_eq!(settled(&mut network, SERVICE), guarded);
}

type Objects = Vec<(String, ConfigObject)>;

/// Returns a router for `wiki.test` and its certificate, and the common name of the new root.
fn site(root: &str) -> (Objects, String) {
    let directory = TempDir::new("revisions");
    let mut pki = TestPki::new(&directory.0);
    let leaf = pki.issue(&format!("{root}/wiki.test")).expect("a certificate");
    let [chain, key] = [&leaf.certificate_path, &leaf.key_path]
        .map(|it| std::fs::read_to_string(it).expect("PEM"));
    let issuer = tls::Certificate::load(&chain, &key).expect("a pair").info().issuer_name.clone();
    let certificate = object(
        &format!("local-ca/tls.certificates/{root}"),
        json!({"certFile": chain, "keyFile": key}),
    );
    let router = object("file/http.routers/wiki", json!({"rule": "Host(`wiki.test`)"}));
    (vec![router, certificate], issuer.common_name)
}

fn output(objects: &[(String, ConfigObject)], root: Option<(&str, bool)>) -> ProviderOutput {
    let mut output = ProviderOutput::new(objects.iter().cloned().collect());
    output.local_roots.extend(root.map(|(name, is_trusted)| (name.to_owned(), is_trusted)));
    output
}

/// Commits a read, and returns the names of the head's certificates.
fn read(node: &mut (Revision, Checkout), output: &ProviderOutput) -> Vec<String> {
    *node = Commit::prepare(&node.0, &node.1, output, &[]).finish();
    let names = node.0.objects().filter_map(|it| it.0.strip_prefix("local-ca/tls.certificates/"));
    names.map(str::to_owned).collect()
}

#[test]
fn certificate_stays_as_long_as_the_revision_has_its_router() {
    let (site, mut lagging) = (site("old").0, Default::default());
    read(&mut lagging, &output(&[], None));
    let mut current = lagging.clone();
    read(&mut current, &output(&site, None));
    lagging.1.rebase(&lagging.0, &current.0);
    lagging.0 = current.0.clone();
    assert_eq!(read(&mut lagging, &output(&site[1..], None)), ["old"]);
    assert_eq!(read(&mut lagging, &output(&[], None)), ["old"]);
    assert_eq!(read(&mut current, &output(&[], None)), [""; 0]);
}

#[test]
fn new_root_replaces_a_trusted_one_only_when_selected_or_after_the_expiry() {
    let [(old, old_root), (new, new_root)] = ["old", "new"].map(site);
    let (mut served, mut reinstalled) = Default::default();
    read(&mut served, &output(&old, Some((&old_root, true))));
    read(&mut reinstalled, &output(&new, Some((&new_root, false))));
    reinstalled.0 = served.0.graft(&reinstalled.0);
    for _ in 0..2 {
        assert_eq!(read(&mut reinstalled, &output(&new, Some((&new_root, false)))), ["old"]);
    }
    let unselected = output(&new, Some((&new_root, false)));
    let mut publication = Commit::prepare(&reinstalled.0, &reinstalled.1, &unselected, &[]);
    publication.overwrite_all();
    assert!(publication.finish().0.object(&new[1].0).is_none());
    let later = ProviderOutput { read_at: i64::MAX, ..output(&new, Some((&new_root, false))) };
    assert_eq!(read(&mut reinstalled.clone(), &later), ["new"]);
    assert_eq!(read(&mut reinstalled, &output(&new, Some((&new_root, true)))), ["new"]);
}
