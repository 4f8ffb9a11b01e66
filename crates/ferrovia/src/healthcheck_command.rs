//! `ferrovia healthcheck`: requests `/ping` from a running instance, for Docker's `HEALTHCHECK`
//! and keepalived.
//!
//! In a container it needs no flags: it uses those of the container's main process.

use std::fmt;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use api::PingCondition;
use clients::{HttpClientOptions, HttpRequestError, OutboundHttpClient, load_tls_config};
use command_line::Arguments;
use config::static_config::{ClientTls, StaticConfiguration};
use config_check::load_config;
use http::{Request, StatusCode};
use serde_json::json;

use crate::output::OutputFormat;

/// Runs the command. The messages match Traefik's.
pub(crate) fn run(args: &Arguments) -> ExitCode {
    let format = OutputFormat::of(args);
    let report = |is_healthy: bool, message: &str| {
        let _ = format.print(
            &util::terminal::escape_line(message),
            &json!({"healthy": is_healthy, "message": message}),
        );
        ExitCode::from(u8::from(!is_healthy))
    };
    let condition = match args.value("condition").map(parse_condition).transpose() {
        Ok(condition) => condition,
        Err(problem) => return crate::report_usage_error(args, &problem),
    };
    let container = args.static_flags.is_empty().then(pid1_arguments).flatten();
    let command = container.as_ref().and_then(|words| words.first()).map(String::as_str);
    if matches!(command, Some("proxy" | "quickstart")) && condition.is_none() {
        // Their arguments are no static configuration.
        return report(true, "OK: the process is running");
    }
    let container = container.map(load_config::with_image_defaults);
    let needed = ["ping", "entryPoints"];
    let loaded =
        load_config::load_partial(container.as_ref().unwrap_or(&args.static_flags), &needed);
    let configuration = match crate::require_config(loaded) {
        Ok(configuration) => configuration,
        Err(code) => return code,
    };
    if container.is_some() && configuration.ping.is_none() && condition.is_none() {
        // Otherwise Docker would replace a healthy container.
        return report(true, "OK: the process is running; enable `ping` for a full health check");
    }
    let result = Ping::from_config(&configuration, condition)
        .and_then(|ping| Ok((ping.fetch_status()?, ping)));
    match result {
        Ok((StatusCode::OK, ping)) => report(true, &format!("OK: {ping}")),
        Ok((status, _)) => report(false, &format!("Bad healthcheck status: {status}")),
        Err(problem) => report(false, &format!("Error calling healthcheck: {problem}")),
    }
}

fn parse_condition(value: &str) -> Result<PingCondition, String> {
    PingCondition::parse(value)
        .ok_or_else(|| format!("--condition: invalid value {value:?}; use ready or serving"))
}

/// Returns the arguments of PID 1, if it is Ferrovia.
fn pid1_arguments() -> Option<Vec<String>> {
    let mut words = system::pid1_arguments()?.into_iter();
    let program = words.next()?;
    let own = std::env::current_exe().ok()?;
    (Path::new(&program).file_name() == own.file_name()).then(|| words.collect())
}

/// The location of the ping endpoint.
struct Ping<'a> {
    scheme: &'static str,
    /// The entry point's address, without the protocol.
    address: &'a str,
    /// The path and query.
    target: String,
}

impl<'a> Ping<'a> {
    fn from_config(
        configuration: &'a StaticConfiguration,
        condition: Option<PingCondition>,
    ) -> Result<Self, String> {
        let Some(ping) = &configuration.ping else {
            return Err("please enable `ping` to use health check".to_owned());
        };
        let Some(entry_point) = configuration.entry_points.get(&ping.entry_point) else {
            return Err(format!("ping: missing {} entry point", ping.entry_point));
        };
        let mut address = entry_point.address.split('/').next().unwrap_or_default();
        // All ports of a range respond alike.
        if let Some((first, last_port)) = address.rsplit_once('-')
            && !last_port.contains(':')
        {
            address = first;
        }
        Ok(Self {
            // Traefik: uses plain HTTP, which gets a 404 on a TLS entry point.
            scheme: if entry_point.http.tls.is_some() { "https" } else { "http" },
            address,
            target: match condition {
                Some(condition) => format!("/ping?condition={}", condition.name()),
                None => "/ping".to_owned(),
            },
        })
    }

    fn fetch_status(&self) -> Result<StatusCode, String> {
        self.send().map_err(|error| {
            let address = self.address;
            let problem = match error {
                HttpRequestError::Connect { source, .. }
                    if source.kind() == ErrorKind::ConnectionRefused =>
                {
                    format!("dial tcp {address}: connect: connection refused")
                }
                error => error.to_string(),
            };
            format!("Head \"{self}\": {problem}")
        })
    }

    fn send(&self) -> Result<StatusCode, HttpRequestError> {
        let Self { scheme, address, target } = self;
        // An address without a host means localhost.
        let (host, addresses) = match address.starts_with(':') {
            true => ("localhost", vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()]),
            false => ("", Vec::new()),
        };
        // The certificate covers the sites' hostnames, not this address.
        let tls = ClientTls { insecure_skip_verify: true, ..ClientTls::default() };
        let tls = Some(load_tls_config(&tls)?);
        let options =
            HttpClientOptions { tls, addresses, timeout: TIMEOUT, ..HttpClientOptions::default() };
        let client =
            OutboundHttpClient::new(format!("{scheme}://{host}{address}").parse()?, options);
        Ok(client.send_blocking(Request::head(target.as_str()).body("")?)?.status)
    }
}

impl fmt::Display for Ping<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}://{}{}", self.scheme, self.address, self.target)
    }
}

/// The same as Traefik's.
const TIMEOUT: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use config::static_config::{EntryPoint, EntryPointTls, Ping as PingSettings};

    use super::*;

    fn check(ping: Option<&str>, tls: Option<EntryPointTls>, expected: Result<&str, &str>) {
        let mut entry_point =
            EntryPoint { address: ":8080/tcp".to_owned(), ..EntryPoint::default() };
        entry_point.http.tls = tls;
        let ping = ping
            .map(|name| PingSettings { entry_point: name.to_owned(), ..PingSettings::default() });
        let configuration = StaticConfiguration {
            ping,
            entry_points: [("traefik".to_owned(), entry_point)].into(),
            ..StaticConfiguration::default()
        };
        let found = Ping::from_config(&configuration, None).map(|ping| ping.to_string());
        assert_eq!(found.as_deref().map_err(String::as_str), expected);
    }

    #[test]
    fn ping_url_is_derived_from_its_entry_point() {
        check(Some("traefik"), None, Ok("http://:8080/ping"));
        check(Some("traefik"), Some(EntryPointTls::default()), Ok("https://:8080/ping"));
        check(Some("other"), None, Err("ping: missing other entry point"));
        check(None, None, Err("please enable `ping` to use health check"));
    }
}
