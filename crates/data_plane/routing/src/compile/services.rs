//! Builds the HTTP service tree, starting from the routers. Unused services are not built.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use config::decode_dynamic::ConfigObjectKind;
use config::dynamic::{
    AccessRestriction, ObjectMap, ServersLoadBalancer, Service as ServiceSettings,
};
use exchange::{ChainOwner, ServiceHandle, Stage};
use foldhash::{HashMap, HashMapExt};
use smallvec::SmallVec;

use super::error::CompileError;
use super::fixed_response::FixedResponseService;
use super::middlewares::MiddlewareBuilder;
use super::runtime_status::{CompiledService, RuntimeStatus, ServiceInfo};
use super::transports::TransportBuilder;
use super::{
    CompileInput, cache_partitions, composite_services, is_same, load_balancers, nesting_limits,
};
use crate::{Endpoint, FilesWithScripts, ServerUrlScheme, Service, ServiceKind};

/// The services of one run, which the next run patches.
#[derive(Default)]
pub(crate) struct ServiceCache {
    services: ObjectMap<CachedService>,
    settings: ObjectMap<Arc<ServiceSettings>>,
    statuses: ObjectMap<ServiceInfo>,
}

impl ServiceCache {
    pub(super) fn get(&self, name: &str) -> Option<&CachedService> {
        self.services.get(name)
    }
}

/// A built service and its inputs.
#[derive(Clone)]
pub(crate) struct CachedService {
    settings: Arc<ServiceSettings>,
    dependency_ids: DependencyIds,
    pub(super) service: Arc<Service>,
    /// Whether it has health checks, hostnames to resolve or expand, or servers that a removed
    /// check could outlive. Reloads skip the servers of all other services.
    needs_monitoring: bool,
    /// Whether its transport is its only dependency.
    is_leaf: bool,
    /// The number of reusable routers that name it.
    router_count: i32,
}

/// The pointer addresses of the stages, and of the transport or child services. If one changes, the
/// service is rebuilt.
pub(super) type DependencyIds = SmallVec<usize, 2>;

impl CachedService {
    pub(super) fn new(
        settings: Arc<ServiceSettings>,
        dependency_ids: DependencyIds,
        service: Service,
    ) -> Self {
        let needs_monitoring = service.load_balancer().is_some_and(|balancer| {
            let mut configured = settings.load_balancer.iter().flat_map(|it| &it.servers);
            !balancer.pool.health_checks().is_empty()
                || configured.any(|server| server.addresses.is_some())
                || balancer.servers.iter().any(|server| server.endpoint.hostname().is_some())
                || balancer.servers.iter().any(|server| server.endpoint.closes_when_down())
        });
        let is_leaf = settings.load_balancer.is_some()
            && settings.middlewares.is_empty()
            && dependency_ids.len() == 1;
        Self {
            settings,
            dependency_ids,
            service: Arc::new(service),
            needs_monitoring,
            is_leaf,
            router_count: 0,
        }
    }
}

/// The result of `finish`.
pub(crate) struct ServiceBuildOutput {
    pub(crate) cache: ServiceCache,
    /// Load balancers with active health checks.
    pub(crate) health_checked_services: Vec<Arc<Service>>,
    /// Includes every endpoint with a hostname, or with an address of one.
    pub(crate) endpoints: Vec<Arc<Endpoint>>,
    pub(crate) transports: super::transports::TransportBuildOutput,
}

/// Builds services.
pub(crate) struct ServiceBuilder<'a> {
    pub(super) input: &'a CompileInput<'a>,
    pub(super) previous_cache: &'a ServiceCache,
    pub(super) services: ObjectMap<CachedService>,
    errors: HashMap<String, CompileError>,
    /// The stack of services being built, for cycle detection.
    build_stack: Vec<&'a str>,
    /// Services that are part of a cycle.
    cycle_errors: Vec<(String, CompileError)>,
    /// Services and middlewares that exceed the limits on nesting.
    over_nesting_limit: HashSet<(ConfigObjectKind, String)>,
    pub(crate) transports: TransportBuilder<'a>,
}

