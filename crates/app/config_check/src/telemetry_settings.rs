//! Validates log, metrics and tracing settings that startup would report and then ignore.

use std::path::Path;

use clients::Url;
use config::static_config::{OtlpGrpc, OtlpHttp, OtlpLog, StaticConfiguration};
use config::{Cause, Diagnostic};
use exporters::{BatchExporter, LogLine};
use telemetry::access_log::LineFilters;

/// Reports invalid settings, without creating files or using the network.
pub(crate) fn check(configuration: &StaticConfiguration, has_local_files: bool) -> Vec<Diagnostic> {
    let StaticConfiguration { log, access_log, metrics, tracing, .. } = configuration;
    let mut problems = Vec::new();
    let mut add = |option: &str, problem: Option<Diagnostic>| {
        problems.extend(problem.map(|problem| problem.with_key_path(option)));
    };
    let file = |path: &str| check_log_file(path).filter(|_| has_local_files).map(telemetry_warning);
    if let Some(log) = log {
        add("log.filePath", file(&log.file_path));
        if let Some(OtlpLog { grpc, http, .. }) = &log.otlp {
            add("log.otlp", check_otlp(grpc.as_ref(), http.as_ref()));
        }
    }
    if let Some(log) = access_log {
        add("accessLog.filePath", file(&log.file_path));
        let filters = log.filters.iter();
        let problem =
            filters.filter_map(|it| LineFilters::parse_statuses(&it.status_codes).err()).next();
        add("accessLog.filters.statusCodes", problem.map(telemetry_warning));
        if let Some(OtlpLog { grpc, http, .. }) = &log.otlp {
            add("accessLog.otlp", check_otlp(grpc.as_ref(), http.as_ref()));
        }
    }
    if let Some(otlp) = tracing.as_ref().and_then(|tracing| tracing.otlp.as_ref()) {
        add("tracing.otlp", check_otlp(otlp.grpc.as_ref(), otlp.http.as_ref()));
    }
    if let Some(metrics) = metrics {
        if let Some(otlp) = &metrics.otlp {
            add("metrics.otlp", check_otlp(otlp.grpc.as_ref(), otlp.http.as_ref()));
        }
        if let Some(influxdb2) = &metrics.influxdb2 {
            let problem = influxdb2.address.parse::<Url>().err();
            add("metrics.influxDB2.address", problem.map(telemetry_warning));
        }
        let statsd = metrics.statsd.as_ref().map(|it| ("metrics.statsD.address", &it.address));
        let datadog = metrics.datadog.as_ref().map(|it| ("metrics.datadog.address", &it.address));
        for (option, address) in statsd.into_iter().chain(datadog) {
            add(option, check_datagram_address(address).map(telemetry_warning));
        }
    }
    problems
}

fn telemetry_warning(problem: impl ToString) -> Diagnostic {
    Diagnostic::warning("unusable-telemetry", problem.to_string())
}

/// Returns the reason if a log file evidently cannot be created.
fn check_log_file(path: &str) -> Option<String> {
    let path = Path::new(path);
    if path.is_dir() {
        return Some(format!("{:?} is a directory", path.display()));
    }
    // Missing directories are created at startup.
    let found = path.ancestors().skip(1).find(|folder| folder.exists())?;
    let metadata = found.metadata().ok()?;
    let why = match () {
        () if path.exists() => return None,
        () if !metadata.is_dir() => "is not a directory",
        () if metadata.permissions().readonly() => "is read-only",
        () => return None,
    };
    Some(format!("{:?} cannot be created: {:?} {why}", path.display(), found.display()))
}

fn check_otlp(grpc: Option<&OtlpGrpc>, http: Option<&OtlpHttp>) -> Option<Diagnostic> {
    let (grpc, http) = (grpc.cloned(), http.cloned());
    let settings = OtlpLog { grpc, http, ..OtlpLog::default() };
    let error = BatchExporter::<LogLine>::for_logs("", &settings, "").err()?;
    Some(telemetry_warning(&error).caused_by(Cause::from_error(&error)))
}

/// Validates a datagram address. An empty one means the default.
fn check_datagram_address(address: &str) -> Option<String> {
    let port = address.rsplit_once(':').map(|(_, port)| port.parse::<u16>());
    let is_good = address.is_empty() || address.starts_with("unix") || matches!(port, Some(Ok(_)));
    (!is_good).then(|| format!("{address:?} is not host:port"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_path_is_reported_only_if_it_cannot_be_created() {
        let here = env!("CARGO_MANIFEST_DIR");
        assert_eq!(check_log_file(""), None);
        assert_eq!(check_log_file("access.log"), None);
        assert_eq!(check_log_file(&format!("{here}/new/access.log")), None);
        assert_eq!(check_log_file(&format!("{here}/Cargo.toml")), None);
        assert!(check_log_file(here).is_some_and(|it| it.ends_with("is a directory")));
        let below_a_file = check_log_file(&format!("{here}/Cargo.toml/access.log"));
        assert!(below_a_file.is_some_and(|it| it.ends_with("is not a directory")));
    }

    #[test]
    fn datagram_address_must_be_host_port_or_unix_socket() {
        for address in ["", ":8125", "localhost:8125", "[::1]:8125", "unix:///run/dsd.sock"] {
            assert_eq!(check_datagram_address(address), None);
        }
        let told = Some("\"http://a\" is not host:port".to_owned());
        assert_eq!(check_datagram_address("http://a"), told);
    }
}
