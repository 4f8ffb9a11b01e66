//! Selects the Ingresses of this provider and groups them by host.
//!
//! A host is the translation unit: one Ingress with a regex turns its namespace's paths
//! into regexes, and client certificates, aliases and server snippets apply to the whole host.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::rc::Rc;
use std::sync::Arc;

use config::static_config::KubernetesIngressNginx as Settings;
use serde_json::Value;
use util::CompactSort;

use super::annotations::{self, AnnotationDiagnostic, PREFIX};
use super::canaries::{Canaries, Canary};
use super::ignored_guards::find_ignored_guard;
use super::path_owners::PathOwners;
use super::{modsecurity, regex_paths};
use crate::guard_annotations;
use crate::ingress::spec::{Backend, IngressSpec, Path, PathType, ServiceBackend};
use crate::object_store::{ClusterView, Kind, Object};

/// A parsed Ingress.
pub(super) struct Ingress {
    pub(super) object: Arc<Object>,
    pub(super) spec: IngressSpec,
    /// Whether the Ingress is rejected. Its paths then fail closed, so that no broader path takes
    /// their requests.
    pub(super) is_rejected: bool,
    /// Whether access to its paths is restricted.
    pub(super) is_restricted: bool,
    /// Whether a `modsecurity-snippet` in its namespace writes a persistent collection.
    pub(super) has_own_collections: bool,
}

impl PartialEq for Ingress {
    fn eq(&self, other: &Self) -> bool {
        self.object.is_equivalent(&other.object)
            && (self.is_rejected, self.is_restricted) == (other.is_rejected, other.is_restricted)
            && self.has_own_collections == other.has_own_collections
    }
}

/// The merged configuration of all Ingresses for one host.
#[derive(Default, PartialEq)]
pub(super) struct Host {
    pub(super) name: String,
    /// Ordered by Ingress age, oldest first, with rejected Ingresses last.
    pub(super) locations: Vec<Location>,
    /// The namespaces whose paths are case-insensitive regexes.
    pub(super) regex_namespaces: BTreeSet<String>,
    /// Whether access to some paths is restricted.
    has_restricted_paths: bool,
    pub(super) server_snippet: String,
    /// The Ingress that defines the client certificate requirements.
    pub(super) client_tls_ingress: Option<Rc<Ingress>>,
    /// The Ingress that replaces it if its settings are invalid. It is the same one if that closes
    /// the whole host.
    pub(super) fallback_client_tls: Option<Rc<Ingress>>,
    /// The same in each namespace. It always covers that namespace's own paths.
    pub(super) client_tls_by_namespace: BTreeMap<String, Option<Rc<Ingress>>>,
    /// The Ingress that enables TLS passthrough.
    pub(super) passthrough_ingress: Option<Rc<Ingress>>,
    /// Whether any Ingress has a certificate for the host.
    pub(super) has_certificate: bool,
}

/// A path of a host, like an nginx `location`.
#[derive(PartialEq)]
pub(super) struct Location {
    pub(super) ingress: Rc<Ingress>,
    pub(super) rule_index: usize,
    /// The path index, or `None` for the Ingress's default backend.
    pub(super) path_index: Option<usize>,
    pub(super) aliases: Vec<String>,
    /// The variant of the host, with or without `www.`, that redirects here.
    pub(super) redirect_from: Option<String>,
    pub(super) canary: Option<Canary>,
}

/// The result of grouping all Ingresses.
#[derive(Default)]
pub(super) struct HostTable {
    /// The selected Ingresses, oldest first, with their diagnostics.
    pub(super) ingresses: Vec<(Rc<Ingress>, Vec<AnnotationDiagnostic>)>,
    pub(super) hosts: BTreeMap<String, Host>,
    /// The Ingress that provides the default backend.
    pub(super) default_backend: Option<Rc<Ingress>>,
}

impl Ingress {
    pub(super) fn path(&self, rule: usize, path: usize) -> Option<&Path> {
        let rule = self.spec.rules.as_ref()?.get(rule)?;
        rule.http.as_ref()?.paths.get(path)
    }

    /// Yields the host, rule index, path index and path of every path.
    pub(super) fn paths(&self) -> impl Iterator<Item = (&str, usize, usize, &Path)> {
        let rules = self.spec.rules.iter().flatten().enumerate();
        rules.flat_map(|(number, rule)| {
            let paths = rule.http.iter().flat_map(|http| &http.paths).enumerate();
            paths.map(move |(place, path)| (rule.host.as_str(), number, place, path))
        })
    }