impl<'a> ServiceBuilder<'a> {
    pub(crate) fn new(
        input: &'a CompileInput<'a>,
        previous_cache: &'a ServiceCache,
        transports: TransportBuilder<'a>,
    ) -> Self {
        Self {
            input,
            previous_cache,
            services: ObjectMap::default(),
            errors: HashMap::new(),
            build_stack: Vec::new(),
            cycle_errors: Vec::new(),
            over_nesting_limit: nesting_limits::find_oversized_http(input.configuration),
            transports,
        }
    }

    /// Starts from the previous run's services. [`Self::revalidate`] must precede any lookup.
    pub(super) fn reuse_previous(&mut self) {
        self.services = self.previous_cache.services.clone();
    }

    /// Adjusts the number of reusable routers that name a service.
    pub(super) fn adjust_router_count(&mut self, name: &str, delta: i32) {
        if let Some(cached) = self.services.get_mut(name) {
            cached.router_count += delta;
        }
    }

    /// Brings the services of reusable routers up to date, and drops all others. Returns the names
    /// of those that were replaced, or `None` if one fails to build.
    pub(super) fn revalidate(
        &mut self,
        middlewares: &mut MiddlewareBuilder<'a>,
    ) -> Option<BTreeSet<String>> {
        let carried = self.services.clone();
        let (previous, input) = (self.previous_cache, self.input);
        let changes = previous.settings.diff(&input.configuration.http.services, is_same);
        let mut transports: HashMap<usize, bool> = HashMap::new();
        let mut outdated = Vec::new();
        for (name, cached) in &carried {
            let is_current = cached.router_count > 0
                && cached.is_leaf
                && changes.binary_search_by_key(&name, |change| change.name).is_err()
                && *transports
                    .entry(cached.dependency_ids[0])
                    .or_insert_with(|| self.has_same_transport(cached));
            if !is_current {
                self.services.remove(name);
                outdated.push((name, cached));
            }
        }
        let mut replaced = BTreeSet::new();
        for (name, cached) in outdated.into_iter().filter(|(_, cached)| cached.router_count > 0) {
            if !Arc::ptr_eq(&self.get_or_build(name, middlewares).ok()?, &cached.service) {
                replaced.insert(name.clone());
            }
            self.adjust_router_count(name, cached.router_count);
        }
        Some(replaced)
    }

    /// Returns `true` if the settings and files of a load balancer's transport are unchanged.
    fn has_same_transport(&mut self, cached: &CachedService) -> bool {
        cached.service.load_balancer().is_some_and(|balancer| {
            let current = self.transports.get_or_build(&balancer.transport.name);
            current.is_ok_and(|current| Arc::ptr_eq(&current, &balancer.transport))
        })
    }

    /// Returns the service with this qualified name.
    pub(crate) fn get_or_build(
        &mut self,
        name: &str,
        middlewares: &mut MiddlewareBuilder<'a>,
    ) -> Result<Arc<Service>, CompileError> {
        if let Some(cached) = self.services.get(name) {
            return Ok(Arc::clone(&cached.service));
        }
        if let Some(error) = self.errors.get(name) {
            return Err(error.clone());
        }
        if let Some(start) = self.build_stack.iter().position(|ancestor| *ancestor == name) {
            let cycle = self.build_stack[start..].join("->service:");
            let message = format!(
                "could not instantiate service {name}: recursion detected in \
                 service:{cycle}->service:{name}"
            );
            let error = CompileError::new("circular-reference", message);
            self.cycle_errors.push((name.to_owned(), error.clone()));
            return Err(error);
        }
        let internal = name.ends_with("@internal").then(|| self.input.internal_services.get(name));
        let configured = &self.input.configuration.http.services;
        let built = match (internal.flatten(), configured.get_key_value(name)) {
            (Some(internal), _) => {
                let kind = ServiceKind::Internal(Arc::clone(internal));
                let service = Service { name: name.into(), stages: Box::default(), kind };
                Ok(CachedService::new(Arc::default(), DependencyIds::new(), service))
            }
            (None, Some(_))
                if self.exceeds_nesting_limit(ConfigObjectKind::Service, name)
                    || self.build_stack.len() > nesting_limits::DEPTH_MAX =>
            {
                Err(nesting_limits::limit_exceeded_error("service", name))
            }
            (None, Some((name, settings))) => {
                self.build_stack.push(name);
                let built = self.build(name, settings, middlewares);
                self.build_stack.pop();
                built
            }
            (None, None) => Err(not_found_error(name)),
        };
        let built =
            built.inspect_err(|error| drop(self.errors.insert(name.to_owned(), error.clone())));
        built.map(|cached| self.cache_service(cached))
    }

