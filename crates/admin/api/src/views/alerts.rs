//! `/api/alerts`: each current runtime problem once, with the sites that it affects. Configuration
//! errors are in `/api/diagnostics`.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use site_status::{Aspect, Code, ObjectKind, State, StatusEvaluator, Verdict, reachable_balancers};
use util::CompactSort;
use waf_findings::{WafStatus, unix_millis};

use crate::cluster_alerts;
use crate::cluster_view::{NodeNames, NodeReplies, Report};
use crate::list_query::{ListPage, ListQuery};

/// An alert in `/api/alerts`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct AlertView {
    #[serde(flatten)]
    verdict: Arc<Verdict>,
    sites: Vec<String>,
    site_count: usize,
    /// The first of the affected routers whose rules have no hostname.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    routers: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    router_count: Option<usize>,
    #[serde(flatten, skip_deserializing)]
    nodes: Option<NodeNames>,
}

/// Returns the alerts that match the query, most severe first.
pub(crate) fn list(
    status: &StatusEvaluator<'_>,
    delivery_problems: Vec<Verdict>,
    query: &ListQuery,
    replies: &NodeReplies,
) -> Result<ListPage<AlertView>, String> {
    let local = if replies.excludes_local {
        Vec::new()
    } else {
        local_alerts(status, delivery_problems, query)
    };
    let of_cluster = replies.condition.is_fully_drained.then(fully_drained_alert);
    let of_cluster = of_cluster.filter(|AlertView { verdict, .. }| {
        query.matches_status(verdict.state.as_str()) && query.matches_search(&[&verdict.cause])
    });
    let alerts = of_cluster.into_iter().chain(merge(local, replies));
    query.paginate(in_display_order(alerts.collect()))
}

/// A warning, because a drained node still serves the requests that reach it.
fn fully_drained_alert() -> AlertView {
    let cause = "No node is ready: all that run are drained, so `/ping` fails on each.";
    let verdict = Verdict::new(State::Warning, Code::ClusterDrained, cause)
        .with_fix("Resume one under Nodes, or run `ferrovia cluster undrain`.");
    AlertView {
        verdict: Arc::new(verdict),
        sites: Vec::new(),
        site_count: 0,
        routers: Vec::new(),
        router_count: None,
        nodes: None,
    }
}

pub(crate) fn report(
    status: &StatusEvaluator<'_>,
    query: &ListQuery,
    bytes_max: usize,
) -> Option<String> {
    Report::encode((), in_display_order(local_alerts(status, Vec::new(), query)), bytes_max)
}

/// Lists a problem that several nodes have once, with the sites of the first and the worst verdict.
/// Each node words its own evidence, so the causes may differ.
fn merge(mut alerts: Vec<AlertView>, replies: &NodeReplies) -> Vec<AlertView> {
    let key = |AlertView { verdict, sites, .. }: &AlertView| {
        let is_upstream = verdict.code.aspect() == Aspect::Upstream;
        let has_subject = verdict.object.is_some() || verdict.is_problem() && !sites.is_empty();
        let code = (!is_upstream).then(|| verdict.code.clone());
        let cause = (!has_subject).then(|| verdict.cause.clone());
        (code, cause, verdict.object.clone().ok_or_else(|| sites.clone()))
    };
    let mut positions = HashMap::<_, Vec<usize>>::new();
    for (position, alert) in alerts.iter().enumerate() {
        positions.entry(key(alert)).or_default().push(position);
    }
    let (local_count, mut nodes) = (alerts.len(), vec![Vec::new(); alerts.len()]);
    for (node, mut alert) in replies.items::<AlertView>() {
        let similar = positions.entry(key(&alert)).or_default();
        // Two alerts of one node are two problems.
        let candidates = similar.iter().copied().filter(|it| nodes[*it].last() != Some(&node));
        let known = candidates.min_by_key(|it| {
            (alerts[*it].sites != alert.sites, alerts[*it].verdict.cause != alert.verdict.cause)
        });
        alert.verdict = Arc::new(Arc::unwrap_or_clone(alert.verdict).with_node(node));
        if let Some(position) = known {
            if alert.verdict.state > alerts[position].verdict.state {
                alerts[position].verdict = alert.verdict;
            }
            nodes[position].push(node);
        } else {
            alert.sites.truncate(SITES_MAX);
            alert.routers.truncate(SITES_MAX);
            similar.push(alerts.len());
            alerts.push(alert);
            nodes.push(vec![node]);
        }
    }
    for (position, alert) in alerts.iter_mut().enumerate() {
        alert.nodes = replies.name_nodes(position < local_count, &nodes[position]);
    }
    alerts
}

