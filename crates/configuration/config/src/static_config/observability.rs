//! Logs, access logs and traces.

use super::{ClientTls, Named};
use crate::Duration;
use crate::keyword::Keyword;
use crate::keyword_enums::{AccessLogFormat, FieldMode, LogFormat, LogLevel};

section! {
    /// Ferrovia's application log.
    pub struct Log {
        /// Log level: `TRACE`, `DEBUG`, `INFO` (default; Traefik: `ERROR`), `WARN`, `ERROR`,
        /// `FATAL` or `PANIC`. Example: `DEBUG`.
        pub level: Keyword<LogLevel> = "INFO",
        /// Log format: `common` (default) or `json`. Example: `json`.
        pub format: Keyword<LogFormat> = "common",
        /// Disables colors in the `common` format. Default: false.
        pub no_color: bool,
        /// Log file path. Default: standard output. Example: `/var/log/ferrovia/ferrovia.log`.
        pub file_path: String,
        /// Size in megabytes at which the file is rotated. 0 (default): 100 if `maxAge`,
        /// `maxBackups` or `compress` is set, otherwise no rotation. Example: `50`.
        pub max_size: i64,
        /// Days to keep rotated files. 0 (default): forever. Example: `30`.
        pub max_age: i64,
        /// Number of rotated files to keep. 0 (default): all. Example: `5`.
        pub max_backups: i64,
        /// Compresses rotated files with gzip. Default: false.
        pub compress: bool,
        /// Exports the log to an OpenTelemetry collector.
        pub otlp: Option<OtlpLog>,
    }
}

section! {
    /// The access log.
    pub struct AccessLog {
        /// Log file path; SIGUSR1 reopens it for log rotation. Default: standard output. Example:
        /// `/var/log/ferrovia/access.log`.
        pub file_path: String,
        /// Size in megabytes at which the file is rotated. 0 (default): 100 if `maxAge`,
        /// `maxBackups` or `compress` is set, otherwise no rotation. Not in Traefik. Example:
        /// `50`.
        pub max_size: i64,
        /// Days to keep rotated files. 0 (default): forever. Not in Traefik. Example: `30`.
        pub max_age: i64,
        /// Number of rotated files to keep. 0 (default): all. Not in Traefik. Example: `5`.
        pub max_backups: i64,
        /// Compresses rotated files with gzip. Default: false. Not in Traefik.
        pub compress: bool,
        /// Log format: `common` (default), `genericCLF` or `json`. Example: `json`.
        pub format: Keyword<AccessLogFormat> = "common",
        /// Logs only requests that match at least one filter. Default: all.
        pub filters: Option<AccessLogFilters>,
        /// Fields to log. The `json` format adds `Reason` (why Ferrovia generated the response; see
        /// docs/reasons.md) and `Tried` (failed upstream attempts, with cause and duration).
        pub fields: Option<AccessLogFields>,
        /// Write buffer size in records of 1 KiB, at least 16 MiB. Requests never block on the
        /// disk: excess records are dropped, counted and reported in the log. Default: 0. Example:
        /// `100`.
        pub buffering_size: i64,
        /// Includes internal services. Default: false.
        pub add_internals: bool,
        /// Also writes to the file when OTLP is enabled. Default: false.
        pub dual_output: bool,
        /// Exports records to an OpenTelemetry collector.
        pub otlp: Option<OtlpLog>,
    }
}

section! {
    /// Access log filters. A request must match at least one.
    pub struct AccessLogFilters {
        /// Status codes or ranges. Example: `[200-299, 404]`.
        pub status_codes: Vec<String>,
        /// Requests with at least one retry. Default: false.
        pub retry_attempts: bool,
        /// Minimum request duration. 0 (default): any. Example: `10ms`.
        pub min_duration: Duration,
    }
}

section! {
    /// Fields to log.
    pub struct AccessLogFields {
        /// `keep` (default) or `drop`.
        pub default_mode: Keyword<FieldMode> = "keep",
        /// Per-field mode: `keep` or `drop`. Example: `{ClientUsername: drop}`.
        pub names: Named<Keyword<FieldMode>>,
        /// Request headers to log.
        pub headers: Option<FieldHeaders>,
        /// Query string logging.
        pub query_parameters: Option<FieldQueryParameters>,
    }
}

section! {
    /// Headers to log.
    pub struct FieldHeaders {
        /// `keep`, `drop` (default) or `redact`.
        pub default_mode: Keyword<FieldMode> = "drop",
        /// Per-header mode: `keep`, `drop` or `redact`. Example:
        /// `{User-Agent: keep, Authorization: redact}`.
        pub names: Named<Keyword<FieldMode>>,
    }
}

section! {
    /// Query string logging.
    pub struct FieldQueryParameters {
        /// `keep` (default) or `drop`.
        pub default_mode: Keyword<FieldMode> = "keep",
    }
}

section! {
    /// OTLP log export.
    pub struct OtlpLog {
        /// Reported service name. Default: `traefik`.
        pub service_name: String = "traefik",
        /// Resource attributes. Example: `{deployment.environment: production}`.
        pub resource_attributes: Named<String>,
        /// Exports over gRPC.
        pub grpc: Option<OtlpGrpc>,
        /// Exports over HTTP.
        pub http: Option<OtlpHttp>,
    }
}

section! {
    /// An OTLP/gRPC collector.
    pub struct OtlpGrpc {
        /// `host:port` of the collector. Default: `localhost:4317`. Example:
        /// `collector.internal:4317`.
        pub endpoint: String = "localhost:4317",
        /// Disables TLS. Default: false.
        pub insecure: bool,
        /// Request headers. Example: `{X-Key: secret}`.
        pub headers: Named<String>,
        /// TLS to the collector.
        pub tls: Option<ClientTls>,
    }
}

section! {
    /// An OTLP/HTTP collector.
    pub struct OtlpHttp {
        /// URL of the collector. Default: `https://localhost:4318`. Example:
        /// `http://collector.internal:4318/v1/traces`.
        pub endpoint: String = "https://localhost:4318",
        /// Request headers. Example: `{X-Key: secret}`.
        pub headers: Named<String>,
        /// TLS to the collector.
        pub tls: Option<ClientTls>,
    }
}

section! {
    /// Distributed tracing with OpenTelemetry.
    pub struct Tracing {
        /// Reported service name. Default: `traefik`.
        pub service_name: String = "traefik",
        /// Resource attributes. Example: `{deployment.environment: production}`.
        pub resource_attributes: Named<String>,
        /// Deprecated: use `resourceAttributes`. Example: `{deployment.environment: production}`.
        pub global_attributes: Named<String>,
        /// Request headers to add as span attributes. Example: `[X-Request-Id]`.
        pub captured_request_headers: Vec<String>,
        /// Response headers to add as span attributes. Example: `[X-Version]`.
        pub captured_response_headers: Vec<String>,
        /// Query parameters that are not redacted. Example: `[page]`.
        pub safe_query_params: Vec<String>,
        /// Fraction of requests to sample, 0 to 1. Default: 1.0. Example: `0.1`.
        pub sample_rate: f64 = 1.0,
        /// Includes internal services. Default: false.
        pub add_internals: bool,
        /// OTLP collector. Default: over HTTP at `https://localhost:4318`.
        pub otlp: Option<OtlpTracing>,
    }
}

section! {
    /// OTLP trace export.
    pub struct OtlpTracing {
        /// Exports over gRPC.
        pub grpc: Option<OtlpGrpc>,
        /// Exports over HTTP.
        pub http: Option<OtlpHttp>,
    }
}