    /// Returns `true` if a service or middleware exceeds the limits on nesting.
    pub(super) fn exceeds_nesting_limit(&self, kind: ConfigObjectKind, name: &str) -> bool {
        !self.over_nesting_limit.is_empty()
            && self.over_nesting_limit.contains(&(kind, name.to_owned()))
    }

    /// Caches a service for later references, in this run and the next.
    pub(super) fn cache_service(&mut self, cached: CachedService) -> Arc<Service> {
        let service = Arc::clone(&cached.service);
        self.services.insert(service.name.to_string(), CachedService { router_count: 0, ..cached });
        service
    }

    fn build(
        &mut self,
        name: &str,
        settings: &Arc<ServiceSettings>,
        middlewares: &mut MiddlewareBuilder<'a>,
    ) -> Result<CachedService, CompileError> {
        check_kind(name, settings)?;
        let mut stages =
            middlewares.build_stages(&settings.middlewares, ChainOwner::Service(name), self)?;
        let mut dependency_ids: DependencyIds =
            stages.iter().map(super::middlewares::stage_identity).collect();
        let kind = if let Some(files) = &settings.files {
            let mut children = self.build_children(name, settings, middlewares)?;
            dependency_ids.extend(children.iter().map(|child| Arc::as_ptr(child) as usize));
            if let Some(cached) = self.find_reusable(name, settings, &dependency_ids) {
                return Ok(cached);
            }
            let files = self.input.factory.build_file_server(files);
            let files = files.map_err(|error| invalid_service(error).at_field("files"))?;
            match children.pop() {
                None => ServiceKind::Internal(files),
                Some(script_service) => {
                    ServiceKind::Scripted(FilesWithScripts { file_service: files, script_service })
                }
            }
        } else if let Some(balancer) = &settings.load_balancer {
            load_balancers::parse_strategy(balancer)?;
            let transport = self.resolve_transport(name, balancer)?;
            dependency_ids.push(Arc::as_ptr(&transport) as usize);
            let children = self.build_children(name, settings, middlewares)?;
            dependency_ids.extend(children.iter().map(|child| Arc::as_ptr(child) as usize));
            if let Some(cached) = self.find_reusable(name, settings, &dependency_ids) {
                return Ok(cached);
            }
            stages.extend(self.build_accel_redirect(balancer, children)?);
            stages.extend(self.build_cgi_gateway(balancer)?);
            // This changes the limits of servers that are in use, so nothing may fail after it.
            ServiceKind::LoadBalancer(self.build_load_balancer(name, balancer, transport)?)
        } else if let Some(nginx) = &settings.nginx {
            let previous =
                self.previous_cache.get(name).filter(|it| is_same(&it.settings, settings));
            let built =
                self.build_nginx(name, nginx, previous.map(|it| &it.service.kind), middlewares)?;
            dependency_ids.extend(built.upstreams.iter().map(|child| Arc::as_ptr(child) as usize));
            dependency_ids
                .extend(built.middlewares.iter().flatten().map(super::middlewares::stage_identity));
            if let Some(cached) = self.find_reusable(name, settings, &dependency_ids) {
                return Ok(cached);
            }
            ServiceKind::Nginx(Box::new(built))
        } else if let Some(response) = &settings.answer {
            if let Some(cached) = self.find_reusable(name, settings, &dependency_ids) {
                return Ok(cached);
            }
            ServiceKind::Internal(Arc::new(FixedResponseService::new(response)?))
        } else {
            let children = self.build_children(name, settings, middlewares)?;
            dependency_ids.extend(children.iter().map(|child| Arc::as_ptr(child) as usize));
            if let Some(cached) = self.find_reusable(name, settings, &dependency_ids) {
                return Ok(cached);
            }
            let previous = self.previous_cache.get(name).map(|cached| &cached.service.kind);
            composite_services::compile(name, settings, children, previous)?
        };
        cache_partitions::assign(&mut stages, |layout| layout.add_service_kind(&kind));
        let service = Service { name: name.into(), stages: stages.into(), kind };
        Ok(CachedService::new(Arc::clone(settings), dependency_ids, service))
    }

