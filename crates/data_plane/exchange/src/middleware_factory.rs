//! Traits for building middlewares and services from their configuration.

use std::any::Any;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use config::dynamic::{
    AccessRestriction, ClientTls, FastCgi, FileServer, Middleware as Settings, Redis,
    TcpMiddleware, Uwsgi,
};
use config::static_config::PluginDeclarations;

use crate::{
    InternalService, RedisHandle, Reloadable, ReloadableSource, ServiceHandle,
    SharedMiddlewareState, Stage, TcpMiddlewareInstance, WatchedPath,
};

/// Builds middlewares and services from their configuration. The implementation knows all kinds.
pub trait MiddlewareFactory: Send + Sync {
    /// Parses a plugin section. Returns `None` if the middleware is not a plugin. `declared` lists
    /// the declared plugins.
    ///
    /// # Errors
    /// If the plugin is unknown or an option has an invalid value.
    fn parse_plugin(
        &self,
        written: &Settings,
        declared: PluginDeclarations<'_>,
    ) -> Result<Option<PluginSettings>, MiddlewareDiagnostic>;

    /// Builds the middleware `name` (as `name@provider`).
    ///
    /// # Errors
    /// If there is no kind or more than one, or if the kind rejects its settings.
    fn build_middleware(
        &self,
        name: &Arc<str>,
        settings: &Settings,
        context: &mut dyn MiddlewareBuildContext,
    ) -> Result<BuiltMiddleware, MiddlewareDiagnostic>;

    /// Builds the middleware `name` of TCP routers.
    ///
    /// # Errors
    /// As [`Self::build_middleware`].
    fn build_tcp_middleware(
        &self,
        name: &str,
        settings: &TcpMiddleware,
    ) -> Result<Arc<dyn TcpMiddlewareInstance>, MiddlewareDiagnostic>;

    /// Builds a static file service.
    ///
    /// # Errors
    /// If the settings are invalid.
    fn build_file_server(&self, settings: &FileServer) -> Result<Arc<dyn InternalService>, String>;

    /// Builds the final stage of a FastCGI service, which resolves the script for a request.
    ///
    /// # Errors
    /// A message that describes the invalid setting.
    fn build_fastcgi(&self, settings: &FastCgi) -> Result<Stage, String>;

    /// Builds the final stage of a uWSGI service.
    ///
    /// # Errors
    /// A message that describes the invalid setting.
    fn build_uwsgi(&self, settings: &Uwsgi) -> Result<Stage, String>;

    /// Builds the stage that follows `X-Accel-Redirect`, from path prefixes and their services.
    ///
    /// # Errors
    /// A message that describes the invalid prefix.
    fn build_accel_redirect(&self, locations: Vec<(&str, ServiceHandle)>) -> Result<Stage, String>;

    /// Lints the settings of a valid middleware for clear mistakes. May read the files that they
    /// refer to.
    fn lint(&self, settings: &Settings) -> Vec<MiddlewareDiagnostic>;

    /// Bundles a directory of WAF rules into one file that can replace it. Returns `None` if it has
    /// no rules.
    fn bundle_waf_rules(&self, folder: &str) -> Option<Bytes>;
}

/// A parsed plugin section.
#[derive(Clone, Debug)]
pub struct PluginSettings {
    /// The settings of the built-in middleware.
    pub settings: Arc<Settings>,
    /// The part of `settings` that the section's author wrote, without an authentication source.
    pub own_settings: Arc<Settings>,
    /// Non-fatal diagnostics for the section.
    pub diagnostics: Vec<MiddlewareDiagnostic>,
}

/// A diagnostic about a middleware's settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MiddlewareDiagnostic {
    /// One of [`config::diagnostic_codes::CODES`].
    pub code: &'static str,
    /// The option path within the middleware, such as `plugin.bouncer.enabled`. Empty for the
    /// middleware as a whole.
    pub field: String,
    pub message: String,
    pub hint: Option<String>,
}

impl MiddlewareDiagnostic {
    /// Creates a diagnostic for the middleware as a whole.
    pub fn new(code: &'static str, message: impl Into<String>) -> Self {
        Self { code, field: String::new(), message: message.into(), hint: None }
    }

