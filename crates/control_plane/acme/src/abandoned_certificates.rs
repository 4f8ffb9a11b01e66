//! Certificates that a router left behind when it moved to a resolver with another CA, as from a
//! staging CA to the real one.
//!
//! Another resolver's certificate usually prevents an order. An abandoned one does not: no router
//! names its resolver for it, and it has no root on this system. It serves until it is replaced.

use std::collections::{BTreeSet, HashMap};
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use control::ControlPlaneState;
use routing::compile::{CertificateUsage, RuntimeStatus};
use tls::{Certificate, ChainTrust};
use tokio::time::Instant;

use crate::certificate_cleanup::has_all_routers;
use crate::certificate_resolver::CertificateResolver;
use crate::required_domains;
use crate::storage::{IssuedCertificate, host_and_port};
use crate::x509_and_csr::{CoveredNames, covers};

#[derive(Default)]
pub(crate) struct AbandonedCertificates {
    /// The candidates of the last scan, by chain.
    candidates: HashMap<String, Candidate>,
    /// The chains of those that are replaced. If they were served, they could win by their expiry.
    pub(crate) replaced: BTreeSet<String>,
}

#[derive(Clone, Copy)]
struct Candidate {
    has_system_root: bool,
    /// Since when all routers are known, and none names its resolver for it.
    unnamed_since: Option<Instant>,
}

impl AbandonedCertificates {
    /// Tells each resolver which certificates of the others must not prevent its orders. Returns
    /// the time until it must run again, if that is pending for one.
    pub(crate) fn update(
        &mut self,
        resolvers: &[Rc<CertificateResolver>],
        state: &ControlPlaneState,
        now: SystemTime,
    ) -> Option<Duration> {
        let cas =
            BTreeSet::from_iter(resolvers.iter().map(|it| host_and_port(&it.settings.ca_server)));
        if cas.len() < 2 {
            return None;
        }
        let previous = std::mem::take(&mut self.candidates);
        self.replaced.clear();
        resolvers.iter().for_each(|resolver| resolver.ignored_certificates.borrow_mut().clear());
        let requested = Vec::from_iter(resolvers.iter().map(|it| requested_names(it, state)));
        // A provider that fails may have a router that names the old resolver.
        let has_all_routers = has_all_routers(state);
        let (mut usage, mut pause) = (None, None);
        for (owner, own_names) in resolvers.iter().zip(&requested) {
            let stored = owner.storage.certificates(&owner.name);
            for issued in stored.iter().filter(|issued| !covers_any(issued, own_names)) {
                let is_successor =
                    |(resolver, names): &(&Rc<CertificateResolver>, &BTreeSet<String>)| {
                        !issued.is_from_ca(&resolver.settings.ca_server)
                            && covers_any(issued, names)
                    };
                let successors =
                    Vec::from_iter(resolvers.iter().zip(&requested).filter(is_successor));
                if successors.is_empty() {
                    continue;
                }
                let mut candidate = previous.get(&issued.chain).copied().unwrap_or_else(|| {
                    Candidate { has_system_root: has_system_root(issued), unnamed_since: None }
                });
                let since = candidate.unnamed_since.unwrap_or_else(Instant::now);
                candidate.unnamed_since = has_all_routers.then_some(since);
                self.candidates.insert(issued.chain.clone(), candidate);
                if candidate.has_system_root {
                    continue;
                }
                let is_abandoned = has_all_routers && since.elapsed() >= GRACE_PERIOD;
                if has_all_routers && !is_abandoned {
                    pause = Some(GRACE_PERIOD);
                }
                let mut covered = CoveredNames::default();
                for (resolver, _) in successors {
                    if is_abandoned {
                        resolver.ignored_certificates.borrow_mut().push(issued.info.clone());
                    }
                    let theirs = resolver.storage.certificates(&resolver.name);
                    let valid = theirs.iter().filter(|it| it.info.not_after > now);
                    let names = valid.flat_map(|it| &it.info.names);
                    covered.extend(
                        names.filter(|it| it.starts_with("*.") || issued.info.names.contains(it)),
                    );
                }
                let (usage, has_catch_all) = usage.get_or_insert_with(|| {
                    (CertificateUsage::new(&state.runtime), has_catch_all_router(&state.runtime))
                });
                let is_needed = |name: &String| {
                    !covered.covers(name)
                        && (*has_catch_all || usage.includes_any(std::slice::from_ref(name)))
                };
                let has_successor = issued.info.names.iter().any(|name| covered.covers(name));
                if has_successor && !issued.info.names.iter().any(is_needed) {
                    self.replaced.insert(issued.chain.clone());
                }
            }
        }
        pause
    }
}

fn has_catch_all_router(runtime: &RuntimeStatus) -> bool {
    let http = runtime.routers.values().filter(|info| info.router.tls.is_some());
    let mut tcp = runtime.tcp_routers.values().filter(|info| info.settings.tls.is_some());
    http.flat_map(|info| &info.rule).any(|rule| rule.may_match_host("unrelated.invalid"))
        || tcp.any(|info| info.certificate_names().is_empty())
}

fn requested_names(resolver: &CertificateResolver, state: &ControlPlaneState) -> BTreeSet<String> {
    let requests = required_domains::unvalidated(&state.runtime, |name| name == resolver.name);
    requests.into_iter().flat_map(|request| request.names).collect()
}

fn covers_any(issued: &IssuedCertificate, names: &BTreeSet<String>) -> bool {
    issued.info.names.iter().any(|own| match own.starts_with("*.") {
        true => names.iter().any(|name| covers(std::slice::from_ref(own), name)),
        false => names.contains(own),
    })
}

pub(crate) fn has_system_root(issued: &IssuedCertificate) -> bool {
    let certificate = Certificate::load(&issued.chain, &issued.key);
    certificate.is_ok_and(|it| it.validate_chain().trust == ChainTrust::System)
}

/// Lets the router of a container that restarts come back.
const GRACE_PERIOD: Duration = Duration::from_secs(10);
