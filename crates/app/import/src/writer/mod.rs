//! Serializes a model to `ferrovia.yml` and one file per site in `dynamic/`.

mod dashboard_entry_point;
mod priorities;
mod static_file;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::fmt::Write;

use config::dynamic::{
    CertificateAndStores, Middleware, Router, TlsCertificate, TlsConfiguration, TlsStore,
};
use util::terminal::push_line;

use self::static_file::render_static_file;
use crate::condition::RuleProtocol;
use crate::invalid_utf8::to_lossy;
use crate::model::{CertificateFiles, ConfigModel, ObjectKind, RoutingRule, unique_name};
use crate::source_files::{SourceSpan, parent_dir};
use crate::yaml::{YamlValue, quote_if_needed};

/// A generated file, with its path relative to the output directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GeneratedFile {
    pub path: String,
    pub text: String,
    /// Whether only the service may read it.
    pub is_secret: bool,
}

impl GeneratedFile {
    fn new(path: impl Into<String>, text: impl AsRef<str>) -> Self {
        Self { path: to_lossy(&path.into()), text: to_lossy(text.as_ref()), is_secret: false }
    }
}

/// Generates all files. `main` is the imported file.
pub(crate) fn generate_files(mut model: ConfigModel, main: &str) -> Vec<GeneratedFile> {
    model.rules.retain(|rule| !rule.listener_indexes.is_empty());
    let defaults = most_common_timeouts(&model);
    extract_named_transports(&mut model, &defaults);
    let redirected = extract_https_redirects(&mut model);
    let mut files = vec![GeneratedFile::new(
        "ferrovia.yml",
        render_static_file(&model, main, &defaults, &redirected),
    )];
    files.extend(DynamicFileWriter::new(&model, main, &redirected).render_files());
    let pages = model.error_pages.iter();
    files.extend(pages.map(|(name, text)| GeneratedFile::new(format!("pages/{name}"), text)));
    let secrets = model.secret_files.iter();
    files.extend(
        secrets.map(|(path, text)| GeneratedFile {
            is_secret: true,
            ..GeneratedFile::new(path, text)
        }),
    );
    files
}

/// Returns the most common timeouts, which become the defaults.
fn most_common_timeouts(model: &ConfigModel) -> BTreeMap<RuleProtocol, YamlValue> {
    let mut usual = BTreeMap::new();
    for protocol in [RuleProtocol::Http, RuleProtocol::Tcp] {
        let mut counts: Vec<(&YamlValue, usize)> = Vec::new();
        for object in model.objects.iter().filter(|it| it.kind == ObjectKind::Service(protocol)) {
            let limits = transport_timeouts(&object.transport, protocol);
            match counts.iter_mut().find(|(known, _)| Some(*known) == limits) {
                Some((_, count)) => *count += 1,
                None => counts.extend(limits.map(|limits| (limits, 1))),
            }
        }
        // Among equally common ones, the first in the file wins.
        let most = counts.iter().rev().max_by_key(|(_, count)| *count);
        // A service without a transport would get a response timeout that it did not have.
        let has_unlimited_service = model.objects.iter().any(|it| {
            it.kind == ObjectKind::Service(protocol)
                && it.body.get("loadBalancer").is_some()
                && it.transport.is_empty()
        });
        if let Some((limits, _)) = most
            && !(has_unlimited_service && limits.get("responseHeaderTimeout").is_some())
        {
            usual.insert(protocol, (*limits).clone());
        }
    }
    usual
}

/// Returns the timeouts of a transport.
fn transport_timeouts(transport: &YamlValue, protocol: RuleProtocol) -> Option<&YamlValue> {
    let key = if protocol == RuleProtocol::Http { "forwardingTimeouts" } else { "dialTimeout" };
    transport.get(key)
}

/// Creates named objects for the transports that differ from the defaults.
fn extract_named_transports(model: &mut ConfigModel, defaults: &BTreeMap<RuleProtocol, YamlValue>) {
    for index in 0..model.objects.len() {
        let object = &model.objects[index];
        let ObjectKind::Service(protocol) = object.kind else { continue };
        let is_usual = match &object.transport {
            YamlValue::Map(entries) if entries.is_empty() => true,
            YamlValue::Map(entries) => {
                let limits = transport_timeouts(&object.transport, protocol);
                entries.len() == 1 && limits.is_some() && limits == defaults.get(&protocol)
            }
            _ => true,
        };
        if is_usual {
            continue;
        }
        let (desired_names, body, span) =
            ([object.name.clone()], object.transport.clone(), object.span.clone());
        let name = model.add_object(ObjectKind::Transport(protocol), &desired_names, body, &span);
        if let YamlValue::Map(entries) = &mut model.objects[index].body
            && let Some((_, YamlValue::Map(balancer))) =
                entries.iter_mut().find(|(key, _)| key == "loadBalancer")
        {
            balancer.push(("serversTransport".to_owned(), name.into()));
        }
    }
}