    fn hosts(&self) -> impl Iterator<Item = &str> {
        self.spec.rules.iter().flatten().map(|rule| rule.host.as_str())
    }
}

impl Location {
    pub(super) fn spec_path(&self) -> Option<&Path> {
        self.ingress.path(self.rule_index, self.path_index?)
    }

    /// Returns the path as nginx sees it. An unset path is `/`.
    pub(super) fn path(&self) -> &str {
        self.spec_path().map(|path| path.path.as_str()).filter(|it| !it.is_empty()).unwrap_or("/")
    }

    pub(super) fn backend(&self) -> Option<&ServiceBackend> {
        let default = || self.ingress.spec.default_backend.as_ref();
        let backend: &Backend = match self.path_index {
            Some(_) => &self.spec_path()?.backend,
            None => default()?,
        };
        backend.service.as_ref()
    }
}

/// Reads all Ingresses of this provider.
pub(super) fn build_table(settings: &Settings, view: &ClusterView<'_>) -> HostTable {
    let mut objects: Vec<_> =
        view.list(Kind::Ingress).filter(|ingress| is_selected(settings, view, ingress)).collect();
    objects.compact_sort_by(|one, other| compare_age(one, other));
    let writers = objects.iter().filter(|object| modsecurity::writes_collections(object));
    let writing_namespaces: HashSet<&str> = writers.map(|object| &*object.namespace).collect();
    let mut sites = HostTable::default();
    for &object in &objects {
        let mut problems = annotations::check_annotations(object);
        let (spec, refusal) = match object.parse_spec::<IngressSpec>() {
            Ok(spec) => {
                let refusal = rejection_reason(settings, view, object, &spec);
                (spec, refusal)
            }
            Err(error) => (IngressSpec::default(), Some(router_diagnostic("spec", error, ""))),
        };
        let is_rejected = refusal.is_some();
        // Drop a rejected canary, so that the main Ingress gets all traffic.
        let spec = if is_rejected && is_canary(object) { IngressSpec::default() } else { spec };
        problems.extend(refusal);
        let is_restricted = is_rejected || restricts_access(settings, object);
        let has_own_collections = writing_namespaces.contains(&*object.namespace);
        let object = Arc::clone(object);
        let ingress = Ingress { object, spec, is_rejected, is_restricted, has_own_collections };
        sites.ingresses.push((Rc::new(ingress), problems));
    }
    sites.assign_paths();
    sites.finalize_hosts(settings);
    sites
}

/// ingress-nginx orders Ingresses created in the same second by descending name.
pub(super) fn compare_age(one: &Object, other: &Object) -> Ordering {
    one.created_at.cmp(&other.created_at).then_with(|| other.id.cmp(&one.id))
}

pub(crate) fn is_selected(settings: &Settings, view: &ClusterView<'_>, ingress: &Object) -> bool {
    if !settings.watch_namespace_selector.is_empty()
        && view.get(Kind::Namespace, "", &ingress.namespace).is_none()
    {
        return false;
    }
    if let Some(name) = ingress.spec.get("ingressClassName").and_then(Value::as_str) {
        let is_named = name == settings.ingress_class;
        return match view.get(Kind::IngressClass, "", name) {
            Some(class) => {
                let controller = class.spec.get("controller").and_then(Value::as_str);
                controller == Some(&*settings.controller_class)
                    || settings.ingress_class_by_name && is_named
            }
            // Traefik: ignores the Ingress. "helm uninstall ingress-nginx" removes the class, and
            // with it all routes.
            None => is_named || view.is_partial() && name.contains("nginx"),
        };
    }
    match ingress.annotation("kubernetes.io/ingress.class") {
        Some(class) => class == settings.ingress_class,
        None => settings.watch_ingress_without_class,
    }
}

