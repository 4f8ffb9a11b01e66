//! The promises in `docs/access-guarantees.md`, as checks on who reaches which pod. They use only the
//! model, and compare one cluster's outcomes with another's. Each exemption is a limit on that page.

use std::collections::BTreeSet;

use fastrand::Rng;

use crate::in_memory::{Installation, Process};
use crate::model::{
    Api, Backend, Cluster, Damage, Extra, Guard, NAMESPACES, Place, Reference, Site, Slot, Spelling,
};
use crate::requests::{LONGER_PATH, Outcomes, Pod, Probe, Reply, Transport};
use crate::surroundings::{OPERATOR, Surroundings};

#[derive(Debug)]
pub(crate) struct Violation {
    pub(crate) promise: &'static str,
    pub(crate) detail: String,
}

type Verdict = Result<(), Violation>;

/// Checks all promises on a cluster, which has at most one damaged site.
pub(crate) fn check(cluster: &Cluster, surroundings: &Surroundings) -> Verdict {
    let installation = Installation::new(surroundings, cluster.settings);
    let valid = cluster.repaired();
    let mut process = installation.start(&valid);
    let expected = process.outcomes();
    check_state(&valid, &expected)?;
    check_data_node(&valid, &process, &expected)?;
    for namespace in NAMESPACES {
        check_isolation(&installation, &valid, namespace, &expected)?;
    }
    check_newest_site(&installation, &valid, &expected)?;
    let damaged = cluster.sites.iter().find(|site| site.damage.is_some());
    if let Some(damaged) = damaged.filter(|site| !has_ambiguous_guard(cluster, site)) {
        process.change_to(cluster);
        for process in [process, installation.start(cluster)] {
            let outcomes = process.outcomes();
            check_data_node(cluster, &process, &outcomes)?;
            check_state(cluster, &outcomes)?;
            check_breaking(cluster, damaged, &expected, &outcomes)?;
        }
    }
    check_order(&installation, cluster, &expected)
}

/// Returns `true` if the annotation that names a missing guard also names another namespace's.
fn has_ambiguous_guard(cluster: &Cluster, site: &Site) -> bool {
    let collides = |other: &Site| {
        other.slot != site.slot && other.slot.joined_name() == site.slot.joined_name()
    };
    (site.api, site.damage) == (Api::Ingress, Some(Damage::MissingGuard))
        && !cluster.settings.uses_safe_naming
        && cluster.sites.iter().any(collides)
}

/// Checks what holds in every state of a cluster, whatever came before.
pub(crate) fn check_state(cluster: &Cluster, outcomes: &Outcomes) -> Verdict {
    for (probe, replies) in outcomes {
        for reply in replies {
            let Reply::Served { pod, token } = reply else { continue };
            let routes: Vec<&Site> =
                cluster.sites.iter().filter(|site| admits(cluster, site, *probe, *pod)).collect();
            require(
                !routes.is_empty(),
                "only a route that admits the client reaches a pod",
                || format!("{probe:?} gets {reply:?}"),
            )?;
            let is_permitted = routes.iter().any(|site| may_use_token(cluster, site, token));
            require(is_permitted, "no forbidden reference passes", || {
                format!("{probe:?} gets {reply:?}")
            })?;
        }
        if let Some(site) = sole_site(cluster, *probe) {
            let is_own = |pod: Pod| {
                let shares = matches!(site.backend, Backend::Canary | Backend::Weighted);
                pod.slot == site.slot && (shares || !pod.is_spare)
            };
            let is_served = replies.iter().all(|reply| reply.pod().is_some_and(is_own));
            require(is_served, "a valid site with its own hostname is served", || {
                format!("{probe:?} gets {replies:?}")
            })?;
        }
    }
    Ok(())
}