/// Removes rules that only redirect a whole address to HTTPS. The entry point does that instead.
fn extract_https_redirects(model: &mut ConfigModel) -> BTreeMap<usize, (usize, bool)> {
    let mut redirected = BTreeMap::new();
    for (number, listener) in model.listeners.iter().enumerate() {
        if listener.is_tls || listener.protocol == RuleProtocol::Tcp {
            continue;
        }
        let mut rules = model.rules.iter().filter(|rule| rule.listener_indexes.contains(&number));
        let (Some(rule), None) = (rules.next(), rules.next()) else { continue };
        let [middleware] = &rule.middlewares[..] else { continue };
        let kind = ObjectKind::Middleware(RuleProtocol::Http);
        let object = model.objects.iter().find(|it| it.kind == kind && it.name == *middleware);
        let scheme = object.and_then(|it| it.body.to_config::<Middleware>().redirect_scheme);
        let scheme = scheme.filter(|it| it.port.is_empty());
        let is_whole = rule.condition == crate::condition::Condition::Always
            && rule.listener_indexes.len() == 1;
        let target = model.listeners.iter().position(|listener| {
            listener.is_tls && [":443", "0.0.0.0:443"].contains(&&*listener.address)
        });
        if let (true, Some(scheme), Some(target)) = (is_whole, scheme, target) {
            redirected.insert(number, (target, scheme.permanent));
        }
    }
    model
        .rules
        .retain(|rule| !rule.listener_indexes.iter().any(|index| redirected.contains_key(index)));
    redirected
}

/// Writer for the dynamic configuration files.
struct DynamicFileWriter<'a> {
    model: &'a ConfigModel,
    base_dir: &'a str,
    https_redirects: &'a BTreeMap<usize, (usize, bool)>,
    priorities: Vec<Option<i64>>,
    rule_strings: Vec<String>,
    router_names: Vec<String>,
    /// The indexes of the rules and objects in each file.
    rules_by_site: HashMap<&'a str, Vec<usize>>,
    objects_by_owner: HashMap<ObjectOwner<'a>, Vec<usize>>,
}

impl<'a> DynamicFileWriter<'a> {
    fn new(
        model: &'a ConfigModel,
        main: &'a str,
        https_redirects: &'a BTreeMap<usize, (usize, bool)>,
    ) -> Self {
        let rules: Vec<&RoutingRule> = model.rules.iter().collect();
        let is_guarded = model.guard_test();
        let rule_string = |rule: &RoutingRule| match is_guarded(rule) {
            true => rule.condition.with_regex_paths().to_rule(rule.protocol),
            false => rule.condition.with_negated_regex_paths().to_rule(rule.protocol),
        };
        let rule_strings: Vec<String> = model.rules.iter().map(rule_string).collect();
        let priorities = priorities::assign_priorities(&rules, &rule_strings, &is_guarded);
        let router_names = assign_router_names(model, &rules);
        let mut of_sites: HashMap<&str, Vec<usize>> = HashMap::new();
        for (number, rule) in rules.iter().enumerate() {
            of_sites.entry(&rule.site).or_default().push(number);
        }
        let mut objects_by_owner: HashMap<ObjectOwner<'_>, Vec<usize>> = HashMap::new();
        for (number, owner) in object_owners(model).into_iter().enumerate() {
            objects_by_owner.entry(owner).or_default().push(number);
        }
        let base_dir = parent_dir(main);
        Self {
            model,
            base_dir,
            https_redirects,
            priorities,
            rule_strings,
            router_names,
            rules_by_site: of_sites,
            objects_by_owner,
        }
    }

