//! The service behind `custom-http-errors`.

use super::{HostRouterBuilder, PathContext};
use crate::nginx::middlewares::MiddlewareBuilder;
use crate::nginx::{DEFAULT_BACKEND, backends};

impl HostRouterBuilder<'_> {
    /// Adds the service for a router's error pages, if it has any, and returns its name.
    pub(super) fn add_error_service(
        &mut self,
        context: &PathContext<'_>,
        router: &str,
        steps: &MiddlewareBuilder<'_>,
    ) -> Option<String> {
        let settings = self.translator.settings;
        if steps.error_statuses().is_empty() {
            return None;
        }
        let Some(name) = context.ingress.nginx_annotation("default-backend") else {
            let has_default = !settings.default_backend_service.is_empty();
            return has_default.then(|| DEFAULT_BACKEND.to_owned());
        };
        let namespace = &context.ingress.namespace;
        let servers = backends::first_port_servers(settings, self.view, namespace, name);
        let service = format!("default-backend-{router}");
        // As in ingress-nginx, `backend-protocol` does not apply to error pages.
        let made = backends::build_plain_service(servers);
        self.output.add_service(service.clone(), made, &context.source_location);
        Some(service)
    }
}