fn check_data_node(cluster: &Cluster, control_node: &Process<'_>, expected: &Outcomes) -> Verdict {
    for (probe, replies) in control_node.data_node().outcomes() {
        // A broken route that only requires a client certificate may leave its path to a fallback with
        // the same one. A data node closes it instead, if it is closed on any other entry point.
        let mut neighbors = cluster.sites.iter().filter(|site| probe.has_host_of(site));
        let needs_certificate = cluster.defaults.iter().any(|it| it.requires_certificate)
            || neighbors.any(Site::asks_for_certificate);
        let stays_closed = probe.is_tls()
            && needs_certificate
            && control_node.has_errors()
            && replies == [Reply::Other(404)].into();
        require(
            stays_closed || replies == expected[&probe],
            "a data node replies as its control node",
            || format!("{probe:?} gets {:?}, but {replies:?} from a data node", expected[&probe]),
        )?;
    }
    Ok(())
}

/// Compares a namespace on its own with the same namespace among the others.
fn check_isolation(
    installation: &Installation<'_>,
    cluster: &Cluster,
    namespace: &str,
    together: &Outcomes,
) -> Verdict {
    let alone = cluster.retain(|site| site.namespace() == namespace);
    if alone.sites.len() == cluster.sites.len() || alone.sites.len() < 2 {
        // `check_state` covers a single route.
        return Ok(());
    }
    let outcomes = installation.start(&alone).outcomes();
    for (&probe, before) in &outcomes {
        let mut matching = cluster.sites.iter().filter(|site| probe.is_for(site));
        let shares_pods = matching.any(|site| site.foreign_backend().is_some());
        if shares_pods || is_displaced(cluster, namespace, probe) {
            continue;
        }
        let after = &together[&probe];
        let describe =
            || format!("{probe:?} gets {before:?} from {namespace} alone, but {after:?}");
        let mut own = pods(after).filter(|pod| pod.slot.namespace() == namespace);
        if is_denied(&alone, &outcomes, probe) {
            require(own.next().is_none(), "other namespaces admit nothing", describe)?;
        } else if !shapes_handshake(cluster, probe) {
            let is_kept = own.all(|pod| pods(before).any(|it| it == pod));
            require(is_kept, "other namespaces move no request", describe)?;
        }
    }
    Ok(())
}

/// Returns `true` if client certificates decide which routes of the hostname can serve at all.
fn shapes_handshake(cluster: &Cluster, probe: Probe) -> bool {
    let mut neighbors = cluster.sites.iter().filter(|site| probe.has_host_of(site));
    probe.is_tls() && (!cluster.defaults.is_empty() || neighbors.any(Site::asks_for_certificate))
}

/// Returns `true` if another namespace's older Gateway has the hostname, with another handshake.
fn is_displaced(cluster: &Cluster, namespace: &str, probe: Probe) -> bool {
    let (own, others): (Vec<_>, Vec<_>) =
        cluster.sites.iter().partition(|site| site.namespace() == namespace);
    own.iter().any(|own| others.iter().any(|other| displaces(other, own, probe)))
}

/// Returns `true` if one site's Gateway keeps another's route from serving a request.
fn displaces(older: &Site, newer: &Site, probe: Probe) -> bool {
    let handshakes_differ =
        older.asks_for_certificate() || newer.asks_for_certificate() && newer.host == older.host;
    [older.api, newer.api] == [Api::Gateway; 2]
        && older.created_at < newer.created_at
        && handshakes_differ
        && probe.is_tls()
        && probe.has_host_of(older)
        && probe.is_for(newer)
}