    /// Returns Traefik's error for a middleware with several kinds.
    pub fn multiple_kinds_error() -> Self {
        let message = "cannot create middleware: multi-types middleware not supported, consider declaring two \
                       different pieces of middleware instead";
        Self::new("several-kinds", message)
    }

    /// Returns Traefik's error for a middleware without a kind.
    pub fn missing_kind_error(name: &str) -> Self {
        Self::from(format!(
            "invalid middleware {name:?} configuration: invalid middleware type or middleware does not exist"
        ))
    }
}

impl From<String> for MiddlewareDiagnostic {
    /// Wraps a build error.
    fn from(message: String) -> Self {
        Self::new("invalid-middleware", message)
    }
}

/// The resources available to a middleware while it is built.
pub trait MiddlewareBuildContext {
    /// Looks up a service by its configured name. The implementor qualifies the name.
    ///
    /// # Errors
    /// Traefik's message if the service does not exist or is invalid.
    fn resolve_service(&mut self, name: &str) -> Result<ServiceHandle, String>;

    /// Creates an anonymous service for one URL.
    ///
    /// Requests sent to it keep their own path, query and authority and get no forwarding headers.
    /// Redirects are not followed.
    ///
    /// # Errors
    /// A message that describes the invalid URL or TLS setting.
    fn create_upstream(&mut self, server: &DedicatedUpstream) -> Result<ServiceHandle, String>;

    /// Creates a handle for the Redis server that holds shared state. Does not connect yet.
    ///
    /// # Errors
    /// A message that describes the invalid setting.
    fn create_redis_handle(&mut self, redis: &Redis) -> Result<RedisHandle, String>;

    /// Registers a source for the control plane to watch. Reuses the middleware's previous source
    /// if the settings are unchanged. Middlewares call `load_and_watch` instead.
    ///
    /// # Errors
    /// Any error from `make`.
    fn register_source(
        &mut self,
        make: MakeReloadableSource<'_>,
    ) -> Result<Arc<ReloadableSource>, String>;

    /// Schedules a rebuild of the failing middleware for when this source's content changes.
    fn rebuild_on_change(&mut self, source: ReloadableSource);

    /// Exposes middleware state, such as cache statistics, to the API, which finds it by type.
    fn expose_state(&mut self, state: Arc<dyn Any + Send + Sync>) {
        let _ = state;
    }

    /// Returns the shared state for a key, or creates it. It survives reloads as long as a
    /// middleware uses it. Middlewares call `get_or_create_state` instead.
    ///
    /// # Errors
    /// Any error from `make`.
    fn register_shared_state(
        &mut self,
        key: &str,
        make: MakeSharedState<'_>,
    ) -> Result<Arc<dyn SharedMiddlewareState>, String>;

    /// Returns `true` if the middleware was built before with the same settings, so any messages
    /// about them were already reported.
    fn has_unchanged_settings(&self) -> bool {
        false
    }
}

/// Creates a source and its initial value.
pub type MakeReloadableSource<'a> = Box<dyn FnOnce() -> Result<ReloadableSource, String> + 'a>;

/// Creates shared state.
pub type MakeSharedState<'a> =
    Box<dyn FnOnce() -> Result<Arc<dyn SharedMiddlewareState>, String> + 'a>;