/// Returns `true` if annotations restrict access to the paths of an Ingress.
fn restricts_access(settings: &Settings, ingress: &Object) -> bool {
    const ACCESS_ANNOTATIONS: [&str; 9] = [
        "allowlist-source-range",
        "auth-type",
        "auth-url",
        "configuration-snippet",
        "denylist-source-range",
        "limit-connections",
        "limit-rpm",
        "limit-rps",
        "whitelist-source-range",
    ];
    let asks_everybody = !settings.global_auth_url.is_empty()
        && ingress.nginx_flag("enable-global-auth") != Some(false);
    let refuses = || {
        modsecurity::waf_settings(settings, ingress).is_some_and(|it| modsecurity::is_blocking(&it))
    };
    asks_everybody
        || refuses()
        || ACCESS_ANNOTATIONS.iter().any(|name| ingress.nginx_annotation(name).is_some())
}

pub(super) fn is_canary(ingress: &Object) -> bool {
    ingress.nginx_flag("canary") == Some(true)
}

/// Returns the reason why a whole Ingress is rejected.
fn rejection_reason(
    settings: &Settings,
    view: &ClusterView<'_>,
    object: &Object,
    spec: &IngressSpec,
) -> Option<AnnotationDiagnostic> {
    let snippets = ["configuration-snippet", "server-snippet", "auth-snippet"];
    let snippet = snippets.into_iter().find(|name| object.nginx_annotation(name).is_some());
    if let Some(name) = snippet.filter(|_| !settings.allow_snippet_annotations) {
        let words = format!("{PREFIX}{name} is not allowed, so the Ingress is rejected");
        let hint = "set allowSnippetAnnotations if you trust all users who can create Ingresses";
        return Some(router_diagnostic(name, words, hint));
    }
    // A canary has the guards of its main Ingress.
    if let Some(key) = find_ignored_guard(settings, view, object).filter(|_| !is_canary(object)) {
        let name = key.strip_prefix(PREFIX).unwrap_or(key);
        return Some(router_diagnostic(
            name,
            guard_annotations::describe(key),
            guard_annotations::HINT,
        ));
    }
    let paths = spec.rules.iter().flatten().filter_map(|rule| rule.http.as_ref());
    let mut paths = paths.flat_map(|http| &http.paths);
    let pattern = paths.find(|path| {
        path.path_type != PathType::ImplementationSpecific && !is_valid_strict_path(&path.path)
    });
    let pattern = pattern.filter(|_| settings.strict_validate_path_type)?;
    let words = format!(
        "path {:?} is a regex, which pathType {:?} does not allow; the Ingress is rejected",
        pattern.path, pattern.path_type
    );
    let hint = "use pathType: ImplementationSpecific, or disable strictValidatePathType";
    Some(router_diagnostic("spec.rules", words, hint))
}

/// Returns `true` if the path has only letters, digits and `.`, `_`, `-`, `/`, as ingress-nginx
/// requires.
pub(super) fn is_valid_strict_path(path: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-/".contains(&byte);
    path.is_empty() || path.starts_with('/') && path.bytes().all(is_plain)
}

pub(super) fn router_diagnostic(field: &str, message: String, hint: &str) -> AnnotationDiagnostic {
    let (code, annotation) = ("invalid-router", field.to_owned());
    AnnotationDiagnostic { code, annotation, message, hint: hint.to_owned() }
}

/// The identity of a path: its host, its path, and whether it is exact.
pub(super) type HostPathKey = (String, String, bool);

pub(super) fn host_path_key(host: &str, path: &Path) -> HostPathKey {
    (host.to_owned(), path.path.clone(), path.path_type == PathType::Exact)
}

