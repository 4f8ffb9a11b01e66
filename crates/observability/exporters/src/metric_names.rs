//! Traefik's metric names for StatsD, Datadog and InfluxDB.

/// Returns Traefik's dotted name for a metric family, without the prefix, or `None` if these
/// backends do not have it. InfluxDB uses `requests.total` where the others use `request.total`.
pub(crate) fn dotted_name(family: &str, is_influxdb: bool) -> Option<String> {
    let fixed = match family {
        "traefik_config_reloads_total" => "config.reload.total",
        "traefik_config_last_reload_success" => "config.reload.lastSuccessTimestamp",
        "traefik_open_connections" => "open.connections",
        "traefik_tls_certs_not_after" => "tls.certs.notAfterTimestamp",
        "traefik_service_retries_total" => "service.retries.total",
        "traefik_service_server_up" => "service.server.up",
        _ => "",
    };
    if !fixed.is_empty() {
        return Some(fixed.to_owned());
    }
    let (scope, what) = family.strip_prefix("traefik_")?.split_once('_')?;
    let what = match what {
        "requests_total" if is_influxdb => "requests.total",
        "requests_tls_total" if is_influxdb => "requests.tls.total",
        "requests_total" => "request.total",
        "requests_tls_total" => "request.tls.total",
        "request_duration_seconds" => "request.duration",
        "requests_bytes_total" => "requests.bytes.total",
        "responses_bytes_total" => "responses.bytes.total",
        _ => return None,
    };
    Some(format!("{scope}.{what}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(family: &str, statsd: Option<&str>, influxdb: Option<&str>) {
        assert_eq!(dotted_name(family, false).as_deref(), statsd);
        assert_eq!(dotted_name(family, true).as_deref(), influxdb);
    }

    #[test]
    fn metric_names_match_traefik() {
        let both = |name| (Some(name), Some(name));
        let (one, other) = both("config.reload.total");
        check("traefik_config_reloads_total", one, other);
        check(
            "traefik_entrypoint_requests_total",
            Some("entrypoint.request.total"),
            Some("entrypoint.requests.total"),
        );
        check(
            "traefik_router_requests_tls_total",
            Some("router.request.tls.total"),
            Some("router.requests.tls.total"),
        );
        let (one, other) = both("service.request.duration");
        check("traefik_service_request_duration_seconds", one, other);
        check("ferrovia_build_info", None, None);
    }
}
