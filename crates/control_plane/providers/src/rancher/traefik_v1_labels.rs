//! Translates the Traefik 1 labels of Rancher services to current labels.

use std::collections::BTreeMap;

use super::traefik_v1_guards::Guards;

type LabelMap = BTreeMap<String, String>;

/// Translates labels, or returns `None` if they are not Traefik 1 labels. The error names the
/// invalid label.
pub(super) fn translate_if_v1(
    labels: &LabelMap,
    service: &str,
    stack: &str,
    name: &str,
) -> Option<Result<LabelMap, String>> {
    let is_translated = has_v1_route(labels) && !has_current_labels(labels);
    is_translated.then(|| translate(labels, service, stack, name))
}

/// Returns a Traefik 1 label that restricts access, and that no middleware applies. A service with
/// current labels has its guards among those.
pub(super) fn find_unapplied_guard(labels: &LabelMap) -> Option<&str> {
    match (has_current_labels(labels), has_v1_route(labels)) {
        (true, _) => None,
        (false, true) => Guards::read(labels).untranslated,
        (false, false) => Guards::first_label(labels),
    }
}

/// Returns a label without which a translated guard admits fewer clients.
pub(super) fn find_ignored_exemption(labels: &LabelMap) -> Option<&str> {
    Guards::ignored_label(labels).filter(|_| has_v1_route(labels) && !has_current_labels(labels))
}

fn has_v1_route(labels: &LabelMap) -> bool {
    labels.contains_key("traefik.domain") || labels.contains_key("traefik.port")
}

fn has_current_labels(labels: &LabelMap) -> bool {
    let prefixes = ["traefik.http.", "traefik.tcp.", "traefik.udp."];
    labels.keys().any(|label| prefixes.iter().any(|prefix| label.starts_with(prefix)))
}

fn translate(
    labels: &LabelMap,
    service: &str,
    stack: &str,
    name: &str,
) -> Result<LabelMap, String> {
    let label = |key: &str| {
        labels.get(&format!("traefik.{key}")).map(|value| value.trim()).filter(|it| !it.is_empty())
    };
    let items = |text: &'_ str| {
        let items = text.split(',').map(str::trim).filter(|item| !item.is_empty());
        items.map(str::to_lowercase).collect::<Vec<_>>()
    };
    let port = label("port").ok_or("the label traefik.port is missing")?;
    if port.parse::<u16>().is_err() {
        return Err(format!("traefik.port {port:?} is not a valid port"));
    }
    let host = match label("enable") {
        Some("stack") => stack.to_lowercase(),
        _ => format!("{service}.{stack}").to_lowercase(),
    };
    let domains = label("domain").map(items).unwrap_or_default();
    let aliases = label("alias").map(items).unwrap_or_default();
    let mut hosts: Vec<String> = Vec::new();
    for domain in &domains {
        hosts.push(format!("{host}.{domain}"));
        hosts.extend(aliases.iter().map(|alias| format!("{alias}.{domain}")));
    }
    hosts.extend(label("alias.fqdn").map(items).unwrap_or_default());
    if hosts.is_empty() {
        hosts.push(host);
    }
    let hosts: Vec<String> = hosts.iter().map(|host| format!("Host(`{host}`)")).collect();
    let mut rule = hosts.join(" || ");
    let path = [("path.prefix", "PathPrefix"), ("path", "Path")];
    let path = path.iter().find_map(|(key, matcher)| Some((matcher, label(key)?)));
    if let Some((matcher, path)) = path {
        rule = format!("({rule}) && {matcher}(`{path}`)");
    }
    let guards = Guards::read(labels);
    for condition in &guards.path_conditions {
        rule = format!("({rule}) && ({condition})");
    }
    let mut new = labels.clone();
    new.retain(|label, _| !label.starts_with("traefik."));
    let router = format!("traefik.http.routers.{name}");
    let balancer = format!("traefik.http.services.{name}.loadbalancer");
    new.insert(format!("{router}.rule"), rule);
    new.insert(format!("{balancer}.server.port"), port.to_owned());
    let mut copy = |key: &str, to: String| {
        if let Some(value) = label(key) {
            new.insert(to, value.to_owned());
        }
    };
    copy("frontend.priority", format!("{router}.priority"));
    copy("priority", format!("{router}.priority"));
    copy("protocol", format!("{balancer}.server.scheme"));
    copy("frontend.passHostHeader", format!("{balancer}.passhostheader"));
    copy("sticky", format!("{balancer}.sticky.cookie"));
    if let Some(entry_points) = guards.entry_points {
        new.insert(format!("{router}.entrypoints"), entry_points.to_owned());
    }
    let mut middlewares = guards.write(name, &mut new);
    if let Some(expression) = label("backend.circuitbreaker.expression") {
        let breaker = format!("{name}-breaker");
        let key = format!("traefik.http.middlewares.{breaker}.circuitbreaker.expression");
        new.insert(key, expression.to_owned());
        middlewares.push(breaker);
    }
    if !middlewares.is_empty() {
        new.insert(format!("{router}.middlewares"), middlewares.join(","));
    }
    Ok(new)
}
