//! Sanity check of the `onDemand.ask` endpoints.

use config::static_config::StaticConfiguration;
use config::{Diagnostic, DiagnosticObjectKind};

use super::{PermissionClient, PermissionDecision};

/// Queries each `ask` endpoint about a domain that cannot exist.
pub fn check_ask_endpoints(configuration: &StaticConfiguration) -> Vec<Diagnostic> {
    let mut findings = Vec::new();
    for (name, resolver) in &configuration.certificates_resolvers {
        let settings = resolver.acme.as_ref().and_then(|acme| acme.on_demand.as_ref());
        let Some(ask) = settings.map(|settings| &settings.ask).filter(|ask| !ask.is_empty()) else {
            continue;
        };
        let finding = match query_bogus_domain(ask) {
            PermissionDecision::Denied(_) => continue,
            PermissionDecision::Allowed(_) => Diagnostic::warning(
                "ask-allows-everything",
                "onDemand.ask allows a domain that cannot exist: any client can trigger certificate orders",
            )
            .with_hint("respond with 404 unless the domain belongs to one of your customers"),
            PermissionDecision::Unavailable(why) => {
                let message = format!("onDemand.ask is unavailable: {why}");
                Diagnostic::warning("ask-unreachable", message)
                    .with_hint("new domains get no certificate until the endpoint responds")
            }
        };
        findings.push(finding.with_object((DiagnosticObjectKind::CertificateResolver, &name)));
    }
    findings
}

fn query_bogus_domain(url: &str) -> PermissionDecision {
    let letters = std::iter::repeat_with(fastrand::lowercase).take(20);
    let name = letters.collect::<String>() + ".invalid";
    let client = match PermissionClient::new(url) {
        Ok(client) => client,
        Err(error) => return PermissionDecision::Unavailable(error),
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    match runtime {
        Ok(runtime) => {
            let response = runtime.block_on(client.check_now(&name));
            // A pending DNS lookup must not block the process.
            runtime.shutdown_background();
            response
        }
        Err(error) => PermissionDecision::Unavailable(error.to_string()),
    }
}