impl dyn MiddlewareBuildContext + '_ {
    /// Loads a value from a file. The control plane reloads it when the file changes. `option` is
    /// the option that names the file, such as `basicAuth.usersFile`.
    ///
    /// `parse` also receives the current value and may report errors for parts that it skips. If it
    /// fails on the initial content, its message must be complete, and the middleware is rejected.
    /// On later failures the last good value stays. Every error becomes a finding.
    pub fn load_and_watch<T: Send + Sync + 'static>(
        &mut self,
        option: &'static str,
        location: WatchedPath,
        parse: impl Fn(io::Result<Bytes>, Option<&T>, &mut Vec<String>) -> Result<T, String>
        + Send
        + Sync
        + 'static,
    ) -> Result<Reloadable<T>, String> {
        let mut failed = None;
        let source = self.register_source(Box::new(|| {
            let content = location.read_content();
            let last_content = content.as_ref().cloned().map_err(io::Error::kind);
            let source = ReloadableSource::new(option, location.clone(), content, parse);
            if source.is_err() {
                failed =
                    Some(ReloadableSource::new_rebuild_trigger(option, location, last_content));
            }
            source
        }));
        failed.into_iter().for_each(|trigger| self.rebuild_on_change(trigger));
        let source = source?;
        source
            .typed_value()
            .ok_or_else(|| format!("{option}: reloadable value has an unexpected type"))
    }

    /// Returns the state shared by all middlewares with the same key, creating it on first use. It
    /// survives reloads as long as a middleware uses it.
    ///
    /// # Errors
    /// Any error from `make`.
    pub fn get_or_create_state<T: SharedMiddlewareState>(
        &mut self,
        key: &str,
        make: impl FnOnce() -> Result<T, String>,
    ) -> Result<Arc<T>, String> {
        let make =
            Box::new(|| make().map(|created| Arc::new(created) as Arc<dyn SharedMiddlewareState>));
        let state: Arc<dyn Any + Send + Sync> = self.register_shared_state(key, make)?;
        state.downcast().map_err(|_| "shared state under this key has a different type".to_owned())
    }
}

/// An upstream that only one middleware uses.
#[derive(Clone, Debug)]
pub struct DedicatedUpstream {
    /// Its scheme, host and port, as a URL.
    pub url: String,
    /// TLS settings for the upstream. `None` uses the system's root certificates.
    pub tls: Option<ClientTls>,
    /// Timeout for a whole call, including the body.
    pub timeout: Duration,
}

/// The result of building a middleware.
pub enum BuiltMiddleware {
    /// One stage, shared by all chains that refer to the middleware.
    Stage(Stage),
    /// A stage with per-chain state, so that routers do not affect each other. The compiler calls
    /// the constructor once per chain and keeps the stage.
    PerOwner(StageConstructor),
    /// The configured names of other middlewares, which are expanded in order.
    Chain(Vec<String>),
}

/// Creates a stage with fresh state.
pub type StageConstructor = Arc<dyn Fn(ChainOwner<'_>) -> Stage + Send + Sync>;

/// The router or service that owns a middleware chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ChainOwner<'n> {
    Router(&'n str),
    Service(&'n str),
}

impl<'n> ChainOwner<'n> {
    pub fn name(self) -> &'n str {
        match self {
            Self::Router(name) | Self::Service(name) => name,
        }
    }
}

impl BuiltMiddleware {
    /// Sets the kind that traces show for the stages.
    #[must_use]
    pub fn with_kind(self, kind: &'static str) -> Self {
        self.map_stages(move |stage| stage.with_kind(kind))
    }

    /// Sets the clients that the stages admit.
    #[must_use]
    pub fn with_restriction(self, restriction: AccessRestriction) -> Self {
        self.map_stages(move |stage| stage.with_restriction(restriction))
    }

    /// Sets whether the client's address may decide what the stages deny.
    #[must_use]
    pub fn with_address_check(self, checks_address: bool) -> Self {
        self.map_stages(move |stage| stage.with_address_check(checks_address))
    }

    /// Sets what caches need to know about the stages.
    #[must_use]
    pub fn with_cache_traits(self, traits: crate::CacheTraits) -> Self {
        self.map_stages(move |stage| stage.with_cache_traits(traits))
    }

    fn map_stages(self, map: impl Fn(Stage) -> Stage + Send + Sync + 'static) -> Self {
        match self {
            Self::Stage(stage) => Self::Stage(map(stage)),
            Self::PerOwner(constructor) => {
                Self::PerOwner(Arc::new(move |owner| map(constructor(owner))))
            }
            Self::Chain(names) => Self::Chain(names),
        }
    }
}

impl From<Stage> for BuiltMiddleware {
    fn from(stage: Stage) -> Self {
        Self::Stage(stage)
    }
}
