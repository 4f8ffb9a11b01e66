//! Composite services: weighted, highestRandomWeight, mirroring and failover.
//!
//! Health propagates up the tree only if every service on the path enables `healthCheck`. As in
//! Traefik, it is an error if a parent needs the health of a child that does not report it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use balance::{MirrorShare, RendezvousHash, RoundRobin, StickyCookies};
use config::Keyword;
use config::dynamic::{
    Failover as FailoverSettings, MirrorService, Mirroring as MirroringSettings, ObjectMap,
    Service as ServiceSettings, WeightedService,
};
use config::keyword_enums::{BalancerStrategy, CookieMode};
use exchange::StatusRanges;

use super::error::CompileError;
use super::load_balancers::first_pick_index;
use super::middlewares::MiddlewareBuilder;
use super::services::{ServiceBuilder, invalid_service, no_kind_error};
use crate::pool::session_lifetime;
use crate::{
    Failover, HighestRandomWeight, Mirror, Mirroring, Service, ServiceKind, WeightedServices,
    qualify,
};

impl<'a> ServiceBuilder<'a> {
    /// Builds the children of a service, in configuration order.
    pub(super) fn build_children(
        &mut self,
        name: &str,
        settings: &ServiceSettings,
        middlewares: &mut MiddlewareBuilder<'a>,
    ) -> Result<Vec<Arc<Service>>, CompileError> {
        let mut built = Vec::new();
        let mut child = |services: &mut Self, child: &str, field: String| {
            let child = qualify(child, name);
            let service = services.get_or_build(&child, middlewares);
            built.push(service.map_err(|error| error.into_reference_error(field, &child))?);
            Ok::<_, CompileError>(())
        };
        if let Some(weighted) = &settings.weighted {
            for (index, WeightedService { name: child_name, .. }) in
                weighted.services.iter().enumerate()
            {
                let field = format!("weighted.services[{index}].name");
                child(self, child_name, field).map_err(|error| {
                    let message =
                        format!("building HTTP service {child_name:?}: {}", error.message);
                    CompileError { message, ..error }
                })?;
                if weighted.health_check.is_some() {
                    self.require_health_reporting(name, child_name)?;
                }
            }
        } else if let Some(hashed) = &settings.highest_random_weight {
            for (index, WeightedService { name: child_name, .. }) in
                hashed.services.iter().enumerate()
            {
                child(self, child_name, format!("highestRandomWeight.services[{index}].name"))?;
                if hashed.health_check.is_some() {
                    self.require_health_reporting(name, child_name)?;
                }
            }
        } else if let Some(mirroring) = &settings.mirroring {
            child(self, &mirroring.service, "mirroring.service".to_owned())?;
            for (index, mirror) in mirroring.mirrors.iter().enumerate() {
                child(self, &mirror.name, format!("mirroring.mirrors[{index}].name"))?;
            }
        } else if let Some(failover) = &settings.failover {
            child(self, &failover.service, "failover.service".to_owned())?;
            let falls_back_on_status =
                failover.errors.as_ref().is_some_and(|errors| !errors.status.is_empty());
            if !falls_back_on_status {
                self.require_health_reporting(name, &failover.service)?;
            }
            parse_failover_statuses(name, failover)?;
            child(self, &failover.fallback, "failover.fallback".to_owned())?;
            if failover.health_check.is_some() {
                self.require_health_reporting(name, &failover.fallback)?;
            }
        } else if let Some(files) = settings.files.as_ref().filter(|it| !it.scripts.is_empty()) {
            child(self, &files.scripts, "files.scripts".to_owned())?;
        } else if let Some(balancer) = &settings.load_balancer {
            for (index, location) in balancer.accel_redirect.iter().enumerate() {
                let field = format!("loadBalancer.accelRedirect[{index}].service");
                child(self, &location.service, field)?;
            }
        }
        Ok(built)
    }

    /// Fails if a child does not report the health that the service `name` needs.
    fn require_health_reporting(&self, name: &str, child: &str) -> Result<(), CompileError> {
        let services = &self.input.configuration.http.services;
        let message = match health_reporting(services, &qualify(child, name), MIRRORING_DEPTH_MAX) {
            HealthReporting::Yes => return Ok(()),
            HealthReporting::Never => {
                format!("child service {child} of {name} not a healthcheck.StatusUpdater")
            }
            HealthReporting::No(reason) => {
                format!("cannot register {child} as updater for {name}: {reason}")
            }
        };
        Err(invalid_service(message))
    }
}