/// Errors come first. Within a state, a few of each kind lead, so that one kind hides no other.
fn in_display_order(mut alerts: Vec<AlertView>) -> Vec<AlertView> {
    let mut counts = HashMap::<_, usize>::new();
    alerts.compact_sort_by_key(|it| Reverse((it.verdict.state, it.site_count)));
    let (mut first, rest): (Vec<_>, Vec<_>) = alerts.into_iter().partition(|it| {
        *counts.entry(it.verdict.code.clone()).and_modify(|count| *count += 1).or_default()
            < TOP_ALERTS_PER_CODE
    });
    first.extend(rest);
    first.compact_sort_by_key(|alert| Reverse(alert.verdict.state));
    first
}

fn local_alerts(
    status: &StatusEvaluator<'_>,
    others: Vec<Verdict>,
    query: &ListQuery,
) -> Vec<AlertView> {
    let mut problems = collect_problems(status);
    problems.extend(waf_block_alerts(status));
    problems.extend(drain_notices(status));
    let of_cluster = status.state.diagnostics.iter().filter_map(cluster_alerts::verdict);
    problems.extend(of_cluster.chain(others).map(|verdict| (Arc::new(verdict), None)));
    let (mut groups, mut positions) = (Vec::new(), HashMap::new());
    for (verdict, affected) in &problems {
        let order = verdict.order.as_ref().map(Arc::as_ptr);
        let position =
            *positions.entry((&verdict.cause, &verdict.object, order)).or_insert_with(|| {
                groups.push((verdict, BTreeSet::new(), BTreeSet::new()));
                groups.len() - 1
            });
        let (_, sites, routers) = &mut groups[position];
        match *affected {
            Some(Affected::Site(hostname)) => _ = sites.insert(hostname),
            Some(Affected::Router(name)) => _ = routers.insert(name),
            None => {}
        }
    }
    groups.retain(|(verdict, sites, routers)| {
        query.matches_status(verdict.state.as_str())
            && (query.matches_search(&[&verdict.cause])
                || sites.iter().chain(routers).any(|it| query.matches_search(&[*it])))
    });
    let first = |names: BTreeSet<&str>| -> Vec<String> {
        names.into_iter().take(SITES_MAX).map(str::to_owned).collect()
    };
    let views = groups.into_iter().map(|(verdict, sites, routers)| AlertView {
        verdict: Arc::clone(verdict),
        site_count: sites.len(),
        sites: first(sites),
        router_count: (!routers.is_empty()).then_some(routers.len()),
        routers: first(routers),
        nodes: None,
    });
    views.collect()
}

type Problem<'a> = (Arc<Verdict>, Option<Affected<'a>>);

#[derive(Clone, Copy)]
enum Affected<'a> {
    Site(&'a str),
    /// It belongs to no site, as with a `HostRegexp` rule.
    Router(&'a str),
}

fn collect_problems<'a>(status: &StatusEvaluator<'a>) -> Vec<Problem<'a>> {
    let (mut all, runtime) = (Vec::new(), &status.state.runtime);
    let is_alert = |it: &Arc<Verdict>| it.is_problem() && it.code.aspect() != Aspect::Configuration;
    let mut covered = Vec::new();
    for router in &status.index.routers {
        let none = router.hostnames.is_empty().then_some(&[][..]);
        for hostname in router.hostnames.chunks(1).chain(none) {
            let mut found = status.router_verdicts(router, hostname);
            found.retain(is_alert);
            covered.extend(fold_failing_requests(&mut found));
            let affected =
                hostname.first().map_or(Affected::Router(&router.name), |it| Affected::Site(it));
            all.extend(found.into_iter().map(|verdict| (verdict, Some(affected))));
        }
    }
    // Mirrors and error page services do not decide a router's status.
    let reported: HashSet<_> =
        all.iter().map(|(it, _)| it).chain(&covered).map(|it| &it.object).collect();
    let services = runtime.services.keys().map(|name| status.service_verdict(name));
    let others: Vec<_> =
        services.filter(|it| is_alert(it) && !reported.contains(&it.object)).collect();
    if !others.is_empty() {
        // Its router has no such error, so a canary's siblings work.
        let services = status.index.routers.iter().filter_map(|router| router.service.as_ref());
        let routed: HashSet<_> =
            services.flat_map(reachable_balancers).map(|it| &*it.name).collect();
        let unweighted = unweighted_services(status);
        let is_sibling = |name: &str| routed.contains(name) || unweighted.contains(name);
        for mut verdict in others {
            if verdict.object.as_ref().is_some_and(|object| is_sibling(&object.name)) {
                Arc::make_mut(&mut verdict).state = State::Warning;
            }
            all.push((verdict, None));
        }
    }
    all.extend(status.tcp_service_problems().into_iter().map(|verdict| (verdict, None)));
    all
}

