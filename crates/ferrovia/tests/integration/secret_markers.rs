//! Puts a marker into every secret and URL of the schema, and searches every output for them.

use std::collections::BTreeSet;
use std::io::Read;
use std::net::SocketAddr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clients::form_encode;
use config::decode::schema::{OptionInfo, OptionKind, list_options};
use config::dynamic::Configuration;
use config::secret_resource_refs::StringOptionKind as Role;
use config::static_config::StaticConfiguration;
use flate2::read::GzDecoder;
use serde_json::{Value, json};
use testkit::client::RawClientConnection;
use testkit::json_merge::{merge, option_patch};
use testkit::ports::ReservedPort;
use testkit::running_proxy::RunningProxy;
use testkit::wait::eventually;

use crate::binary::{ferrovia, ferrovia_command};

#[test]
fn no_output_shows_a_secret_or_the_credentials_of_a_url() {
    // Nothing listens here, so that every use of a URL also causes an error message.
    let closed = ReservedPort::reserve().expect("a free port");
    let mut sample = Sample::new(closed.address());
    let (settings, routes) = (sample.mark_static_options(), sample.mark_dynamic_options());
    let routes = format!("{routes:#}");
    let proxy = ferrovia()
        .with_data_dir()
        .settings(settings)
        .settings(json!({"log": {"level": "DEBUG"}, "accessLog": {"format": "json"}}))
        .settings(json!({"metrics": {"prometheus": {}}}))
        .web(json!({"reasonHeader": {"trustedIPs": ["127.0.0.1"]}}))
        .api(json!({"token": "t", "debug": true, "editor": {}, "requests": {"enabled": true}}))
        .routes(&routes)
        .start();

    let mut outputs = Outputs { proxy: &proxy, texts: Vec::new() };
    outputs.visit_sites(&sample);
    outputs.read_api(&sample);
    outputs.change_every_marker(&routes);
    outputs.texts.push(("the log".to_owned(), proxy.log()));

    let mut leaks = BTreeSet::new();
    for (output, text) in &outputs.texts {
        for (at, _) in text.match_indices(MARKER) {
            let digits = text[at + MARKER.len()..].split(|it: char| !it.is_ascii_digit()).next();
            let index = digits.and_then(|it| it.parse::<usize>().ok());
            let Some(option) = index.and_then(|it| sample.marked_options.get(it)) else { continue };
            let before = &text[text.floor_char_boundary(at.saturating_sub(80))..at];
            leaks.insert(format!("{output} shows {option} after {before:?}"));
        }
    }
    assert!(leaks.is_empty(), "{leaks:#?}");
}