/// Returns `true` if a service reports its health to its parents.
pub fn reports_health(services: &Services, name: &str) -> bool {
    matches!(health_reporting(services, name, MIRRORING_DEPTH_MAX), HealthReporting::Yes)
}

/// Determines whether a service reports its health. `depth_max` ends a circular reference.
fn health_reporting(services: &Services, name: &str, depth_max: usize) -> HealthReporting {
    let Some(service) = services.get(name).filter(|_| depth_max > 0) else {
        return HealthReporting::Never;
    };
    let (is_enabled, kind) = if let Some(balancer) = &service.load_balancer {
        // Traefik: does not accept passive checks alone, although they mark servers down.
        let is_checked = balancer.health_check.is_some() || balancer.passive_health_check.is_some();
        (is_checked, strategy_name(&balancer.strategy))
    } else if let Some(weighted) = &service.weighted {
        (weighted.health_check.is_some(), "WRR")
    } else if let Some(hashed) = &service.highest_random_weight {
        (hashed.health_check.is_some(), "HRW")
    } else if let Some(failover) = &service.failover {
        (failover.health_check.is_some(), "failover")
    } else if let Some(mirroring) = &service.mirroring {
        (mirroring.health_check.is_some(), "mirroring")
    } else {
        return HealthReporting::Never;
    };
    if !is_enabled {
        return HealthReporting::No(format!(
            "healthCheck not enabled in config for this {kind} service"
        ));
    }
    // A mirroring service has the health of its main service.
    match &service.mirroring {
        None => HealthReporting::Yes,
        Some(mirroring) => {
            match health_reporting(services, &qualify(&mirroring.service, name), depth_max - 1) {
                HealthReporting::No(reason) => HealthReporting::No(format!(
                    "cannot register service of mirroring as updater: {reason}"
                )),
                HealthReporting::Never => HealthReporting::No(
                    "service of mirroring not a healthcheck.StatusUpdater".to_owned(),
                ),
                HealthReporting::Yes => HealthReporting::Yes,
            }
        }
    }
}

type Services = ObjectMap<Arc<ServiceSettings>>;
const MIRRORING_DEPTH_MAX: usize = 256;

/// Whether a service reports its health to its parents.
enum HealthReporting {
    Yes,
    No(String),
    /// This kind of service cannot.
    Never,
}

/// Returns Traefik's name for a strategy in these error messages.
fn strategy_name(strategy: &Keyword<BalancerStrategy>) -> &'static str {
    match strategy.known().unwrap_or(BalancerStrategy::Wrr) {
        BalancerStrategy::Hash => "Hash",
        BalancerStrategy::First => "First",
        BalancerStrategy::Wrr => "WRR",
        BalancerStrategy::P2c => "P2C",
        BalancerStrategy::Hrw => "HRW",
        BalancerStrategy::LeastTime => "LeastTime",
        BalancerStrategy::LeastConn => "LeastConn",
        BalancerStrategy::Source => "source",
    }
}

/// Assembles a service from the children that [`ServiceBuilder::build_children`] returned. It
/// continues the rotation of its `previous` version.
pub(super) fn compile(
    name: &str,
    settings: &ServiceSettings,
    children: Vec<Arc<Service>>,
    previous: Option<&ServiceKind>,
) -> Result<ServiceKind, CompileError> {
    if let Some(weighted) = &settings.weighted {
        let cookie = weighted.sticky.as_ref().and_then(|sticky| sticky.cookie.as_ref());
        // A prefix cookie belongs to the application, and setting our own would overwrite it.
        let cookie = cookie.filter(|cookie| cookie.mode.known() != Some(CookieMode::Prefix));
        let members = Members::new(&weighted.services, children);
        let start = match previous {
            Some(ServiceKind::Weighted(previous)) => previous.strategy.position(),
            _ => first_pick_index(name, members.services.len()),
        };
        return Ok(ServiceKind::Weighted(WeightedServices {
            strategy: RoundRobin::new(&members.weights, start),
            sticky: cookie.map(|cookie| {
                StickyCookies::new(cookie, name, &members.names, |_| None)
                    .with_lifetime(session_lifetime(cookie))
            }),
            services: members.services.into(),
            is_health_aware: weighted.health_check.is_some(),
        }));
    }
    if let Some(hashed) = &settings.highest_random_weight {
        let members = Members::new(&hashed.services, children);
        return Ok(ServiceKind::HighestRandomWeight(HighestRandomWeight {
            strategy: RendezvousHash::traefik_compatible(&members.names, &members.weights),
            services: members.services.into(),
            is_health_aware: hashed.health_check.is_some(),
        }));
    }
    let mut children = children.into_iter();
    if let Some(mirroring) = &settings.mirroring
        && let Some(service) = children.next()
    {
        let request_count = match previous {
            Some(ServiceKind::Mirroring(previous)) => {
                previous.request_count.load(Ordering::Relaxed)
            }
            _ => 0,
        };
        return compile_mirroring(mirroring, service, children, request_count)
            .map(ServiceKind::Mirroring);
    }
    if let Some(failover) = &settings.failover
        && let (Some(service), Some(fallback)) = (children.next(), children.next())
    {
        return compile_failover(name, failover, service, fallback).map(ServiceKind::Failover);
    }
    Err(no_kind_error(name))
}