impl HostTable {
    /// Assigns the paths of all Ingresses to their hosts.
    fn assign_paths(&mut self) {
        let all: Vec<Rc<Ingress>> = self.ingresses.iter().map(|(it, _)| Rc::clone(it)).collect();
        let (canaries, mut regular): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|it| is_canary(&it.object));
        let owners = PathOwners::new(&regular);
        let is_default = |ingress: &&Rc<Ingress>| {
            let IngressSpec { rules, default_backend } = &ingress.spec;
            default_backend.is_some() && rules.as_ref().is_none_or(Vec::is_empty)
        };
        self.default_backend = regular.iter().find(is_default).cloned();
        // Rejected Ingresses come last, so that they take no alias from a valid one.
        regular.compact_sort_by_key(|ingress| ingress.is_rejected);
        let known = KnownHosts::new(&regular);
        let mut canaries = Canaries::new(&canaries);
        let mut aliases: HashMap<String, String> = HashMap::new();
        let mut found: HashMap<String, Vec<AnnotationDiagnostic>> = HashMap::new();
        for ingress in &regular {
            let object = &ingress.object;
            let own: Vec<String> = object.nginx_list("server-alias").unwrap_or_default();
            let own = own.into_iter().map(|alias| alias.to_lowercase());
            let (own, odd): (Vec<String>, Vec<String>) =
                own.partition(|alias| is_valid_alias(alias));
            if let Some(alias) = odd.first() {
                let words =
                    format!("server-alias {alias:?} is not a valid hostname and has no effect");
                let hint = "use hostnames, or *. followed by a domain";
                let found = found.entry(object.id.clone()).or_default();
                found.push(router_diagnostic("server-alias", words, hint));
            }
            let own: Vec<String> =
                own.into_iter().filter(|alias| !known.contains(alias, object)).collect();
            let rules = ingress.spec.rules.as_deref().unwrap_or_default();
            for (number, rule) in rules.iter().enumerate() {
                let host = self
                    .hosts
                    .entry(rule.host.clone())
                    .or_insert_with(|| Host { name: rule.host.clone(), ..Host::default() });
                // The first host that claims an alias gets it.
                let own = own.iter().filter(|alias| {
                    let owner =
                        aliases.entry((*alias).clone()).or_insert_with(|| rule.host.clone());
                    *owner == rule.host
                });
                let own: Vec<String> = own.cloned().collect();
                let mut redirected = www_redirect_source(object, &rule.host, &known);
                let paths = rule.http.iter().flat_map(|http| &http.paths).enumerate();
                for (place, path) in paths {
                    let key = host_path_key(&rule.host, path);
                    if let Some(older) = owners.older(&key, ingress) {
                        let owner = &older.object.id;
                        let words = format!(
                            "path {:?} of {:?} is already served by the older Ingress {owner}",
                            path.path, rule.host
                        );
                        let field = format!("spec.rules[{number}].http.paths[{place}]");
                        let problem = router_diagnostic(&field, words, "remove one of the two");
                        let found = found.entry(object.id.clone()).or_default();
                        found.extend((!ingress.is_rejected).then_some(problem));
                    }
                    if !owners.is_first_in_namespace(&key, ingress) {
                        continue;
                    }
                    host.locations.push(Location {
                        ingress: Rc::clone(ingress),
                        rule_index: number,
                        path_index: Some(place),
                        aliases: own.clone(),
                        redirect_from: redirected.take(),
                        canary: canaries.take_for_path(ingress, path, &key),
                    });
                }
                let is_first = !rules[..number].iter().any(|before| before.host == rule.host);
                let has_default = ingress.spec.default_backend.is_some() && is_first;
                // Of several default backends, the routers' ranks select the oldest.
                if has_default {
                    host.locations.push(Location {
                        ingress: Rc::clone(ingress),
                        rule_index: number,
                        path_index: None,
                        aliases: own.clone(),
                        redirect_from: redirected.take(),
                        canary: None,
                    });
                }
            }
        }
        for (ingress, problems) in &mut self.ingresses {
            problems.extend(found.remove(&ingress.object.id).unwrap_or_default());
            problems.extend(canaries.unused_diagnostic(ingress));
        }
    }

    /// Computes the settings that apply to all paths of each host.
    fn finalize_hosts(&mut self, settings: &Settings) {
        let mut ingresses_by_host: HashMap<&str, Vec<Rc<Ingress>>> = HashMap::new();
        for (ingress, _) in self.ingresses.iter().filter(|(it, _)| !is_canary(&it.object)) {
            for host in ingress.hosts() {
                ingresses_by_host.entry(host).or_default().push(Rc::clone(ingress));
            }
        }
        // A wildcard certificate covers every host below it.
        let certified = ingresses_by_host.iter().filter_map(|(name, ingresses)| {
            let has_one = ingresses.iter().any(|it| !it.is_rejected && has_certificate(&it.object));
            name.strip_prefix('*').filter(|_| has_one).map(str::to_owned)
        });
        let certified: HashSet<String> = certified.collect();
        let mut found: HashMap<String, Vec<AnnotationDiagnostic>> = HashMap::new();
        for (name, host) in &mut self.hosts {
            let ingresses = ingresses_by_host.remove(name.as_str()).unwrap_or_default();
            let domain = name.find('.').map(|dot| &name[dot..]);
            host.has_certificate = domain.is_some_and(|domain| certified.contains(domain))
                || ingresses
                    .iter()
                    .any(|it| has_certificate(&it.object) && may_redirect(it, &ingresses));
            host.apply_annotations(settings, &ingresses);
            host.finalize();
            for location in &host.locations {
                if let Some(problem) = location.foreign_regex_diagnostic(host) {
                    found.entry(location.ingress.object.id.clone()).or_default().push(problem);
                }
            }
        }
        for (ingress, problems) in &mut self.ingresses {
            problems.extend(found.remove(&ingress.object.id).unwrap_or_default());
        }
    }
}