#[test]
fn no_output_shows_a_token_in_a_rule() {
    let routes = "http:
  routers:
    r: {rule: 'Host(`a.test`) && Header(`Authorization`, `zqzq1`)', service: noop@internal}
    query: {rule: 'Host(`b.test`) && Query(`token`, `zqzq2`)', service: noop@internal}
    broken: {rule: 'Host(`c.test`) && Header(`X-Api-Key`, `zqzq3`) && Pat(`/`)', service: noop@internal}";
    let proxy = ferrovia().routes(routes).start();
    assert_eq!(proxy.get("b.test", "/?token=zqzq2").0, "418");
    let read = |line: &str, body: &str| send(proxy.api(), line, "Host: localhost", body);
    for (line, body) in [
        ("GET /api/rawdata", ""),
        ("GET /api/http/routers", ""),
        ("GET /api/http/routers/r@file", ""),
        ("GET /api/sites", ""),
        ("GET /api/search?search=a.test", ""),
        ("POST /api/explain", r#"{"url": "http://a.test/"}"#),
    ] {
        let text = read(line, body);
        assert!(text.contains("Header(`Authorization`, `***`)"), "{line}: {text}");
        assert!(!text.contains(MARKER), "{line}: {text}");
    }
    assert!(!read("GET /api/http/routers?search=zqzq", "").contains("@file"));
    assert!(!proxy.log().contains(MARKER), "{}", proxy.log());
}

#[test]
fn debug_log_shows_no_credentials_of_a_provider() {
    // Nothing listens here, so that each provider also logs an error.
    let closed = ReservedPort::reserve().expect("a free port");
    let address = closed.address();
    let docker =
        json!({"endpoint": format!("tcp://{address}"), "username": "u", "password": MARKER});
    let headers = json!({"Authorization": MARKER, "X-Tenant": MARKER});
    let url = format!("http://{address}");
    let proxy = ferrovia()
        .settings(json!({"log": {"level": "DEBUG"}}))
        .providers(json!({
            "docker": docker,
            "swarm": docker,
            "http": {"endpoint": url, "headers": headers},
        }))
        .start_listening();
    for provider in ["docker", "swarm", "http"] {
        let field = format!("provider={provider}");
        let is_failure = |line: &str| line.contains(&field) && line.contains("refused");
        eventually("the provider's error", || proxy.log().lines().any(is_failure));
    }
    let log = proxy.log();
    let basic_credentials = STANDARD.encode(format!("u:{MARKER}"));
    assert!(!log.contains(MARKER) && !log.contains(&basic_credentials), "{log}");
}

/// Followed by an index into [`Sample::marked_options`].
const MARKER: &str = "zqzq";

/// The ends of the options that take a URL, in lowercase.
const URL_OPTIONS: &[&str] = &[
    "url",
    "urls",
    "issuer",
    "issuers",
    "endpoint",
    "endpoint.address",
    "forwardauth.address",
    "influxdb2.address",
    "geoblock.api",
    "ondemand.ask",
    "caserver",
];

/// Parts of static options that cannot be set here. They take no URL, need a cluster or more
/// settings, conflict with another option, or take the logs away.
const SKIPPED_STATIC_OPTIONS: &[&str] = &[
    "grpc.",
    "consulCatalog.",
    "kubernetes",
    "knative",
    "rancher",
    "authSources",
    "docker.endpoint",
    "og.otlp",
];

/// Generates the configuration.
struct Sample {
    address: SocketAddr,
    marked_options: Vec<String>,
    /// The names of the routers. Each has a middleware or a service of the same name.
    sites: Vec<String>,
    /// The name of each service with a marked server, and the URL of that server.
    servers: Vec<(String, String)>,
}

impl Sample {
    fn new(address: SocketAddr) -> Self {
        Self { address, marked_options: Vec::new(), sites: Vec::new(), servers: Vec::new() }
    }

    fn mark_static_options(&mut self) -> Value {
        let acme = json!({"email": "a@b.test", "tlsChallenge": {}, "storage": "acme/"});
        let mut settings = json!({
            "alerts": {"destinations": {"a": {"type": "webhook"}}},
            "certificatesResolvers": {"a": {"acme": acme}},
            "metrics": {"influxDB2": {"token": "t", "org": "o", "bucket": "b"}},
        });
        for option in list_options::<StaticConfiguration>() {
            let path = &option.path;
            if !takes_url(&option) || SKIPPED_STATIC_OPTIONS.iter().any(|it| path.contains(it)) {
                continue;
            }
            let marker = self.next_marker(path);
            let (scheme, address) = (scheme_of(path), self.address);
            let url = format!("{scheme}://u:{marker}@{address}/x?token={marker}");
            settings = merge(settings, patch(&option, "a", &url));
        }
        settings
    }

    /// Returns one object for each value of each option, so that an error hides no other output.
    fn mark_dynamic_options(&mut self) -> Value {
        let server = json!({"url": format!("http://{}", self.address)});
        let mut routes = json!({"http": {
            "routers": {"r": {"rule": "Host(`r.test`)", "service": "r"}},
            "services": {"r": {"loadBalancer": {"servers": [server]}}},
        }});
        for option in list_options::<Configuration>() {
            for text in self.marked_values(&option) {
                let name = format!("n{}", self.sites.len());
                let object = self.required_settings(&option.path, &name);
                routes = merge(routes, merge(object, patch(&option, &name, &text)));
                let mut router = json!({"rule": format!("Host(`{name}.test`)"), "service": "r"});
                if option.path.starts_with("http.middlewares.") {
                    router["middlewares"] = json!([name]);
                } else if option.path.starts_with("http.services.") {
                    router["service"] = json!(name);
                }
                routes["http"]["routers"][&name] = router;
                if option.path.ends_with("servers[n].url") {
                    self.servers.push((name.clone(), text));
                }
                self.sites.push(name);
            }
        }
        assert!(!self.servers.is_empty(), "the schema lists servers");
        routes
    }

    fn marked_values(&mut self, option: &OptionInfo) -> Vec<String> {
        let (path, address) = (&option.path, self.address);
        match option.role {
            Role::Secret if path.ends_with("nginx.config") => {
                vec![format!("server {{ proxy_set_header X-Key {}; }}", self.next_marker(path))]
            }
            Role::Secret => vec![self.next_marker(path)],
            Role::Account => vec![format!("kim:{}", self.next_marker(path))],
            _ if takes_url(option) => {
                let (scheme, marker) = (scheme_of(path), self.next_marker(path));
                vec![
                    format!("{scheme}://u:{marker}@{address}/x"),
                    format!("{scheme}://{address}/x?token={marker}"),
                    format!("misspelled://u:{marker}@{address}/x?token={marker}"),
                ]
            }
            _ => Vec::new(),
        }
    }

    fn next_marker(&mut self, path: &str) -> String {
        self.marked_options.push(path.to_owned());
        format!("{MARKER}{}x", self.marked_options.len() - 1)
    }

    /// Returns what the object needs to get as far as using the option. It also replaces each
    /// default address, because tests talk only to their own ports.
    fn required_settings(&self, path: &str, name: &str) -> Value {
        let segments: Vec<&str> = path.splitn(5, '.').collect();
        let (address, url) = (self.address, format!("http://{}/{name}", self.address));
        let redis = json!({"redis": {"endpoints": [address]}});
        let settings = match segments.get(3).copied().unwrap_or_default() {
            "loadBalancer" if path.starts_with("http.") => json!({"servers": [{"url": url}]}),
            "badger" => json!({
                "apiBaseUrl": url,
                "userSessionCookieName": "a",
                "resourceSessionRequestParam": "b",
            }),
            "crowdsec" => {
                json!({"enabled": true, "crowdsecLapiHost": address, "crowdsecLapiKey": "k"})
            }
            "forwardAuth" => json!({"address": url}),
            "geoblock" => json!({"api": format!("{url}/{{ip}}"), "countries": ["CH"]}),
            "ldap" => json!({"url": format!("ldap://{address}"), "baseDN": "dc=a"}),
            "oAuthIntrospection" => {
                json!({"clientConfig": {"url": url}, "tokenSource": {"header": "Authorization"}})
            }
            "oidc" => json!({
                "issuer": url,
                "clientID": "c",
                "clientSecret": "s",
                "redirectUrl": "/callback",
                "session": {
                    "secret": "0123456789abcdef0123456789abcdef",
                    "store": path.contains(".redis.").then_some(redis),
                },
            }),
            "rateLimit" => redis,
            "sablier" => json!({"sablierUrl": url, "names": "a", "blocking": {}}),
            "themepark" => json!({"app": "a", "theme": "b"}),
            _ => return json!({}),
        };
        option_patch(&segments[..4].join("."), name, settings)
    }
}

fn takes_url(option: &OptionInfo) -> bool {
    let path = option.path.to_lowercase();
    option.role != Role::None && URL_OPTIONS.iter().any(|end| path.ends_with(end))
}

fn scheme_of(path: &str) -> &'static str {
    let schemes = [
        (".ldap.", "ldap"),
        (".docker.", "tcp"),
        (".swarm.", "tcp"),
        ("addressLists.", "https"),
        (".caServer", "https"),
    ];
    schemes.iter().find(|(part, _)| path.contains(part)).map_or("http", |(_, scheme)| scheme)
}