/// The children with a positive weight.
struct Members<'a> {
    services: Vec<Arc<Service>>,
    /// The names as configured.
    names: Vec<&'a str>,
    weights: Vec<i64>,
}

impl<'a> Members<'a> {
    fn new(settings: &'a [WeightedService], children: Vec<Arc<Service>>) -> Self {
        let mut members = Self { services: Vec::new(), names: Vec::new(), weights: Vec::new() };
        for (settings, service) in settings.iter().zip(children) {
            let weight = settings.weight.unwrap_or(1);
            if weight > 0 {
                members.services.push(service);
                members.names.push(&settings.name);
                members.weights.push(weight);
            }
        }
        members
    }
}

fn compile_mirroring(
    settings: &MirroringSettings,
    service: Arc<Service>,
    mirrors: impl Iterator<Item = Arc<Service>>,
    request_count: u64,
) -> Result<Mirroring, CompileError> {
    let mirrors =
        settings.mirrors.iter().zip(mirrors).map(|(settings, service)| {
            Ok(Mirror { service, share: parse_mirror_share(settings)? })
        });
    Ok(Mirroring {
        service,
        mirrors: mirrors.collect::<Result<_, CompileError>>()?,
        mirrors_body: settings.mirror_body.unwrap_or(true),
        body_bytes_max: body_limit(settings.max_body_size),
        request_count: AtomicU64::new(request_count),
    })
}

fn parse_mirror_share(settings: &MirrorService) -> Result<MirrorShare, CompileError> {
    let Some(fraction) = settings.fraction else {
        let percent = u32::try_from(settings.percent).ok();
        let share = percent.and_then(|percent| MirrorShare::new(percent, 100));
        return share.ok_or_else(|| invalid_service("percent must be between 0 and 100"));
    };
    if settings.percent != 0 {
        return Err(invalid_service("percent and fraction cannot be used together"));
    }
    MirrorShare::new(fraction.numerator, fraction.denominator).ok_or_else(|| {
        invalid_service("fraction needs a positive denominator that is not less than its numerator")
    })
}

fn compile_failover(
    name: &str,
    settings: &FailoverSettings,
    service: Arc<Service>,
    fallback: Arc<Service>,
) -> Result<Failover, CompileError> {
    let errors = settings.errors.as_ref();
    let body_bytes_max = errors.and_then(|errors| errors.max_request_body_bytes);
    Ok(Failover {
        service,
        fallback,
        checks_fallback_health: settings.health_check.is_some(),
        fallback_statuses: parse_failover_statuses(name, settings)?,
        body_bytes_max: body_limit(body_bytes_max),
        rejects_oversized_body: body_bytes_max.is_some(),
    })
}

fn parse_failover_statuses(
    name: &str,
    settings: &FailoverSettings,
) -> Result<StatusRanges, CompileError> {
    let statuses = settings.errors.as_ref().map_or(&[][..], |errors| &errors.status);
    StatusRanges::parse(statuses).map_err(|error| {
        invalid_service(format!(
            "error creating failover service {name}: creating HTTP code ranges: {error}"
        ))
    })
}

/// A negative value means no limit.
// Traefik: has no limit by default.
fn body_limit(bytes: Option<i64>) -> u64 {
    bytes.map_or(BODY_BYTES_MAX, |bytes| u64::try_from(bytes).unwrap_or(u64::MAX))
}

/// The default limit for a request body that is buffered to be sent twice. Client input must never
/// be buffered without a limit.
const BODY_BYTES_MAX: u64 = 4 << 20;