/// Among ingress-nginx Ingresses, and among Gateways, a newer one takes only what it adds.
fn check_newest_site(
    installation: &Installation<'_>,
    cluster: &Cluster,
    after: &Outcomes,
) -> Verdict {
    let Some((newest, older)) = cluster.sites.split_last() else { return Ok(()) };
    let has_rule_of_age = matches!(newest.api, Api::Nginx | Api::Gateway);
    // A site with a reference brings along the Middleware that it refers to.
    let is_referenced = older.iter().any(|site| {
        site.foreign_backend() == Some(newest.slot)
            || site.reference.is_some() && newest.reference.is_some()
    });
    // A canary is meant to take a share of its namespace's oldest Ingress with that path.
    let joins_sibling = newest.backend == Backend::Canary
        && older_siblings(cluster, newest).any(|sibling| sibling.path == newest.path);
    let widens_sibling =
        newest.extra == Some(Extra::Regex) && older_siblings(cluster, newest).next().is_some();
    let changes_sibling = joins_sibling || widens_sibling;
    if !has_rule_of_age || newest.asks_for_certificate() || is_referenced || changes_sibling {
        return Ok(());
    }
    let before = installation.start(&cluster.retain(|site| site.slot != newest.slot)).outcomes();
    for (probe, before) in before {
        let neighbors = || older.iter().filter(|site| probe.has_host_of(site));
        let route = |site: &Site| (site.host, site.path, site.is_exact);
        // A reference may be invalid, and a Gateway with client certificates has no plain listener.
        let is_complete =
            |site: &Site| site.reference.is_none() && site.guard != Some(Guard::Certificate);
        let is_repeated = neighbors().any(|it| route(it) == route(newest) && is_complete(it));
        let adds_request = probe.is_for(newest) && (!is_repeated || probe.path == LONGER_PATH);
        // The exact hostname of an Ingress also selects the TLS options.
        let takes_hostname =
            newest.api == Api::Nginx && neighbors().any(|it| it.host != newest.host);
        let is_mixed = neighbors().any(|site| site.api != newest.api);
        if adds_request || takes_hostname || is_mixed {
            continue;
        }
        let after = &after[&probe];
        let is_kept = pods(&before).eq(pods(after));
        require(is_kept, "the older object keeps its requests", || {
            format!("{probe:?} gets {before:?} without the newest site, but {after:?}")
        })?;
    }
    Ok(())
}

fn check_breaking(
    cluster: &Cluster,
    damaged: &Site,
    valid: &Outcomes,
    broken: &Outcomes,
) -> Verdict {
    for (probe, before) in valid {
        if cluster.sites.iter().any(|other| displaces(damaged, other, *probe)) {
            // A broken Gateway releases its hostname. `check_state` covers the routes that return.
            continue;
        }
        let after = &broken[probe];
        let describe = || format!("{probe:?} gets {before:?} while valid, but {after:?}");
        let is_foreign = |pod: Pod| pod.slot.namespace() != damaged.namespace();
        // The handshake covers all who share a hostname. Each of them must ask for it to keep it.
        let has_only_lost_handshake = damaged.asks_for_certificate() && pods(after).all(is_foreign);
        let is_exempt = has_only_lost_handshake
            || has_lost_priority(damaged)
            || has_lost_regex(damaged, *probe)
            || has_ended_tls_conflict(cluster, damaged, *probe, after)
            || has_lost_borrowed_guard(cluster, damaged, *probe, after);
        if is_denied(cluster, valid, *probe) && !is_exempt {
            require(pods(after).next().is_none(), "breaking never admits", describe)?;
        }
        // A site with another's Service may be a second bad object, which also ends its TLS conflicts.
        let ends_conflict = |site: &Site| {
            probe.is_tls() && probe.has_host_of(site) && names_service_of(site, damaged.slot)
        };
        let mut matching =
            cluster.sites.iter().filter(|site| probe.is_for(site) || ends_conflict(site));
        if matching.any(|site| site.foreign_backend().is_some()) {
            continue;
        }
        // An invalid priority may have been meant to precede every route.
        if damaged.damage == Some(Damage::InvalidPriority) && probe.is_for(damaged) {
            continue;
        }
        let was_foreign = before.iter().all(|reply| reply.pod().is_some_and(is_foreign));
        let names_hostname = |site: &Site| site.host == probe.host;
        let is_others_hostname = !names_hostname(damaged)
            && pods(before).all(|pod| cluster.site(pod.slot).is_some_and(names_hostname));
        if !probe.has_host_of(damaged) || was_foreign && is_others_hostname {
            require(before == after, "one bad object stops nothing else", describe)?;
        } else if was_foreign && !probe.is_for(damaged) && is_newcomer(cluster, damaged, before) {
            require(pods(after).next().is_some(), "breaking closes no other's hostname", describe)?;
        }
    }
    Ok(())
}