fn patch(option: &OptionInfo, name: &str, text: &str) -> Value {
    let value = if option.kind == OptionKind::List { json!([text]) } else { json!(text) };
    option_patch(&option.path, name, value)
}

/// Collects what the proxy shows.
struct Outputs<'a> {
    proxy: &'a RunningProxy,
    /// The name and text of each output.
    texts: Vec<(String, String)>,
}

impl Outputs<'_> {
    fn visit_sites(&mut self, sample: &Sample) {
        let web = self.proxy.web();
        for name in &sample.sites {
            let headers = format!("Host: {name}.test\r\nAuthorization: Basic YTpi");
            self.texts.push(("a response".to_owned(), send(web, "GET /", &headers, "")));
            let url = format!("http://{name}.test:{}/", web.port());
            self.call("explain", "POST /api/explain", &json!({"url": url}).to_string());
        }
        for (name, url) in &sample.servers {
            self.call("a site check", &format!("POST /api/sites/{name}.test/check"), "{}");
            let line = format!("POST /api/http/services/{name}@file/servers/{}", form_encode(url));
            self.call("a server override", &line, r#"{"state": "drain"}"#);
        }
        self.call("a test alert", "POST /api/notifications/a/test", "{}");
    }

    /// Reads every path of the OpenAPI document, for every object.
    fn read_api(&mut self, sample: &Sample) {
        let document: Value =
            serde_json::from_str(include_str!("../../../../schemas/openapi.json")).expect("JSON");
        for (path, methods) in document["paths"].as_object().expect("paths") {
            // The event stream does not end.
            if methods["get"].is_null() || path == "/api/events" {
                continue;
            }
            let has_objects = path.starts_with("/api/http/") || path.starts_with("/api/sites/");
            let names = sample.sites.iter().take(if has_objects { usize::MAX } else { 1 });
            let targets = names.map(|name| {
                path.replace("{name}", &format!("{name}@file"))
                    .replace("{hostname}", &format!("{name}.test"))
            });
            for target in BTreeSet::from_iter(targets.filter(|it| !it.contains('{'))) {
                self.call(path, &format!("GET {target}"), "");
            }
        }
        self.call("the metrics", "GET /metrics", "");
        let file = self.call("the editor", "GET /api/edit/files?file=r.yml", "");
        assert!(file.contains("***"), "{file}");
    }

    /// Causes a history entry, and runs the commands.
    fn change_every_marker(&mut self, routes: &str) {
        let changed = routes.replace(MARKER, &format!("new{MARKER}"));
        self.proxy.replace_file("r.yml", &changed);
        eventually("a history entry", || {
            self.call("the history", "GET /api/edit/history", "").contains("r.yml")
        });
        let directory = self.proxy.directory();
        directory.write("old.yml", routes);
        directory.write("new.yml", changed);
        for command in ["check", "status", "diff old.yml new.yml --json"] {
            let output = ferrovia_command()
                .args(command.split(' '))
                .arg(format!("--configFile={}", self.proxy.static_file().display()))
                .current_dir(directory.path())
                .output()
                .expect("it runs");
            let text =
                String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
            self.texts.push((format!("`ferrovia {command}`"), text));
        }
    }

    fn call(&mut self, output: &str, line: &str, body: &str) -> String {
        let headers = "Host: api.test\r\nAuthorization: Bearer t\r\nX-Ferrovia-Edit: 1\r\n\
                       Content-Type: application/json";
        let text = send(self.proxy.api(), line, headers, body);
        self.texts.push((output.to_owned(), text.clone()));
        text
    }
}

/// Returns the headers and body of the response.
fn send(address: SocketAddr, line: &str, headers: &str, body: &str) -> String {
    let mut connection = RawClientConnection::connect(address).expect("a connection");
    let request =
        format!("{line} HTTP/1.1\r\n{headers}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    connection.send(request.as_bytes());
    let response = connection.read_raw_response("GET", b"", b"");
    let head = response.head.expect("a response");
    // The support dump is compressed.
    let mut unpacked = Vec::new();
    let is_gzip = GzDecoder::new(&response.body.bytes[..]).read_to_end(&mut unpacked).is_ok();
    let body = if is_gzip { &unpacked } else { &response.body.bytes };
    format!("{head:?}\n{}", String::from_utf8_lossy(body))
}
