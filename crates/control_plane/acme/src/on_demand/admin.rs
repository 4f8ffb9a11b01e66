//! Admin operations on on-demand certificates: list, order and delete.

use std::sync::Arc;

use control::{
    IssuanceStatus, ManagedCertificateStatus, OnDemandCertificateManager, OnDemandCounts,
};
use util::CompactSort;
use util::unix_seconds;

use super::cert_cache::IssuerCommand;
use super::{OnDemandCache, OnDemandCaches, normalize_server_name};
use crate::environment;
use crate::schedule::default_renewal_time;
use crate::storage::IssuedCertificate;

impl OnDemandCertificateManager for OnDemandCaches {
    fn find(&self, domain: &str) -> Vec<ManagedCertificateStatus> {
        let Some(name) = normalize_server_name(domain) else { return Vec::new() };
        let find = |(resolver, on_demand_cache): (String, Arc<OnDemandCache>)| {
            if let Some(refusal) = on_demand_cache.denial(&name) {
                let progress = refusal.issuance_status(&name);
                return Some(ManagedCertificateStatus {
                    resolver,
                    names: vec![name.clone()],
                    progress,
                });
            }
            let stored = on_demand_cache
                .files
                .find(&name)
                .filter(|_| !on_demand_cache.is_router_domain(&name))?;
            (stored.info.not_after > environment::now())
                .then(|| certificate_status(resolver, stored))
        };
        self.snapshot().into_iter().filter_map(find).collect()
    }

    fn denied_hostnames(&self) -> Vec<ManagedCertificateStatus> {
        let mut refused = Vec::new();
        for (resolver, on_demand_cache) in self.snapshot() {
            refused.extend(on_demand_cache.denials().into_iter().map(|(name, refusal)| {
                ManagedCertificateStatus {
                    resolver: resolver.clone(),
                    names: vec![name.to_string()],
                    progress: refusal.issuance_status(&name),
                }
            }));
        }
        refused.compact_sort_by(|one, other| one.names.cmp(&other.names));
        refused
    }

    fn counts(&self, orders: &[ManagedCertificateStatus]) -> Vec<OnDemandCounts> {
        let now = unix_seconds(environment::now());
        let count = |(resolver, on_demand_cache): (String, Arc<OnDemandCache>)| {
            let mut counts = OnDemandCounts {
                valid: on_demand_cache.files.index.valid_count(now),
                ..OnDemandCounts::default()
            };
            let own = orders.iter().filter(|order| order.resolver == resolver);
            let demanded = own.filter(|order| {
                !order.names.iter().any(|name| on_demand_cache.is_router_domain(name))
            });
            for order in demanded {
                match order.progress {
                    IssuanceStatus::Ordering => counts.ordering += 1,
                    IssuanceStatus::Waiting { .. } => counts.waiting += 1,
                    IssuanceStatus::Refused { .. } | IssuanceStatus::Valid { .. } => {}
                }
            }
            let (refused, waiting) = on_demand_cache.denial_counts();
            OnDemandCounts { resolver, refused, waiting: counts.waiting + waiting, ..counts }
        };
        self.snapshot().into_iter().map(count).collect()
    }

    fn overdue_renewals(&self, most: usize) -> Vec<ManagedCertificateStatus> {
        let now = unix_seconds(environment::now());
        let mut overdue = Vec::new();
        for (resolver, on_demand_cache) in self.snapshot() {
            let spots = on_demand_cache.files.index.overdue_renewals(
                now.saturating_sub(OVERDUE_AFTER_SECS),
                now,
                most,
            );
            overdue.extend(spots.iter().filter_map(|spot| {
                let stored = on_demand_cache.files.read_by_hash(spot)?;
                Some((stored.info.not_after, certificate_status(resolver.clone(), stored)))
            }));
        }
        overdue.compact_sort_by_key(|(until, _)| *until);
        overdue.into_iter().take(most).map(|(_, state)| state).collect()
    }

    fn order(&self, resolver: &str, domains: &[String]) -> Result<Vec<String>, String> {
        let on_demand_cache = self.snapshot().into_iter().find(|(name, _)| name == resolver);
        let (_, on_demand_cache) = on_demand_cache
            .ok_or_else(|| format!("no resolver {resolver:?} with onDemand is configured"))?;
        let mut names: Vec<String> = Vec::new();
        for domain in domains {
            let name = normalize_server_name(domain)
                .ok_or_else(|| format!("invalid hostname {domain:?}"))?;
            if !names.contains(&name) {
                names.push(name);
            }
        }
        if names.is_empty() || names.len() > NAMES_MAX {
            return Err(format!("domains: expected 1 to {NAMES_MAX} hostnames"));
        }
        on_demand_cache.send_command(IssuerCommand::Order(names.clone()));
        Ok(names)
    }

    fn remove(&self, domain: &str) -> Result<(), String> {
        let name = normalize_server_name(domain)
            .ok_or_else(|| format!("domain: invalid hostname {domain:?}"))?;
        for (_, on_demand_cache) in self.snapshot() {
            if on_demand_cache.is_router_domain(&name) {
                return Err(format!("domain: {name} is listed by a router"));
            }
            let mut names =
                on_demand_cache.files.remove(&name).map_err(|error| error.to_string())?;
            names.extend((!names.contains(&name)).then(|| name.clone()));
            names.iter().for_each(|name| on_demand_cache.evict(name));
            on_demand_cache.send_command(IssuerCommand::Forget(names));
        }
        Ok(())
    }
}

/// Converts a stored certificate to its API state.
fn certificate_status(resolver: String, stored: IssuedCertificate) -> ManagedCertificateStatus {
    let time = |time| util::rfc3339::format(i64::try_from(unix_seconds(time)).unwrap_or(i64::MAX));
    let (until, renewal) = (time(stored.info.not_after), time(default_renewal_time(&stored.info)));
    let progress = IssuanceStatus::Valid { until, renewal };
    ManagedCertificateStatus { resolver, names: stored.info.names, progress }
}

/// Seconds after which a pending renewal is reported as overdue.
const OVERDUE_AFTER_SECS: u64 = 24 * 60 * 60;
/// Maximum number of names that CAs accept in one certificate.
pub(super) const NAMES_MAX: usize = 100;
