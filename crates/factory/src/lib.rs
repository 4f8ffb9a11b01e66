//! The one list of everything that builds middlewares and services.
//!
//! `middleware` and `plugins` do not know each other, so a change in one of them does not compile the other again. The
//! program hands [`BuiltInKinds`] to the control plane, and so do the tests of the crates below.

use std::sync::Arc;

use bytes::Bytes;
use config::dynamic::{FastCgi, Files, Middleware, TcpMiddleware};
use config::static_config::Experimental;
use exchange::{
    BuildContext, Built, ConnectionGate, Factory, Finding, InternalService, PluginSettings, Stage,
};
use files::FileService;

/// Builds all kinds of middlewares and services.
#[derive(Clone, Copy, Debug, Default)]
pub struct BuiltInKinds;

impl Factory for BuiltInKinds {
    fn plugin(
        &self,
        written: &Middleware,
        declared: Option<&Experimental>,
    ) -> Result<Option<PluginSettings>, Finding> {
        plugins::settings(written, declared)
    }

    fn middleware(
        &self,
        name: &Arc<str>,
        settings: &Middleware,
        context: &mut dyn BuildContext,
    ) -> Result<Built, Finding> {
        let built = match middleware::build(name, settings, context)? {
            Some(built) => Some(built),
            None => plugins::build(name, settings, context)?,
        };
        built.ok_or_else(|| Finding::new("internal", format!("nothing builds {}", settings.kind())))
    }

    fn gate(
        &self,
        name: &str,
        settings: &TcpMiddleware,
    ) -> Result<Arc<dyn ConnectionGate>, Finding> {
        middleware::gate(name, settings)
    }

    fn files(&self, settings: &Files) -> Result<Arc<dyn InternalService>, String> {
        Ok(Arc::new(FileService::new(settings)?))
    }

    fn fastcgi(&self, settings: &FastCgi) -> Result<Stage, String> {
        middleware::fastcgi(settings)
    }

    fn uwsgi(&self) -> Stage {
        middleware::uwsgi()
    }

    fn advice(&self, settings: &Middleware) -> Vec<Finding> {
        middleware::advice(settings)
    }

    fn bundled_rules(&self, folder: &str) -> Option<Bytes> {
        middleware::bundled_rules(folder)
    }
}
