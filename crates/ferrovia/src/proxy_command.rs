//! `ferrovia proxy --from example.org --to :9000`: a reverse proxy without a configuration file.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use command_line::Arguments;
use config::dynamic::{Router, RouterTls, ServerHealthCheck};
use config::load_static;
use config::static_config::{EntryPoint, StaticConfiguration};
use util::url::split_scheme;

use crate::command_line_provider::CommandLineProvider;
use crate::startup::{self, StartupPlan};

/// Runs the command.
pub(crate) fn run(args: &Arguments) -> ExitCode {
    let parsed = ProxyArgs::parse(args).and_then(|it| Ok((it.static_flags()?, it)));
    let (flags, parsed) = match parsed {
        Ok(parsed) => parsed,
        Err(problem) => return crate::report_usage_error(args, &problem),
    };
    let configuration = match crate::require_config(load_static::load_without_search(&flags, &[])) {
        Ok(configuration) => configuration,
        Err(code) => return code,
    };
    // Without storage, every start would order again, until the CA's rate limit is reached.
    let data_dir = &configuration.data_dir;
    if !data_dir.is_empty()
        && let Err(error) = system::create_private_directory(data_dir.as_ref())
    {
        return crate::print_error(&format!(
            "ferrovia proxy: failed to create {data_dir}: {error}"
        ));
    }
    if parsed.has("local-ca") {
        crate::print_notice(&format!(
            "to get the root certificate, run: ferrovia ca export --dataDir={} > root.crt",
            util::shell::quote(data_dir)
        ));
    }
    let expects_ca = parsed.is_https && parsed.flag_replacing_acme().is_none();
    for host in parsed.hostnames.iter().filter(|it| expects_ca && !parsed.uses_ca(it)) {
        crate::print_notice(&format!(
            "warning: {host} is no public hostname, so its certificate is self-signed"
        ));
    }
    let passes_host = !parsed.has("change-host-header");
    let provider = CommandLineProvider::new(
        parsed.routers(),
        &parsed.upstream_urls,
        passes_host,
        parsed.health_check(),
    );
    startup::run(StartupPlan::from_config(configuration, vec![Arc::new(provider)]))
}

/// The parsed arguments.
#[derive(Debug, Default)]
struct ProxyArgs {
    listen_address: String,
    /// If empty, all hostnames are served.
    hostnames: Vec<String>,
    is_https: bool,
    upstream_urls: Vec<String>,
    /// The other flags, by name.
    options: BTreeMap<&'static str, String>,
}

impl ProxyArgs {
    fn parse(args: &Arguments) -> Result<Self, String> {
        let mut parsed = Self::default();
        for flag in args.flags() {
            match flag {
                ("from", text) => parsed.add_source(text)?,
                ("to", url) => parsed.upstream_urls.push(parse_server_url(url)?),
                (name, "") => return Err(format!("--{name} needs a value")),
                ("health-check", path) if !is_request_path(path) => {
                    return Err(format!("--health-check: {path:?} is not a path such as /health"));
                }
                (name, value) => _ = parsed.options.insert(name, value.to_owned()),
            }
        }
        if parsed.listen_address.is_empty() {
            ":8080".clone_into(&mut parsed.listen_address);
        }
        if parsed.upstream_urls.is_empty() {
            return Err("missing upstream, such as --to http://localhost:3000".to_owned());
        }
        let has_effect = |name: &str| match name {
            "dataDir" | "change-host-header" | "insecure" | "access-log" | "health-check" => true,
            "bind" => !parsed.hostnames.is_empty(),
            "local-ca" => parsed.is_https && !parsed.has("internal-certs"),
            "http-port" | "internal-certs" => parsed.is_https,
            _ => parsed.hostnames.iter().any(|it| parsed.uses_ca(it)),
        };
        if let Some(name) = parsed.options.keys().find(|it| !has_effect(it)) {
            if parsed.is_https
                && let Some(other) = parsed.flag_replacing_acme()
            {
                return Err(format!("--{name} conflicts with --{other}"));
            }
            return Err(format!(
                "--{name} needs a site such as --from example.org or https://example.org:8443"
            ));
        }
        Ok(parsed)
    }