/// The hosts that have their own rules, and so are no alias or source of a redirect. Each has the
/// namespace of its Ingress if that is rejected, because such a one changes nothing for the others.
struct KnownHosts<'a>(HashSet<(&'a str, Option<&'a str>)>);

impl<'a> KnownHosts<'a> {
    fn new(ingresses: &'a [Rc<Ingress>]) -> Self {
        let hosts = ingresses.iter().flat_map(|ingress| {
            let scope = ingress.is_rejected.then_some(&*ingress.object.namespace);
            ingress.hosts().map(move |host| (host, scope))
        });
        Self(hosts.collect())
    }

    fn contains(&self, host: &str, asking: &Object) -> bool {
        let known: &HashSet<(&str, Option<&str>)> = &self.0;
        [None, Some(&*asking.namespace)].into_iter().any(|scope| known.contains(&(host, scope)))
    }
}

/// Returns `false` for a rejected Ingress whose certificate would send another namespace to HTTPS.
fn may_redirect(ingress: &Ingress, of_host: &[Rc<Ingress>]) -> bool {
    let is_own = |other: &Ingress| other.object.namespace == ingress.object.namespace;
    !ingress.is_rejected || of_host.iter().all(|other| other.is_rejected || is_own(other))
}

fn has_certificate(ingress: &Object) -> bool {
    let sections = ingress.spec.get("tls").and_then(Value::as_array);
    sections.is_some_and(|sections| !sections.is_empty())
}

impl Host {
    /// Returns the first Ingress that needs TLS termination, so that `passing` cannot pass it through.
    pub(super) fn restricting_ingress(&self, passing: &Object) -> Option<&Object> {
        let mut all = self.locations.iter().map(|location| &location.ingress);
        let conditional = all.find(|ingress| match ingress.is_rejected {
            // Its paths must stay closed, but it changes nothing for other namespaces.
            true => ingress.object.namespace == passing.namespace,
            false => {
                let has_snippet = ingress.object.nginx_annotation("server-snippet").is_some();
                ingress.is_restricted || has_snippet || ingress.asks_for_certificate()
            }
        });
        conditional.map(|ingress| &*ingress.object)
    }

    /// Returns `true` if the host has both regex paths and restricted paths.
    pub(super) fn has_regex_and_restrictions(&self) -> bool {
        !self.regex_namespaces.is_empty() && self.has_restricted_paths
    }

    /// Computes what depends on all paths of the host.
    fn finalize(&mut self) {
        let served = || self.locations.iter().filter(|location| !location.ingress.is_rejected);
        let aliases = served().flat_map(|location| location.aliases.clone());
        let aliases: BTreeSet<String> = aliases.collect();
        self.regex_namespaces = regex_paths::regex_namespaces(&self.locations);
        self.has_restricted_paths = served().any(|location| location.ingress.is_restricted);
        for location in &mut self.locations {
            let all =
                aliases.iter().chain(location.aliases.iter().filter(|it| !aliases.contains(*it)));
            location.aliases = all.cloned().collect();
        }
    }
}

/// Returns `true` if an alias is a hostname or a wildcard below a domain. A bare `*` would capture
/// the requests of all hosts.
fn is_valid_alias(alias: &str) -> bool {
    let name = alias.strip_prefix("*.").unwrap_or(alias);
    !name.is_empty() && !name.contains('*')
}

/// Returns the host that `from-to-www-redirect` redirects to this one, unless it has its own
/// Ingress.
fn www_redirect_source(object: &Object, host: &str, known: &KnownHosts<'_>) -> Option<String> {
    if object.nginx_flag("from-to-www-redirect") != Some(true)
        || host.is_empty()
        || host.starts_with("*.")
    {
        return None;
    }
    let other = match host.strip_prefix("www.") {
        Some(host) => host.to_owned(),
        None => format!("www.{host}"),
    };
    (!known.contains(&other, object)).then_some(other)
}