    fn render_files(&self) -> Vec<GeneratedFile> {
        let mut sites: Vec<&str> = self.rules_by_site.keys().copied().collect();
        sites.sort_unstable_by_key(|site| self.rules_by_site[site][0]);
        let mut files: Vec<GeneratedFile> =
            sites.iter().map(|site| self.render_file(site, Some(site))).collect();
        let shared = unique_name(&["shared".to_owned()], |name| sites.contains(&name));
        files.push(self.render_file(&shared, None));
        files.push(
            self.render_tls_file(&unique_name(&["tls".to_owned()], |name| sites.contains(&name))),
        );
        files.retain(|file| !file.text.is_empty());
        files
    }

    fn render_file(&self, name: &str, site: Option<&str>) -> GeneratedFile {
        let mut text = String::new();
        for protocol in [RuleProtocol::Http, RuleProtocol::Tcp] {
            let mut section = String::new();
            self.write_routers(&mut section, protocol, site);
            let parts = [
                ("middlewares", ObjectKind::Middleware(protocol)),
                ("services", ObjectKind::Service(protocol)),
                ("serversTransports", ObjectKind::Transport(protocol)),
            ];
            for (title, kind) in parts {
                let here =
                    self.objects_by_owner.get(&site.map_or(ObjectOwner::Several, ObjectOwner::Of));
                let objects = here.into_iter().flatten().map(|it| &self.model.objects[*it]);
                let mut objects = objects.filter(|it| it.kind == kind).peekable();
                if objects.peek().is_some() {
                    let _ = writeln!(section, "  {title}:");
                }
                for object in objects {
                    self.write_source_comment(&mut section, &object.span);
                    let _ = write!(section, "    {}:", quote_if_needed(&object.name, false));
                    object.body.write(&mut section, 2);
                }
            }
            if !section.is_empty() {
                let title = if protocol == RuleProtocol::Http { "http" } else { "tcp" };
                let gap = if text.is_empty() { "" } else { "\n" };
                let _ = write!(text, "{gap}{title}:\n{section}");
            }
        }
        GeneratedFile::new(format!("dynamic/{name}.yml"), escape_template_braces(&text))
    }

    /// Writes a comment with the source line of an object.
    fn write_source_comment(&self, text: &mut String, span: &SourceSpan) {
        if !self.model.is_simple {
            push_line(text, format_args!("    # {}", span.display_relative(self.base_dir)));
        }
    }

    fn write_routers(&self, text: &mut String, protocol: RuleProtocol, site: Option<&str>) {
        let here =
            site.and_then(|site| self.rules_by_site.get(site)).into_iter().flatten().copied();
        let numbers: Vec<usize> =
            here.filter(|number| self.model.rules[*number].protocol == protocol).collect();
        if !numbers.is_empty() {
            text.push_str("  routers:\n");
        }
        for number in numbers {
            let rule = &self.model.rules[number];
            // The rule comes first, as readers look for it. TCP routers have the same options, except in `tls`.
            let (text_of_rule, priority) =
                (self.rule_strings[number].clone(), self.priorities[number].unwrap_or(0));
            let matching = Router { rule: text_of_rule, priority, ..Router::default() };
            let handling = Router {
                entry_points: self.entry_points(rule),
                middlewares: rule.middlewares.clone(),
                service: rule.service.clone(),
                ..Router::default()
            };
            let tree = YamlValue::from_config(&matching)
                .merge_missing(&YamlValue::from_config(&handling))
                .with_optional_entry("tls", rule.tls.clone());
            self.write_source_comment(text, &rule.span);
            let _ = write!(text, "    {}:", quote_if_needed(&self.router_names[number], false));
            tree.write(text, 2);
        }
    }

    /// Returns the names of a rule's entry points, or none if all others only redirect.
    fn entry_points(&self, rule: &RoutingRule) -> Vec<String> {
        let listen_sockets = self.model.listeners.iter().enumerate();
        let mut others = listen_sockets.filter(|(number, _)| {
            !rule.listener_indexes.contains(number) && !self.https_redirects.contains_key(number)
        });
        // A router with its own TLS settings would also serve HTTPS on the other entry points.
        if others.next().is_none() && (rule.tls.is_none() || self.https_redirects.is_empty()) {
            return Vec::new();
        }
        rule.listener_indexes
            .iter()
            .map(|listen_socket| self.model.listeners[*listen_socket].name.clone())
            .collect()
    }

