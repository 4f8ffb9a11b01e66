//! Finds out whether any router still uses a certificate.

use std::collections::HashSet;

use config::dynamic::TlsDomain;

use super::runtime_status::RuntimeStatus;
use crate::rule::Rule;

/// The hostnames of all TLS routers, including disabled ones. A catch-all router names none.
#[derive(Default)]
pub struct CertificateUsage<'a> {
    names: HashSet<String>,
    /// The names without their first labels.
    parents: HashSet<String>,
    /// The rules that select hostnames by a regex.
    patterns: Vec<&'a Rule>,
    /// Set if the hostnames of a router are unknown.
    is_incomplete: bool,
}

impl<'a> CertificateUsage<'a> {
    pub fn new(runtime: &'a RuntimeStatus) -> Self {
        let mut usage = Self::default();
        for info in runtime.routers.values() {
            if info.router.tls.is_none() && info.router.parent_refs.is_empty() {
                continue;
            }
            usage.add_domains(info.router.tls.iter().flat_map(|tls| &tls.domains));
            let Some(rule) = &info.rule else {
                usage.is_incomplete = true;
                continue;
            };
            rule.host_arguments().iter().for_each(|name| usage.add(name));
            if rule.matched_hostnames().is_none() && !rule.may_match_host("unrelated.invalid") {
                usage.patterns.push(rule);
            }
        }
        for info in runtime.tcp_routers.values() {
            if let Some(tls) = info.settings.tls.as_ref().filter(|tls| !tls.passthrough) {
                usage.add_domains(&tls.domains);
                info.certificate_names().iter().for_each(|name| usage.add(name));
            }
        }
        usage.add_domains(runtime.default_certificate_order.iter().flat_map(|order| &order.domain));
        usage
    }

    /// Returns the hostnames and wildcards in rules and `tls.domains`.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.names.iter()
    }

    /// Returns `true` if a router may serve one of a certificate's names.
    pub fn includes_any(&self, names: &[String]) -> bool {
        self.is_incomplete || names.iter().any(|name| self.includes(name))
    }

    fn includes(&self, name: &str) -> bool {
        let (label, parent) = name.split_once('.').unwrap_or_default();
        let example = name.replace('*', "www");
        self.names.contains(name)
            || self.names.contains(&format!("*.{parent}"))
            || label == "*" && self.parents.contains(parent)
            || self.patterns.iter().any(|rule| rule.may_match_host(&example))
    }

    fn add_domains<'d>(&mut self, domains: impl IntoIterator<Item = &'d TlsDomain>) {
        for domain in domains {
            domain.sans.iter().chain([&domain.main]).for_each(|name| self.add(name));
        }
    }

    fn add(&mut self, name: &str) {
        let name = name.trim_matches([' ', '.', '[', ']']).to_ascii_lowercase();
        self.parents.extend(name.split_once('.').map(|(_, parent)| parent.to_owned()));
        self.names.insert(name);
    }
}