    fn add_source(&mut self, text: &str) -> Result<(), String> {
        let is_address =
            text.is_empty() || is_port(text) || text.contains(':') && !text.contains("://");
        if is_address && self.hostnames.is_empty() {
            self.listen_address = parse_listen_address(text)?;
            return Ok(());
        }
        let mismatch =
            || "--from: all values must be hostnames with one scheme and port".to_owned();
        if is_address {
            return Err(mismatch());
        }
        let (is_https, hostname, port) = parse_site(text).ok_or_else(|| {
            format!("--from: invalid site {text:?}; use an ASCII hostname without wildcard or path")
        })?;
        let address = format!(":{port}");
        let is_alike = !self.hostnames.is_empty()
            && (self.is_https, &self.listen_address) == (is_https, &address);
        if !self.listen_address.is_empty() && !is_alike {
            return Err(mismatch());
        }
        (self.is_https, self.listen_address) = (is_https, address);
        self.hostnames.push(hostname);
        Ok(())
    }

    fn has(&self, flag: &str) -> bool {
        self.options.contains_key(flag)
    }

    fn flag_replacing_acme(&self) -> Option<&'static str> {
        ["internal-certs", "local-ca"].into_iter().find(|flag| self.has(flag))
    }

    fn uses_ca(&self, hostname: &str) -> bool {
        let is_public = hostname.parse::<IpAddr>().is_err()
            && hostname.rsplit_once('.').is_some_and(|(_, tld)| !PRIVATE_TLDS.contains(&tld));
        self.is_https
            && self.flag_replacing_acme().is_none()
            && (is_public || self.has("ca-server"))
    }

    fn entry_point(&self) -> &'static str {
        if self.is_https { "websecure" } else { "web" }
    }

    /// Returns the equivalent flags of the static configuration.
    fn static_flags(&self) -> Result<Vec<String>, String> {
        let option = |name: &str| self.options.get(name).map(String::as_str);
        let ip = match option("bind").map(str::parse) {
            None => String::new(),
            Some(Ok(IpAddr::V4(ip))) => ip.to_string(),
            Some(Ok(IpAddr::V6(ip))) => format!("[{ip}]"),
            Some(Err(error)) => return Err(format!("--bind: {error}")),
        };
        let (name, address) = (self.entry_point(), &self.listen_address);
        let mut flags = vec![format!("--entryPoints.{name}.address={ip}{address}")];
        let mut challenge = "tlsChallenge";
        let uses_ca = self.hostnames.iter().any(|it| self.uses_ca(it));
        // A self-signed site on its own port must start without root, and beside a web server.
        let default_port = if uses_ca || address == ":443" { "80" } else { "off" };
        let port = option("http-port").unwrap_or(default_port);
        if self.is_https && port != "off" {
            port.parse::<u16>().map_err(|_| format!("--http-port: invalid port {port:?}"))?;
            flags.push(format!("--entryPoints.web.address={ip}:{port}"));
            flags.push(format!("--entryPoints.web.http.redirections.entryPoint.to={name}"));
            challenge = "httpChallenge.entryPoint=web";
        }
        let mut data_dir = option("dataDir").map(str::to_owned);
        if uses_ca {
            let storage =
                format!("storage={}/acme.json", data_dir.get_or_insert_with(default_data_dir));
            let given = ACME_FLAGS
                .iter()
                .filter_map(|(flag, key)| Some(format!("{key}={}", option(flag)?)));
            let settings = given.chain([storage, "keyType=EC256".to_owned(), challenge.to_owned()]);
            flags
                .extend(settings.map(|it| format!("--certificatesResolvers.{RESOLVER}.acme.{it}")));
        }
        if self.has("local-ca") {
            data_dir = data_dir.or_else(|| Some(default_data_dir()));
            flags.push(format!("--certificatesResolvers.{RESOLVER}.local=true"));
        }
        flags.extend(data_dir.map(|it| format!("--dataDir={it}")));
        if self.has("insecure") {
            flags.push("--serversTransport.insecureSkipVerify=true".to_owned());
        }
        if self.has("access-log") {
            flags.push("--accessLog=true".to_owned());
        }
        Ok(flags)
    }

    /// Returns a check that the upstream sees like a visitor's request.
    fn health_check(&self) -> Option<ServerHealthCheck> {
        let scheme = if self.is_https { "https" } else { "http" };
        Some(ServerHealthCheck {
            path: self.options.get("health-check")?.clone(),
            interval: HEALTH_CHECK_INTERVAL.into(),
            timeout: HEALTH_CHECK_TIMEOUT.into(),
            hostname: self.visitors_host().unwrap_or_default(),
            headers: [("X-Forwarded-Proto".to_owned(), scheme.to_owned())].into(),
            // A redirect to the public hostname would lead back here, where a service that is down
            // could never pass again.
            follow_redirects: Some(false),
            ..ServerHealthCheck::default()
        })
    }

    /// Returns the `Host` that upstreams get, unless it is their own or unknown.
    fn visitors_host(&self) -> Option<String> {
        if self.has("change-host-header") {
            return None;
        }
        let (listen_host, port) = self.listen_address.rsplit_once(':')?;
        let is_specific = !["", "0.0.0.0", "[::]"].contains(&listen_host);
        let host =
            self.hostnames.first().map(String::as_str).or(is_specific.then_some(listen_host))?;
        let is_default_port = port == if self.is_https { "443" } else { "80" };
        Some(if is_default_port { host.to_owned() } else { format!("{host}:{port}") })
    }

    /// Each hostname has its own router and certificate, so that a wrong one does not fail the rest.
    fn routers(&self) -> Vec<(String, Router)> {
        let entry_points = vec![self.entry_point().to_owned()];
        let any = Router { rule: "PathPrefix(`/`)".to_owned(), entry_points, ..Router::default() };
        if self.hostnames.is_empty() {
            return vec![("all".to_owned(), any)];
        }
        let router = |hostname: &String| {
            let has_resolver = self.uses_ca(hostname) || self.has("local-ca");
            let cert_resolver = if has_resolver { RESOLVER } else { "" }.to_owned();
            let tls = self.is_https.then(|| RouterTls { cert_resolver, ..RouterTls::default() });
            (hostname.clone(), Router { rule: format!("Host(`{hostname}`)"), tls, ..any.clone() })
        };
        self.hostnames.iter().map(router).collect()
    }
}

