//! Client and cache for a GeoIP web service.

use std::hash::BuildHasher;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use balance::counter_table::{CounterTable, EvictionPolicy};
use exchange::{Exchange, MiddlewareBuildContext, SharedMiddlewareState};
use foldhash::fast::FixedState;
use http::Method;
use util::url::locate_authority;
use util::{ProbeGate, SetAssociativeTable};

use super::country::CountryCode;
use crate::external_service::{ExternalService, ExternalServiceError};

pub(super) struct GeoIpService {
    service: ExternalService,
    /// The parts of the path before and after `{ip}`.
    path_parts: (String, String),
    /// The service's response for addresses without a country.
    unknown_country_response: String,
    /// Cache TTL in seconds.
    cache_ttl_seconds: u32,
    cache: Arc<LookupCache>,
    /// The addresses whose last lookup has timed out, if requests then pass. Each has its own gate,
    /// so that its slow lookups admit no other address unchecked.
    slow_addresses: Option<SlowAddresses>,
}

type SlowAddresses = SetAssociativeTable<(IpAddr, Arc<ProbeGate>), 256, 4>;

/// Cache of lookup results. It survives reloads.
struct LookupCache {
    started_at: Instant,
    country_by_ip: CounterTable<IpAddr, EvictOldestFirst>,
}

impl SharedMiddlewareState for LookupCache {}

struct EvictOldestFirst;

impl EvictionPolicy<IpAddr> for EvictOldestFirst {
    fn eviction_cost(&self, _address: &IpAddr, number: u64) -> Option<u64> {
        Some(number >> 16)
    }
}

/// Result of a lookup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LookupResult {
    Country(CountryCode),
    Unknown,
    /// The request timed out.
    Late,
    Failure,
}

const RESPONSE_BYTES_MAX: u64 = 4096;

impl GeoIpService {
    pub(super) fn new(
        api: &str,
        timeout: Duration,
        unknown: &str,
        length_max: usize,
        ttl: Option<Duration>,
        context: &mut dyn MiddlewareBuildContext,
    ) -> Result<Self, String> {
        let authority = locate_authority(api.as_bytes());
        let (server, target) = api.split_at(authority.end);
        let target =
            target.split_once("{ip}").filter(|_| authority.start > 0 && target.starts_with('/'));
        let (before, after) =
            target.ok_or_else(|| format!("api: the path of {api:?} must contain {{ip}}"))?;
        let make = || {
            Ok(LookupCache {
                started_at: Instant::now(),
                country_by_ip: CounterTable::new(length_max, EvictOldestFirst),
            })
        };
        Ok(Self {
            service: ExternalService::new("The GeoIP service", server, None, timeout, context)?,
            path_parts: (before.to_owned(), after.to_owned()),
            unknown_country_response: unknown.to_owned(),
            cache_ttl_seconds: ttl
                .map_or(u32::MAX, |it| u32::try_from(it.as_secs()).unwrap_or(u32::MAX)),
            cache: context.get_or_create_state(&format!("countries {api} {length_max}"), make)?,
            slow_addresses: None,
        })
    }

    /// If requests pass after a timeout, lets only one per address wait for a frozen service.
    pub(super) fn with_skipping(self, is_optional: bool) -> Self {
        Self { slow_addresses: is_optional.then(SlowAddresses::default), ..self }
    }

    /// Returns the cached result for an address, and whether it is still fresh.
    fn cached_result(&self, address: IpAddr, now: u32) -> Option<(LookupResult, bool)> {
        let number = self.cache.country_by_ip.get(&address);
        let (time, country) = ((number >> 16) as u32, (number & 0xffff) as u16);
        let said =
            CountryCode::from_u16(country).map_or(LookupResult::Unknown, LookupResult::Country);
        (number != 0).then_some((said, now.saturating_sub(time) < self.cache_ttl_seconds))
    }

    /// Looks up an address. Falls back to a stale result while the service is unavailable.
    pub(super) async fn lookup_country(
        &self,
        exchange: &Exchange,
        address: IpAddr,
    ) -> LookupResult {
        let now = exchange.started_at.saturating_duration_since(self.cache.started_at).as_secs();
        let now = u32::try_from(now).unwrap_or(u32::MAX).saturating_add(1);
        let known = self.cached_result(address, now);
        if let Some((said, true)) = known {
            return said;
        }
        let said = self.fetch_unless_frozen(exchange, address).await;
        let country = match said {
            LookupResult::Country(country) => country.to_u16(),
            LookupResult::Unknown => 0,
            LookupResult::Late | LookupResult::Failure => {
                return known.map_or(said, |(said, _)| said);
            }
        };
        let number = u64::from(now) << 16 | u64::from(country);
        self.cache.country_by_ip.update(&address, |_| Some(number));
        said
    }

    async fn fetch_unless_frozen(&self, exchange: &Exchange, address: IpAddr) -> LookupResult {
        let Some(table) = &self.slow_addresses else {
            return self.fetch_country(exchange, address).await;
        };
        let hash = FixedState::default().hash_one(address) as usize;
        let known = table.find_map(hash, |(it, gate)| (*it == address).then(|| Arc::clone(gate)));
        let gate = known.clone().unwrap_or_default();
        let Some(call) = gate.enter(true, Instant::now()) else { return LookupResult::Late };
        let result = self.fetch_country(exchange, address).await;
        if result == LookupResult::Late {
            call.record_timeout(Instant::now());
            table.replace(hash, |(it, _)| *it == address, Some((address, Arc::clone(&gate))));
        } else if known.is_some() {
            table.replace(hash, |(it, _)| *it == address, None);
        }
        result
    }

    async fn fetch_country(&self, exchange: &Exchange, address: IpAddr) -> LookupResult {
        let (before, after) = &self.path_parts;
        let request = self.service.build_request(Method::GET, &format!("{before}{address}{after}"));
        let reply = match self.service.send(exchange, request, RESPONSE_BYTES_MAX).await {
            Ok(reply) => reply,
            Err(ExternalServiceError::Late) => return LookupResult::Late,
            Err(_) => return LookupResult::Failure,
        };
        if !reply.response.status.is_success() {
            self.service.report_unexpected_status(reply.response.status);
            return LookupResult::Failure;
        }
        let text = String::from_utf8_lossy(&reply.body);
        let text = text.trim();
        let said = match CountryCode::parse(text) {
            _ if text == self.unknown_country_response => LookupResult::Unknown,
            Some(country) => LookupResult::Country(country),
            None => {
                self.service.report_error("does not return a two-letter country code", "");
                return LookupResult::Failure;
            }
        };
        self.service.clear_error();
        said
    }
}
