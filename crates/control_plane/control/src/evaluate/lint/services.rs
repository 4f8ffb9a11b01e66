//! Lints for individual services and middlewares, independent of their users.

use std::path::Path;

use config::decode_dynamic::ConfigObjectKind;
use config::dynamic::{Middleware, Server, Service, StickyCookie};
use config::keyword_enums::{BalancerStrategy, CookieMode};
use exchange::MiddlewareDiagnostic;
use routing::provider_of;
use util::url::{UrlParts, split_host_port};

use super::{Linter, is_user_defined};
use crate::aggregate::ObjectId;

impl Linter<'_> {
    pub(super) fn check_services(&mut self) {
        let http = &self.merged.configuration.http;
        let mut id = ObjectId::new(ConfigObjectKind::Service, "");
        for (name, service) in http.services.iter().filter(|(name, _)| is_user_defined(name)) {
            name.clone_into(&mut id.name);
            self.check_service(&id, service);
        }
        let tcp = &self.merged.configuration.tcp;
        for (name, service) in tcp.services.iter().filter(|(name, _)| is_user_defined(name)) {
            let servers = service.load_balancer.as_ref().map_or(&[][..], |it| &it.servers);
            if !servers.is_empty() && servers.iter().all(|server| server.weight == Some(0)) {
                let id = ObjectId::new(ConfigObjectKind::TcpService, name.as_str());
                let message = "has only servers with weight 0, so every connection is closed";
                let hint = "add servers with a weight above 0";
                self.report("no-server", &id, "loadBalancer.servers", message.to_owned(), hint);
            }
        }
        for (name, middleware) in http.middlewares.iter().filter(|(name, _)| is_user_defined(name))
        {
            self.check_middleware(
                &ObjectId::new(ConfigObjectKind::Middleware, name.as_str()),
                middleware,
            );
        }
    }

    fn check_service(&mut self, id: &ObjectId, service: &Service) {
        if let Some(balancer) = &service.load_balancer {
            let servers = &balancer.servers;
            let ignores_weights = balancer.strategy.known() == Some(BalancerStrategy::P2c);
            let takes_part = |server: &Server| ignores_weights || server.weight != Some(0);
            if !servers.iter().any(takes_part) {
                let message = "has no servers, so every request gets a 503";
                let hint = match provider_of(&id.name).starts_with("kubernetes") {
                    true => "none of its pods is ready; run `kubectl get pods`",
                    false => "add servers with a weight above 0",
                };
                self.report("no-server", id, "loadBalancer.servers", message.to_owned(), hint);
            }
            for (at, server) in servers.iter().enumerate() {
                let shown = || telemetry::redact_url(&server.url);
                if clients::split_unix_socket(&server.url).is_some() {
                    continue;
                }
                let url = UrlParts::split(&server.url);
                if url.scheme.is_some() && url.path().len() > 1 && !server.preserve_path {
                    let field = format!("loadBalancer.servers[{at}].url");
                    let message = format!("{}: the URL path is ignored", shown());
                    let hint = "set preservePath, or use the addPrefix middleware";
                    self.report("path-without-effect", id, &field, message, hint);
                }
                let uses_own_port = server.srv_name().is_none() && !server.use_client_port;
                let fault = scheme_port_mismatch(&server.url).filter(|_| uses_own_port);
                let Some(fault) = fault else { continue };
                let field = format!("loadBalancer.servers[{at}].url");
                let hint = "correct the scheme or the port";
                self.report(
                    "scheme-of-other-port",
                    id,
                    &field,
                    format!("{}: {fault}", shown()),
                    hint,
                );
            }
        }
        if let Some(files) = &service.files
            && !files.root.is_empty()
            && !Path::new(&files.root).is_dir()
        {
            let root = &files.root;
            let message = format!("{root} is not a directory, so every request gets a 404");
            let hint = match ["/home", "/root", "/tmp"]
                .iter()
                .any(|it| Path::new(root).starts_with(it))
            {
                true => {
                    "correct the path, or use /srv: the systemd unit hides /home, /root and /tmp"
                }
                false => "correct the path, or create the directory",
            };
            self.report("missing-folder", id, "files.root", message, hint);
        }
        if let Some(weighted) = &service.weighted
            && weighted.services.iter().all(|child| child.weight.is_some_and(|weight| weight <= 0))
        {
            let message = "has no service with a positive weight, so every request gets a 503";
            let hint = "add services with a weight above 0";
            self.report("no-server", id, "weighted.services", message.to_owned(), hint);
        }
        if let Some(sticky) =
            service.weighted.as_ref().and_then(|weighted| weighted.sticky.as_ref())
        {
            let cookie = sticky.cookie.as_ref();
            let is_prefix = |cookie: &StickyCookie| cookie.mode.known() == Some(CookieMode::Prefix);
            let unsupported = [
                (sticky.source.is_some(), "source"),
                (cookie.is_some_and(is_prefix), "cookie.mode"),
                (cookie.is_some_and(|cookie| !cookie.dynamic_key.is_empty()), "cookie.dynamicKey"),
            ];
            for (_, option) in unsupported.into_iter().filter(|(is_set, _)| *is_set) {
                let message = format!("{option} is supported on load balancers only");
                let hint =
                    "set it on the load balancer, and use a cookie with a different name here";
                let field = format!("weighted.sticky.{option}");
                self.report("not-supported-yet", id, &field, message, hint);
            }
        }
    }

    fn check_middleware(&mut self, id: &ObjectId, middleware: &Middleware) {
        let plugin = self.evaluated.compiled.plugin_settings(&id.name);
        let advice = self.evaluated.factory.lint(plugin.map_or(middleware, |settings| settings));
        for MiddlewareDiagnostic { code, field, message, hint } in advice {
            self.report(code, id, &field, message, &hint.unwrap_or_default());
        }
    }
}

/// Returns the reason if a server URL's scheme contradicts its port.
fn scheme_port_mismatch(url: &str) -> Option<&'static str> {
    let url = UrlParts::split(url);
    let scheme = url.scheme?;
    let is = |known: &str| scheme.eq_ignore_ascii_case(known);
    match split_host_port(url.host_port()).1? {
        "443" if is("http") || is("h2c") => Some("443 is the HTTPS port"),
        "80" if is("https") => Some("80 is the HTTP port"),
        _ => None,
    }
}
