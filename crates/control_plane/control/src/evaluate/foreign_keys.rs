//! Hints for unknown keys that users bring along from HAProxy and nginx.

use config::Diagnostic;
use config::decode_dynamic::ConfigObjectKind;

/// Names the option that does what an unknown key of a router or service is meant to do.
pub(super) fn add_foreign_key_hint(diagnostic: &mut Diagnostic) {
    let Some((key, (kind, _))) = diagnostic.unknown_key().zip(diagnostic.dynamic_object()) else {
        return;
    };
    // In a section such as `healthCheck`, the same words mean something else.
    if !key.has_sibling_option(&["rule", "loadBalancer", "servers", "weight"]) {
        return;
    }
    let Some(advice) = equivalent(kind, &key.key) else { return };
    diagnostic.hint = Some(match diagnostic.hint.take() {
        Some(hint) => format!("{advice}; {hint}"),
        None => advice.to_owned(),
    });
}

fn equivalent(kind: ConfigObjectKind, key: &str) -> Option<&'static str> {
    use ConfigObjectKind::{Router, Service, TcpRouter, TcpService};

    let key = key.to_ascii_lowercase().replace(['_', '-'], "");
    let is_timeout = key.contains("timeout") && !key.starts_with("responding");
    Some(match (kind, key.as_str()) {
        (Router | Service, _) if is_timeout => {
            "timeouts for upstreams are the forwardingTimeouts of a serversTransport, and those for \
             clients are a router's respondingTimeouts"
        }
        (TcpRouter | TcpService, _) if is_timeout => {
            "set dialTimeout in a TCP serversTransport, or the service's loadBalancer.idleTimeout"
        }
        (Router | Service, "retries" | "retry" | "proxynextupstream") => {
            "set the service's loadBalancer.connectRetries, or add a retry middleware to the router"
        }
        (TcpRouter | TcpService, "retries" | "retry") => {
            "set the service's loadBalancer.connectRetries"
        }
        (Router | Service | TcpRouter | TcpService, "balance" | "algorithm" | "leastconn") => {
            "set the service's loadBalancer.strategy"
        }
        (Router | Service | TcpRouter | TcpService, "maxconn" | "maxconns") => {
            "set maxConnections on each server of the service"
        }
        (Router | Service | TcpRouter | TcpService, "check" | "httpchk") => {
            "set the service's loadBalancer.healthCheck"
        }
        _ => return None,
    })
}