    fn render_tls_file(&self, name: &str) -> GeneratedFile {
        let ConfigModel { certificates, default_certificate, tls_options, .. } = self.model;
        let listed = |it: &CertificateFiles| CertificateAndStores {
            cert_file: it.cert.clone(),
            key_file: it.key.clone(),
            stores: Vec::new(),
        };
        let store = |it: &CertificateFiles| {
            let pair = TlsCertificate { cert_file: it.cert.clone(), key_file: it.key.clone() };
            (
                "default".to_owned(),
                TlsStore { default_certificate: Some(pair), ..TlsStore::default() },
            )
        };
        // A single default certificate needs no list, unless strict SNI ignores it.
        let is_strict = tls_options.iter().any(|(_, it)| {
            let options: config::dynamic::TlsOptions = it.to_config();
            options.sni_strict
        });
        let is_only = |it: &CertificateFiles| {
            !is_strict
                && certificates.len() == 1
                && default_certificate.as_ref().is_some_and(|known| known.cert == it.cert)
        };
        let tree = YamlValue::from_config(&TlsConfiguration {
            certificates: certificates.iter().filter(|it| !is_only(it)).map(listed).collect(),
            options: tls_options.iter().map(|(name, it)| (name.clone(), it.to_config())).collect(),
            stores: default_certificate.iter().map(store).collect(),
        });
        let mut text = String::new();
        if !tree.is_empty() {
            text.push_str("tls:");
            tree.write(&mut text, 0);
        }
        GeneratedFile::new(format!("dynamic/{name}.yml"), escape_template_braces(&text))
    }
}

/// Names the routers. The last rule with a given name is the most general, so it gets the name
/// without a suffix.
fn assign_router_names(model: &ConfigModel, rules: &[&RoutingRule]) -> Vec<String> {
    let mut names = vec![String::new(); rules.len()];
    let mut taken_names: HashSet<(RuleProtocol, String)> = HashSet::new();
    for (index, rule) in rules.iter().enumerate().rev() {
        let taken = |name: &str| taken_names.contains(&(rule.protocol, name.to_owned()));
        let mut desired_names = vec![rule.name.clone()];
        let path = rule.condition.tested_path().filter(|path| !rule.name.ends_with(path.as_str()));
        desired_names.extend(path.map(|path| format!("{}-{path}", rule.name)));
        if let [listen_socket] = rule.listener_indexes[..] {
            desired_names.push(format!("{}-{}", rule.name, model.listeners[listen_socket].name));
        }
        names[index] = unique_name(&desired_names, taken);
        taken_names.insert((rule.protocol, names[index].clone()));
    }
    names
}

/// The sites whose rules use an object. Unused objects are not written.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum ObjectOwner<'a> {
    Nobody,
    Of(&'a str),
    Several,
}

fn object_owners(model: &ConfigModel) -> Vec<ObjectOwner<'_>> {
    let mut users: Vec<BTreeSet<&str>> = vec![BTreeSet::new(); model.objects.len()];
    let numbers =
        model.objects.iter().enumerate().map(|(at, it)| ((it.kind, it.name.as_str()), at));
    let numbers: HashMap<(ObjectKind, &str), usize> = numbers.collect();
    for rule in &model.rules {
        let mut wanted: Vec<(ObjectKind, String)> =
            vec![(ObjectKind::Service(rule.protocol), rule.service.clone())];
        let middlewares = rule.middlewares.iter();
        wanted.extend(middlewares.map(|it| (ObjectKind::Middleware(rule.protocol), it.clone())));
        while let Some((kind, name)) = wanted.pop() {
            let found = numbers.get(&(kind, name.as_str())).copied();
            let Some(index) = found.filter(|index| !users[*index].contains(&*rule.site)) else {
                continue;
            };
            users[index].insert(&rule.site);
            model.objects[index].body.visit_strings("", &mut |key, text| {
                let kind = match key {
                    "service" | "fallback" | "name" | "scripts" => {
                        ObjectKind::Service(rule.protocol)
                    }
                    "middlewares" | "middleware" => ObjectKind::Middleware(rule.protocol),
                    "serversTransport" => ObjectKind::Transport(rule.protocol),
                    _ => return,
                };
                wanted.push((kind, text.to_owned()));
            });
        }
    }
    users.into_iter().map(owner_from_sites).collect()
}

fn owner_from_sites(sites: BTreeSet<&str>) -> ObjectOwner<'_> {
    match sites.first() {
        None => ObjectOwner::Nobody,
        Some(only) if sites.len() == 1 => ObjectOwner::Of(only),
        Some(_) => ObjectOwner::Several,
    }
}

/// Escapes `{{`, because dynamic files are templates.
fn escape_template_braces(text: &str) -> String {
    text.replace("{{", "{{ \"{{\" }}")
}
