//! Builds transports to TCP servers.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use config::dynamic::{TcpServersLoadBalancer, TcpServersTransport};
use tls::{ClientSettings, DiagnosticSubject, TlsDiagnostic};

use crate::compile::CompileInput;
use crate::compile::error::CompileError;
use crate::compile::transports::{
    CachedClientTls, DEFAULT_TRANSPORT, build_client_tls, proxy_protocol_version, tls_error,
};
use crate::layer4::TcpUpstreamTransport;
use crate::qualify;

/// A built transport and its inputs.
#[derive(Clone)]
pub(super) struct CachedTcpTransport {
    settings: TcpServersTransport,
    tls: CachedClientTls,
    transport: Arc<TcpUpstreamTransport>,
}

/// Builds transports on first use.
pub(super) struct TcpTransportBuilder<'a> {
    input: &'a CompileInput<'a>,
    previous_transports: &'a HashMap<String, CachedTcpTransport>,
    transports: HashMap<String, CachedTcpTransport>,
    diagnostics: Vec<TlsDiagnostic>,
    watched_files: Vec<PathBuf>,
}

impl<'a> TcpTransportBuilder<'a> {
    pub(super) fn new(
        input: &'a CompileInput<'a>,
        previous_transports: &'a HashMap<String, CachedTcpTransport>,
    ) -> Self {
        Self {
            input,
            previous_transports,
            transports: HashMap::new(),
            diagnostics: Vec::new(),
            watched_files: Vec::new(),
        }
    }

    /// Returns a load balancer's transport: the named one, or the default with the load balancer's
    /// legacy inline options.
    pub(super) fn build_for_balancer(
        &mut self,
        service: &str,
        balancer: &TcpServersLoadBalancer,
    ) -> Result<Arc<TcpUpstreamTransport>, CompileError> {
        if !balancer.servers_transport.is_empty() {
            let name = qualify(&balancer.servers_transport, service);
            let configured = match &*name {
                DEFAULT_TRANSPORT => Some(self.input.default_tcp_transport),
                name => self.input.configuration.tcp.servers_transports.get(name),
            };
            let settings = configured.ok_or_else(|| {
                let message = format!("no transport configuration found for {name:?}");
                CompileError::new("unknown-servers-transport", message)
                    .at_field("loadBalancer.serversTransport")
                    .with_reference(&name)
            })?;
            return self.build(&name, settings);
        }
        let mut settings = self.input.default_tcp_transport.clone();
        let has_inline_options =
            balancer.proxy_protocol.is_some() || balancer.termination_delay.is_some();
        if !has_inline_options {
            return self.build(DEFAULT_TRANSPORT, &settings);
        }
        settings.proxy_protocol.clone_from(&balancer.proxy_protocol);
        if let Some(delay) = balancer.termination_delay {
            settings.termination_delay = Some(config::Duration::from_millis(delay));
        }
        self.build(&format!("{service}/own"), &settings)
    }

    fn build(
        &mut self,
        name: &str,
        settings: &TcpServersTransport,
    ) -> Result<Arc<TcpUpstreamTransport>, CompileError> {
        let find = |cached: &HashMap<String, CachedTcpTransport>| {
            cached.get(name).filter(|cached| cached.settings == *settings).cloned()
        };
        if let Some(cached) = find(&self.transports) {
            return Ok(cached.transport);
        }
        let transport_error = |message: String| CompileError::new("servers-transport", message);
        let version = settings
            .proxy_protocol
            .as_ref()
            .map(proxy_protocol_version)
            .transpose()
            .map_err(transport_error)?;
        let tls = settings.tls.clone().unwrap_or_default();
        let tls_settings =
            ClientSettings::try_from(&tls).map_err(|error| transport_error(error.to_string()))?;
        let previous = find(self.previous_transports);
        let subject = || DiagnosticSubject::TcpServersTransport(name.to_owned());
        let previous_tls = previous.as_ref().map(|previous| &previous.tls);
        let built = build_client_tls(
            &tls_settings,
            previous_tls,
            subject,
            &mut self.diagnostics,
            &mut self.watched_files,
        );
        let built = built.map_err(|error| tls_error(&error))?;
        let cached = match previous {
            Some(previous) if Arc::ptr_eq(&previous.tls.config, &built.config) => previous,
            _ => {
                let limit = |time: config::Duration| {
                    Some(time.as_std()).filter(|time| *time > Duration::ZERO)
                };
                let health_check_tls = match &settings.tls {
                    Some(_) => Arc::clone(&built.config),
                    None => {
                        let insecure =
                            ClientSettings { insecure_skip_verify: true, ..Default::default() };
                        let result = tls::build_client_config(&insecure);
                        result.map_err(|error| transport_error(error.to_string()))?.0
                    }
                };
                let transport = TcpUpstreamTransport {
                    health_check_tls,
                    name: name.into(),
                    dial_timeout: limit(settings.dial_timeout),
                    keep_alive: limit(settings.dial_keep_alive),
                    termination_delay: settings
                        .termination_delay
                        .filter(|delay| !delay.is_negative())
                        .map(config::Duration::as_std),
                    proxy_protocol: version,
                    tls: Arc::clone(&built.config),
                    server_name: Some(tls.server_name.as_str())
                        .filter(|name| !name.is_empty())
                        .map(Arc::from),
                };
                CachedTcpTransport {
                    settings: settings.clone(),
                    tls: built,
                    transport: Arc::new(transport),
                }
            }
        };
        let transport = Arc::clone(&cached.transport);
        self.transports.insert(name.to_owned(), cached);
        Ok(transport)
    }

    pub(super) fn finish(
        self,
    ) -> (HashMap<String, CachedTcpTransport>, Vec<TlsDiagnostic>, Vec<PathBuf>) {
        (self.transports, self.diagnostics, self.watched_files)
    }
}

#[cfg(test)]
mod tests {
    use crate::compile::ObjectStatus;
    use crate::testing::{compile_config, parse_config};

    #[test]
    fn tcp_service_may_name_the_default_transport() {
        let configuration = parse_config(
            "tcp:
  routers: {r@x: {rule: HostSNI(`*`), entryPoints: [web], service: s}}
  services: {s@x: {loadBalancer: {serversTransport: default@internal, servers: [{address: 'h:1'}]}}}",
        );
        let compiled = compile_config(&configuration, None);
        assert_eq!(compiled.runtime_status.tcp_routers["r@x"].status, ObjectStatus::Enabled);
    }
}