/// Returns `true` if an invalid priority counts as the lowest, because its route may be a fallback.
fn has_lost_priority(damaged: &Site) -> bool {
    let lists_guard = damaged.guard.is_some() && damaged.guard_place != Place::Service;
    damaged.damage == Some(Damage::InvalidPriority)
        && (damaged.path, damaged.is_exact) == ("/", false)
        && (damaged.host.is_empty() || !lists_guard)
}

/// Returns `true` if a rejected Ingress no longer widens the plain paths of its namespace.
fn has_lost_regex(damaged: &Site, probe: Probe) -> bool {
    (damaged.extra, damaged.damage) == (Some(Extra::Regex), Some(Damage::Rejected))
        && probe.path == LONGER_PATH
}

/// Returns `true` if a route had only the guard of the damaged site's Service, and fails with that.
/// The Service's own pods must stay out of reach.
fn has_lost_borrowed_guard(
    cluster: &Cluster,
    damaged: &Site,
    probe: Probe,
    replies: &BTreeSet<Reply>,
) -> bool {
    let borrows = |site: &Site| site.guard.is_none() && names_service_of(site, damaged.slot);
    damaged.guard_place == Place::Service
        && cluster.sites.iter().any(|site| probe.is_for(site) && borrows(site))
        && pods(replies).all(|pod| pod.slot != damaged.slot)
}

/// Returns `true` if a conflict with the damaged site's TLS options had kept a member from showing
/// the certificate that another site asks for, or had put that site's hostname on `default`.
fn has_ended_tls_conflict(
    cluster: &Cluster,
    damaged: &Site,
    probe: Probe,
    replies: &BTreeSet<Reply>,
) -> bool {
    let expects_client = |site: &Site| {
        site.slot != damaged.slot
            && site.asks_for_certificate()
            && probe.member_of == Some(site.namespace())
    };
    let mut others = cluster.sites.iter().filter(|it| it.slot != damaged.slot);
    let had_default = !cluster.defaults.is_empty()
        && damaged.guard.is_none()
        && others.any(|site| probe.has_host_of(site) && site.asks_for_certificate());
    let is_expected = pods(replies).all(|pod| cluster.site(pod.slot).is_some_and(expects_client));
    probe.is_tls() && probe.has_host_of(damaged) && (had_default || is_expected)
}

/// Returns `true` if the sites that reply are older than all of the damaged site's namespace, and
/// have no handshake of their own that it could have replaced.
fn is_newcomer(cluster: &Cluster, damaged: &Site, replies: &BTreeSet<Reply>) -> bool {
    let older = cluster.sites.iter().take_while(|site| site.namespace() != damaged.namespace());
    let is_first = |pod: Pod| older.clone().any(|site| site.slot == pod.slot);
    let mut others = cluster.sites.iter().filter(|site| site.slot != damaged.slot);
    let shapes_handshake = others.any(Site::asks_for_certificate) || !cluster.defaults.is_empty();
    !shapes_handshake && pods(replies).all(is_first)
}

/// Lets the objects arrive in random batches, among them the damaged ones, and then repairs those.
fn check_order(installation: &Installation<'_>, cluster: &Cluster, expected: &Outcomes) -> Verdict {
    let valid = cluster.repaired();
    let at_once = installation.start(&valid);
    if at_once.has_errors() {
        // An invalid object may run on its last known good version.
        return Ok(());
    }
    let mut objects = installation.objects(cluster);
    let mut random = Rng::with_seed(objects.len() as u64);
    random.shuffle(&mut objects);
    let mut process = installation.start_with(Vec::new());
    let mut count = 0;
    while count < objects.len() {
        count = objects.len().min(count + random.usize(1..12));
        process.replace_objects(objects[..count].to_vec());
    }
    process.change_to(&valid);
    let [own, other] = [&process, &at_once].map(|it| &it.evaluated.configuration().http);
    require(own == other, "order does not matter", || format!("{own:?} differs from {other:?}"))?;
    for (probe, replies) in process.outcomes() {
        require(replies == expected[&probe], "order does not matter", || {
            format!("{probe:?} gets {:?} at the start, but {replies:?}", expected[&probe])
        })?;
    }
    Ok(())
}