/// A server's errors also show in its router's visitors and check. Keeps the worst of these
/// verdicts, with the first of the others as its detail, and returns the others.
fn fold_failing_requests(verdicts: &mut Vec<Arc<Verdict>>) -> Vec<Arc<Verdict>> {
    let mut failing =
        Vec::from_iter(verdicts.extract_if(.., |it| it.code == Code::UpstreamFailing));
    failing.compact_sort_by_key(|it| Reverse(it.state));
    let others = failing.split_off(failing.len().min(1));
    if let (Some(worst), Some(other)) = (failing.first_mut(), others.first()) {
        Arc::make_mut(worst).detail.get_or_insert_with(|| other.cause.replace('`', ""));
    }
    verdicts.append(&mut failing);
    others
}

/// Returns the children of `weighted` services that get no requests, such as the idle one of blue
/// and green.
fn unweighted_services(status: &StatusEvaluator<'_>) -> HashSet<String> {
    let mut names = HashSet::new();
    for (parent, info) in &status.state.runtime.services {
        let children = info.service.weighted.iter().flat_map(|weighted| &weighted.services);
        let idle = children.filter(|child| child.weight == Some(0));
        names.extend(idle.map(|child| routing::qualify(&child.name, parent).into_owned()));
    }
    names
}

/// A drain lasts until it is resumed, and a forgotten one leaves its sites without a spare.
fn drain_notices<'a>(status: &StatusEvaluator<'a>) -> Vec<Problem<'a>> {
    let runtime = &status.state.runtime;
    let http = runtime.services.values().flat_map(|it| it.servers()).map(|it| &it.endpoint);
    let tcp = runtime.tcp_services.values().flat_map(|it| it.servers());
    let udp = runtime.udp_services.values().flat_map(|it| it.servers());
    let endpoints = http.chain(tcp.chain(udp).map(|it| &it.endpoint));
    let machines = BTreeSet::from_iter(endpoints.filter_map(|it| it.drained_machine.load_full()));
    let notice = |machine: &str| {
        let cause = format!("The machine `{machine}` is out of service.");
        let fix = format!("When it is ready, run `ferrovia machine resume {machine}`.");
        Arc::new(Verdict::new(State::Notice, Code::MachineDrained, cause).with_fix(fix))
    };
    let mut all = Vec::from_iter(machines.iter().map(|machine| (notice(machine), None)));
    for site in status.index.sites.iter().filter(|_| !machines.is_empty()) {
        let own = status.drained_machines(site).into_iter();
        all.extend(own.map(|machine| (notice(&machine), Some(Affected::Site(&site.hostname)))));
    }
    all
}

/// Reports the latest block of each WAF, unless an exclusion now allows such requests.
fn waf_block_alerts<'a>(status: &StatusEvaluator<'a>) -> Vec<Problem<'a>> {
    let (mut all, oldest) = (Vec::new(), unix_millis(SystemTime::now() - WAF_ALERT_TTL));
    for (name, info) in &status.state.runtime.middlewares {
        let Some(waf) = info.exposed_state.find::<WafStatus>().filter(|waf| (waf.is_blocking)())
        else {
            continue;
        };
        let table = waf.recorder.snapshot();
        let open = table.findings().iter().filter(|it| it.last > oldest && !(waf.is_allowed)(it));
        let Some(latest) = open.max_by_key(|finding| finding.last) else { continue };
        let (rule, description) = (latest.key.rule, latest.description());
        let cause =
            format!("The WAF blocks requests, most recently by rule {rule} ({description}).");
        let verdict = Verdict::new(State::Notice, Code::WafBlocked, cause)
            .with_fix("If this is a false positive, open the middleware and allow it.")
            .with_time(SystemTime::UNIX_EPOCH + Duration::from_millis(latest.last));
        let verdict = Arc::new(verdict.with_object(ObjectKind::Middlewares, name));
        let router = latest.key.router.as_ref().and_then(|name| status.index.router(name));
        let hostnames =
            router.into_iter().flat_map(|it| &it.hostnames).map(|it| Some(Affected::Site(it)));
        all.extend(hostnames.chain([None]).map(|hostname| (Arc::clone(&verdict), hostname)));
    }
    all
}

const SITES_MAX: usize = 3;
const TOP_ALERTS_PER_CODE: usize = 2;
const WAF_ALERT_TTL: Duration = Duration::from_secs(24 * 60 * 60);