    /// Builds the stage that follows `X-Accel-Redirect` to `targets`, if there are any.
    fn build_accel_redirect(
        &self,
        settings: &ServersLoadBalancer,
        targets: Vec<Arc<Service>>,
    ) -> Result<Option<Stage>, CompileError> {
        if targets.is_empty() {
            return Ok(None);
        }
        // The guards of the targets run in a subrequest, where no cache sees them.
        let restriction = match targets.iter().any(|target| cache_partitions::has_guard(target)) {
            true => AccessRestriction::Known,
            false => AccessRestriction::AllClients,
        };
        let prefixes = settings.accel_redirect.iter().map(|location| location.prefix.as_str());
        let locations = prefixes.zip(targets).map(|(prefix, it)| (prefix, ServiceHandle(it)));
        let stage = self.input.factory.build_accel_redirect(locations.collect());
        stage
            .map(|stage| Some(stage.with_restriction(restriction)))
            .map_err(|error| invalid_service(error).at_field("loadBalancer.accelRedirect"))
    }

    /// Builds the final stage of a load balancer with FastCGI or uwsgi servers.
    fn build_cgi_gateway(
        &self,
        settings: &ServersLoadBalancer,
    ) -> Result<Option<Stage>, CompileError> {
        let factory = self.input.factory;
        let servers = super::srv_expansion::expand_srv(&settings.servers)?;
        let urls = servers
            .iter()
            .filter_map(|it| super::server_url::ServerUrl::parse(&it.settings.url).ok());
        let schemes = Vec::from_iter(urls.map(|url| url.scheme));
        let has_scheme = |scheme| schemes.contains(&scheme);
        let (stage, field) =
            match (has_scheme(ServerUrlScheme::FastCgi), has_scheme(ServerUrlScheme::Uwsgi)) {
                (false, false) => return Ok(None),
                (true, false) => (
                    factory.build_fastcgi(&settings.fastcgi.clone().unwrap_or_default()),
                    "loadBalancer.fastcgi",
                ),
                (false, true) => (
                    factory.build_uwsgi(&settings.uwsgi.clone().unwrap_or_default()),
                    "loadBalancer.uwsgi",
                ),
                (true, true) => {
                    let error = "FastCGI and uWSGI servers cannot be mixed in one service";
                    return Err(invalid_service(error).at_field("loadBalancer.servers"));
                }
            };
        stage.map(Some).map_err(|error| invalid_service(error).at_field(field))
    }

    pub(super) fn find_reusable(
        &self,
        name: &str,
        settings: &Arc<ServiceSettings>,
        dependency_ids: &[usize],
    ) -> Option<CachedService> {
        let cached = self.previous_cache.get(name)?;
        let balancer = cached.service.load_balancer();
        let has_other_static_options = balancer.is_some_and(|balancer| {
            balancer.defaults != self.input.balancer_defaults
                || !balancer.pool.is_valid_in_zone(self.input.node_zone)
        });
        if has_other_static_options {
            return None;
        }
        (is_same(&cached.settings, settings) && *cached.dependency_ids == *dependency_ids)
            .then(|| cached.clone())
    }