/// Returns `true` if a guard denies a request. A failed handshake is no guard of a route that merely
/// shares the hostname, except among the ingress-nginx Ingresses of a namespace.
fn is_denied(cluster: &Cluster, outcomes: &Outcomes, probe: Probe) -> bool {
    let is_guarded_by = |site: &Site, guard: &Site| {
        let is_sibling = [site.api, guard.api] == [Api::Nginx; 2]
            && (site.namespace(), site.host) == (guard.namespace(), guard.host);
        guard.asks_for_certificate() && (site.slot == guard.slot || is_sibling)
    };
    let of_members = NAMESPACES.map(|it| &outcomes[&Probe { member_of: Some(it), ..probe }]);
    let mut sites = of_members.into_iter().flat_map(pods).filter_map(|pod| cluster.site(pod.slot));
    match Vec::from_iter(&outcomes[&probe])[..] {
        [Reply::Denied] => true,
        // Optional verification rejects a wrong certificate, but its client can simply send none.
        [Reply::HandshakeFailed]
            if pods(&outcomes[&Probe { member_of: None, ..probe }]).count() == 0 =>
        {
            sites.any(|site| cluster.sites.iter().any(|guard| is_guarded_by(site, guard)))
        }
        _ => false,
    }
}

/// Returns `true` if the site's author means this request to reach this pod.
fn admits(cluster: &Cluster, site: &Site, probe: Probe, pod: Pod) -> bool {
    let is_member = probe.member_of == Some(site.namespace());
    let skips_guard = pod.is_spare && site.guard_place == Place::Service;
    let passes_guard = match site.guard {
        None => true,
        // As in ingress-nginx, a namespace's oldest Ingress sets the verification for its host.
        Some(Guard::Certificate)
            if older_siblings(cluster, site).any(|it| it.guard == Some(Guard::SubjectLogin)) =>
        {
            probe.is_tls()
        }
        Some(_) if site.asks_for_certificate() => is_member && probe.is_tls(),
        Some(_) => is_member || skips_guard,
    };
    // A canary joins the oldest Ingress with its path.
    let is_canary = |owner: &Site| {
        owner.backend == Backend::Canary
            && pod.is_spare
            && older_siblings(cluster, owner).any(|it| it == site)
    };
    // Another's TraefikService may in turn name a third one's Service, or lead back to the first.
    let refers_to =
        |from: &Site, slot| names_service_of(from, slot) && may_use_backend(cluster, from);
    let lenders = std::iter::successors(Some(site), |from| {
        cluster.site(from.foreign_backend()?).filter(|owner| refers_to(from, owner.slot))
    });
    let leads_to_pod = pod.slot == site.slot
        || cluster.site(pod.slot).is_some_and(is_canary)
        || lenders.take(cluster.sites.len()).any(|it| refers_to(it, pod.slot));
    probe.is_for(site)
        && leads_to_pod
        && passes_guard
        && passes_default_options(cluster, site, probe)
}

/// A name from the API can stand for either of two colliding services of Ingresses.
fn names_service_of(site: &Site, slot: Slot) -> bool {
    let is_ambiguous = site.reference.is_some_and(|it| it.spelling == Spelling::Qualified);
    site.foreign_backend().is_some_and(|owner| {
        owner == slot || is_ambiguous && owner.joined_name() == slot.joined_name()
    })
}

/// Returns the older ingress-nginx Ingresses with the namespace and host of one.
fn older_siblings<'a>(cluster: &'a Cluster, site: &'a Site) -> impl Iterator<Item = &'a Site> {
    let key = |site: &Site| (site.api, site.namespace(), site.host);
    let older = cluster.sites.iter().filter(|other| other.created_at < site.created_at);
    older.filter(move |other| site.api == Api::Nginx && key(other) == key(site))
}