/// A user's own directory, which the packaged service does not share. A service or container uses
/// its usual one.
fn default_data_dir() -> String {
    let variable = |name| std::env::var(name).ok().filter(|it| it.starts_with('/') && it != "/");
    let state_directory = variable("STATE_DIRECTORY");
    let own = variable("XDG_DATA_HOME").or_else(|| Some(variable("HOME")? + "/.local/share"));
    match own.filter(|_| state_directory.is_none() && std::process::id() != 1) {
        Some(directory) => directory + "/ferrovia",
        None => {
            let usual =
                StaticConfiguration::default().effective_data_dir(state_directory.as_deref());
            usual.display().to_string()
        }
    }
}

/// Returns whether a hostname or URL uses HTTPS, its hostname and its port.
fn parse_site(text: &str) -> Option<(bool, String, u16)> {
    let text = text.to_ascii_lowercase();
    let (is_https, rest) = match split_scheme(&text).unwrap_or(("https", &text)) {
        (scheme @ ("http" | "https"), rest) => (scheme == "https", rest.trim_end_matches('/')),
        _ => return None,
    };
    let (hostname, port) =
        rest.split_once(':').unwrap_or((rest, if is_https { "443" } else { "80" }));
    let hostname = hostname.strip_suffix('.').unwrap_or(hostname);
    let is_label = |label: &str| {
        (1..64).contains(&label.len())
            && !label.starts_with('-')
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    hostname.split('.').all(is_label).then_some((is_https, hostname.to_owned(), port.parse().ok()?))
}

/// Parses a listen address. A bare port listens on all interfaces.
fn parse_listen_address(text: &str) -> Result<String, String> {
    let text = if is_port(text) { format!(":{text}") } else { text.to_owned() };
    let entry_point = EntryPoint { address: text.clone(), ..EntryPoint::default() };
    match entry_point.listen_address() {
        Ok(_) if entry_point.is_udp() => Err("--from: UDP is not supported yet".to_owned()),
        Ok(_) if text.is_empty() => Err("--from: missing address".to_owned()),
        Ok(_) => Ok(text),
        Err(problem) => Err(format!("--from: {problem}")),
    }
}

/// Parses an upstream URL. A bare port means localhost, and the default scheme is HTTP.
fn parse_server_url(text: &str) -> Result<String, String> {
    let (scheme, rest) = split_scheme(text).unwrap_or(("http", text));
    let port = rest.strip_prefix(':').or(Some(text)).filter(|it| is_port(it));
    let url = match port {
        Some(port) if port.parse::<u16>().is_err() => {
            return Err(format!("--to: invalid port {port:?}"));
        }
        Some(port) => format!("{scheme}://localhost:{port}"),
        None => format!("{scheme}://{rest}"),
    };
    let uri: Result<http::Uri, _> = url.parse();
    match uri {
        Ok(uri) if uri.host().is_none_or(str::is_empty) => {
            Err(format!("--to: missing host in {text:?}"))
        }
        Ok(_) if !matches!(scheme, "http" | "https") => {
            Err(format!("--to: scheme {scheme:?} is not supported, only http and https"))
        }
        Ok(_) => Ok(url),
        Err(error) => Err(format!("--to: {text:?} is not a URL: {error}")),
    }
}

fn is_request_path(text: &str) -> bool {
    let is_absolute_path = text.starts_with('/') && !text.starts_with("//");
    is_absolute_path && text.parse::<http::uri::PathAndQuery>().is_ok()
}

fn is_port(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

const HEALTH_CHECK_INTERVAL: Duration = Duration::from_secs(5);
const HEALTH_CHECK_TIMEOUT: Duration = Duration::from_secs(2);
const RESOLVER: &str = "default";
/// Flags, and the options of the resolver that they set.
const ACME_FLAGS: [(&str, &str); 3] =
    [("email", "email"), ("ca-server", "caServer"), ("cacert", "caCertificates")];
/// No public CA issues certificates for these top-level domains.
const PRIVATE_TLDS: [&str; 9] =
    ["localhost", "local", "internal", "test", "example", "invalid", "arpa", "lan", "home"];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dispatch::test_arguments;

    fn parse(args: &[&str]) -> Result<ProxyArgs, String> {
        ProxyArgs::parse(&test_arguments("proxy", args)?)
    }

    fn check(args: &[&str], expected: Result<(&str, &[&str]), &str>) {
        let wanted = parse(args);
        let wanted = wanted.as_ref().map(|wanted| {
            (
                wanted.listen_address.as_str(),
                wanted.upstream_urls.iter().map(String::as_str).collect::<Vec<_>>(),
            )
        });
        let expected = expected.map(|(from, to)| (from, to.to_vec()));
        assert_eq!(wanted.map_err(String::as_str), expected, "{args:?}");
    }

    #[test]
    fn shorthand_addresses_get_default_host_and_scheme() {
        check(&["--to", "http://a:1"], Ok((":8080", &["http://a:1"])));
        check(
            &["--from=80", "--to=3000", "--to", "b:1"],
            Ok((":80", &["http://localhost:3000", "http://b:1"])),
        );
        check(
            &["-from", "127.0.0.1:1", "--to=https://a.org/x"],
            Ok(("127.0.0.1:1", &["https://a.org/x"])),
        );
    }

    #[test]
    fn acme_resolver_is_set_only_for_https_on_a_public_hostname() {
        let check = |from: &str, address: &str, resolver: Option<&str>| {
            let parsed = parse(&["--from", from, "--to=:1"]).unwrap();
            let found = parsed.routers().remove(0).1.tls.map(|it| it.cert_resolver);
            assert_eq!((&*parsed.listen_address, found.as_deref()), (address, resolver), "{from}");
            assert_eq!(parsed.upstream_urls, ["http://localhost:1"]);
        };
        check("Example.org.", ":443", Some(RESOLVER));
        check("https://example.org:8443/", ":8443", Some(RESOLVER));
        check("http://example.org", ":80", None);
        check("localhost:8080", "localhost:8080", None);
        for local in ["localhost", "nas.lan", "192.0.2.1"] {
            check(local, ":443", Some(""));
        }
    }

    #[test]
    fn port_80_opens_for_acme_or_default_https_and_skip_verify_needs_insecure_flag() {
        let sets = |line: &str, flag: &str| {
            let args: Vec<_> = line.split(' ').chain(["--to=1"]).collect();
            let flags = parse(&args).unwrap().static_flags().unwrap();
            flags.iter().any(|it| it.contains(flag))
        };
        assert!(sets("--from=localhost", "web.address=:80"));
        assert!(sets("--from=https://a.org:8443", "web.address=:80"));
        assert!(!sets("--from=https://localhost:8443", "web.address"));
        assert!(!sets("--internal-certs --from=https://a.org:8443", "web.address"));
        assert!(!sets("--internal-certs --from=a.org", "acme"));
        assert!(sets("--insecure", "insecureSkipVerify"));
        assert!(!sets("--change-host-header", "insecureSkipVerify"));
        check(&["--insecure=false"], Err("--insecure takes no value"));
    }

    #[test]
    fn local_ca_flag_replaces_acme_and_conflicts_with_its_flags() {
        let parsed = parse(&["--local-ca", "--from=a.org", "--to=1"]).unwrap();
        let flags = parsed.static_flags().unwrap().join(" ");
        assert!(flags.contains("default.local=true --dataDir=") && !flags.contains(".acme."));
        assert_eq!(parsed.routers().remove(0).1.tls.unwrap().cert_resolver, RESOLVER);
        check(
            &["--local-ca", "--from=a.org", "--to=1", "--email=a@b"],
            Err("--email conflicts with --local-ca"),
        );
        check(
            &["--local-ca", "--to=1"],
            Err("--local-ca needs a site such as --from example.org or https://example.org:8443"),
        );
    }

    #[test]
    fn health_check_sends_the_host_of_visitors_requests() {
        let check_host = |line: &str, expected: &str| {
            let args: Vec<_> = line.split(' ').chain(["--to=1", "--health-check=/up"]).collect();
            let found = parse(&args).unwrap().health_check().unwrap();
            assert_eq!((&*found.path, &*found.hostname), ("/up", expected), "{line}");
        };
        check_host("--from=a.org --from=b.org", "a.org");
        check_host("--from=https://a.org:8443", "a.org:8443");
        check_host("--from=http://a.org", "a.org");
        check_host("--from=127.0.0.1:8080", "127.0.0.1:8080");
        check_host("--from=:8080", "");
        check_host("--from=a.org --change-host-header", "");
        assert!(parse(&["--to=1"]).unwrap().health_check().is_none());
        check(&["--health-check=up"], Err("--health-check: \"up\" is not a path such as /health"));
    }

    #[test]
    fn hostname_cannot_inject_rule_syntax() {
        let mut random = fastrand::Rng::with_seed(1);
        let parts = ["a", ".", "https://", ":", "1", "/", "`", "*", "é", " ", "@", "-"];
        for _ in 0..5000 {
            let text: String = (0..4).map(|_| parts[random.usize(..parts.len())]).collect();
            let hostname = parse_site(&text).map(|it| it.1).unwrap_or_default();
            assert!(!hostname.contains(['`', '*', '/', ':', ' ', '@', 'é']), "{text}");
        }
    }

    #[test]
    fn invalid_arguments_get_specific_errors() {
        check(&[], Err("missing upstream, such as --to http://localhost:3000"));
        check(&["--from"], Err("--from needs a value"));
        check(&["--form=1"], Err("unknown flag --form (did you mean --from?)"));
        check(
            &["--to=1", "--email=a@b"],
            Err("--email needs a site such as --from example.org or https://example.org:8443"),
        );
        let mismatch = "--from: all values must be hostnames with one scheme and port";
        check(&["--from=a.org", "--from=http://b.org"], Err(mismatch));
        check(&["--from=a.org", "--from=:1"], Err(mismatch));
        check(&["x"], Err("unexpected argument \"x\""));
        check(&["--from=70000", "--to=1"], Err("--from: invalid port \"70000\""));
        check(&["--from=:1/udp", "--to=1"], Err("--from: UDP is not supported yet"));
        check(&["--to=ftp://a"], Err("--to: scheme \"ftp\" is not supported, only http and https"));
        check(&["--to="], Err("--to: \"\" is not a URL: empty string"));
    }
}