    /// Returns the status of every service, without errors.
    fn statuses(&self) -> ObjectMap<ServiceInfo> {
        let (previous, settings) = (self.previous_cache, &self.input.configuration.http.services);
        let changed = previous.settings.diff(settings, Arc::ptr_eq);
        let rebuilt = previous
            .services
            .diff(&self.services, |old, new| Arc::ptr_eq(&old.service, &new.service));
        let names = changed.iter().map(|it| it.name).chain(rebuilt.iter().map(|it| it.name));
        let mut statuses = previous.statuses.clone();
        for name in names.collect::<BTreeSet<_>>() {
            let compiled =
                self.services.get(name).map(|it| CompiledService(Arc::clone(&it.service)));
            let mut status = settings.get(name).map(|service| ServiceInfo {
                service: Arc::clone(service),
                is_build_attempted: compiled.is_some(),
                compiled,
                ..ServiceInfo::default()
            });
            if let Some(info) = status.as_mut().filter(|info| info.is_build_attempted)
                && let Some(balancer) = &Arc::clone(&info.service).load_balancer
            {
                load_balancers::placeholder_warnings(balancer)
                    .for_each(|warning| info.warn(warning));
            }
            statuses.set(name, status);
        }
        statuses
    }

    /// Records the results in the runtime status.
    pub(crate) fn finish(self, runtime: &mut RuntimeStatus) -> ServiceBuildOutput {
        let statuses = self.statuses();
        runtime.services = statuses.clone();
        let failed = self.errors.into_iter();
        for (name, error) in self.cycle_errors.into_iter().chain(failed) {
            if let Some(info) = runtime.services.get_mut(&name) {
                info.is_build_attempted = true;
                info.disable(error);
            }
        }
        let (mut health_checked_services, mut endpoints) = (Vec::new(), Vec::new());
        for CachedService { service, .. } in
            self.services.values().filter(|cached| cached.needs_monitoring)
        {
            let Some(balancer) = service.load_balancer() else { continue };
            health_checked_services
                .extend((!balancer.pool.health_checks().is_empty()).then(|| Arc::clone(service)));
            endpoints.extend(balancer.servers.iter().map(|server| Arc::clone(&server.endpoint)));
        }
        ServiceBuildOutput {
            cache: ServiceCache {
                services: self.services,
                settings: self.input.configuration.http.services.clone(),
                statuses,
            },
            health_checked_services,
            endpoints,
            transports: self.transports.finish(),
        }
    }
}

fn check_kind(name: &str, settings: &ServiceSettings) -> Result<(), CompileError> {
    let kinds = [
        settings.load_balancer.is_some(),
        settings.weighted.is_some(),
        settings.mirroring.is_some(),
        settings.failover.is_some(),
        settings.highest_random_weight.is_some(),
        settings.answer.is_some(),
        settings.files.is_some(),
        settings.nginx.is_some(),
    ];
    match kinds.iter().filter(|is_set| **is_set).count() {
        0 => Err(no_kind_error(name)),
        1 => Ok(()),
        _ => Err(multiple_kinds_error()),
    }
}

/// Returns a service error with the generic code.
pub(super) fn invalid_service(message: impl Into<String>) -> CompileError {
    CompileError::new("invalid-service", message)
}

/// Returns the error for a service without a type.
pub(super) fn no_kind_error(name: &str) -> CompileError {
    CompileError::new("no-kind", format!("the service {name:?} does not have any type defined"))
}

/// Returns the error for a service with several types.
pub(super) fn multiple_kinds_error() -> CompileError {
    let message = "cannot create service: multi-types service not supported, consider declaring two \
                   different pieces of service instead";
    CompileError::new("several-kinds", message)
}

/// The internal services that users can reference once they are enabled.
const INTERNAL_SERVICE_NAMES: [&str; 5] = ["api", "dashboard", "ping", "prometheus", "rest"];

pub(super) fn not_found_error(name: &str) -> CompileError {
    let message = match name.strip_suffix("@internal") {
        Some(internal) if INTERNAL_SERVICE_NAMES.contains(&internal) => {
            format!("{internal} is not enabled")
        }
        Some(_) => format!("unknown internal service {name}"),
        None => format!("the service {name:?} does not exist"),
    };
    CompileError::unknown_service(message, name)
}