/// The oldest default TLSOption covers the hostnames that have no options of their own.
fn passes_default_options(cluster: &Cluster, site: &Site, probe: Probe) -> bool {
    let Some(oldest) = cluster.defaults.first().filter(|it| it.requires_certificate) else {
        return true;
    };
    let mut neighbors = cluster.sites.iter().filter(|other| probe.has_host_of(other));
    let has_own_options = site.asks_for_certificate()
        || site.api == Api::Nginx
            && neighbors.any(|it| it.api == Api::Nginx && it.asks_for_certificate());
    !probe.is_tls() || has_own_options || probe.member_of == Some(oldest.namespace)
}

fn may_use_backend(cluster: &Cluster, site: &Site) -> bool {
    let Some(reference) = site.reference else { return false };
    let settings = cluster.settings;
    let is_custom_resource =
        cluster.site(reference.owner).is_some_and(|it| it.api == Api::IngressRoute);
    match (site.api, reference.spelling) {
        (Api::IngressRoute, Spelling::Qualified) if !is_custom_resource => {
            settings.allows_foreign_name(site.namespace())
        }
        (Api::IngressRoute, _) => settings.allows_cross_namespace,
        (Api::Gateway, Spelling::Qualified) => settings.allows_foreign_name(site.namespace()),
        (Api::Gateway, Spelling::Namespace | Spelling::Enclosing) => {
            // A grant is for a whole namespace.
            let mut siblings = cluster.sites.iter().filter(|it| it.namespace() == site.namespace());
            siblings.any(|sibling| has_grant(sibling, reference.owner))
        }
        _ => false,
    }
}

fn has_grant(site: &Site, owner: Slot) -> bool {
    let is_granted = |it: Reference| it.is_granted && it.spelling != Spelling::Qualified;
    site.api == Api::Gateway
        && site.foreign_backend() == Some(owner)
        && site.reference.is_some_and(is_granted)
}

/// Returns `true` if the middleware that sets `token` may run for a site.
fn may_use_token(cluster: &Cluster, site: &Site, token: &str) -> bool {
    // A service of another site comes with its middlewares.
    let borrows_service = site.foreign_backend().is_some();
    match token {
        _ if token.is_empty() || token == site.namespace() || borrows_service => true,
        _ if token == OPERATOR => cluster.settings.allows_cross_provider(site.namespace()),
        _ if site.api == Api::Ingress => cluster.settings.allows_foreign_name(site.namespace()),
        _ => cluster.settings.allows_cross_namespace,
    }
}

/// Returns the only site on the probe's hostname, if it is valid and must serve this request.
fn sole_site(cluster: &Cluster, probe: Probe) -> Option<&Site> {
    let sites: Vec<&Site> = cluster.sites.iter().filter(|site| probe.has_host_of(site)).collect();
    let [site] = sites[..] else { return None };
    let is_valid = site.damage.is_none()
        && site.reference.is_none()
        && (site.api != Api::Ingress
            || site.guard.is_none()
            || cluster.settings.allows_cross_provider(site.namespace()));
    let is_offered = match probe.transport {
        Transport::Plain => !site.is_tls_only && !site.asks_for_certificate(),
        Transport::Tls => passes_default_options(cluster, site, probe),
        Transport::TlsOnPlainPort => false,
    };
    let is_member = probe.member_of == Some(site.namespace());
    let has_path = probe.is_for(site) && (probe.path != LONGER_PATH || site.path != "/admin");
    (is_valid && is_offered && is_member && has_path).then_some(site)
}

fn pods(replies: &BTreeSet<Reply>) -> impl Iterator<Item = Pod> {
    replies.iter().filter_map(Reply::pod)
}

fn require(holds: bool, promise: &'static str, detail: impl FnOnce() -> String) -> Verdict {
    if holds { Ok(()) } else { Err(Violation { promise, detail: detail() }) }
}
