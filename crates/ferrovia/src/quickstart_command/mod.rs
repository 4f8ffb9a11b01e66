//! `ferrovia quickstart`: runs two demo upstreams behind the proxy and prints a short tutorial.

mod echo_server;

use std::fs;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;
use std::process::ExitCode;

use command_line::Arguments;
use config::static_config::{
    Api, EntryPoint, FileProvider, Providers, RecentRequests, StaticConfiguration,
};

use crate::startup::{self, StartupPlan};

/// Runs the command.
pub(crate) fn run(args: &Arguments) -> ExitCode {
    let port = match parse_port(args) {
        Ok(port) => port,
        Err(problem) => return crate::report_usage_error(args, &problem),
    };
    match prepare_plan(port) {
        Ok(plan) => startup::run(plan),
        Err(problem) => crate::print_error(&format!("ferrovia quickstart: {problem}")),
    }
}

/// Returns `None` if any port may be used.
fn parse_port(args: &Arguments) -> Result<Option<u16>, String> {
    let parse =
        |text: &str| text.parse::<u16>().map_err(|_| format!("--port: {text:?} is not a port"));
    args.value("port").map(parse).transpose()
}

/// Binds the upstream sockets, writes the routes file and builds the plan.
fn prepare_plan(port: Option<u16>) -> Result<StartupPlan, String> {
    let loopback = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    // Bind now to reserve the ports and to report conflicts early.
    let open = |address: SocketAddr| {
        let listener = TcpListener::bind(address)?;
        listener.set_nonblocking(true)?;
        Ok(listener)
    };
    let failed = |error: io::Error| format!("failed to bind a demo server's socket: {error}");
    // Reuse the ports of an earlier run, so that its file stays unchanged.
    let before = fs::read_to_string(Path::new(ROUTES_DIR).join(ROUTES_FILE)).unwrap_or_default();
    let again = |name: &str| match find_server_port(&before, name).map(|port| open(loopback(port)))
    {
        Some(Ok(listener)) => Ok(listener),
        _ => open(loopback(0)).map_err(failed),
    };
    let (one, two) = (again("one")?, again("two")?);
    let urls = [&one, &two]
        .map(|listener| listener.local_addr().map(|address| format!("http://{address}")));
    let [first, second] = urls;
    let urls = [first.map_err(failed)?, second.map_err(failed)?];
    write_routes(Path::new(ROUTES_DIR), &urls)
        .map_err(|error| format!("failed to write {ROUTES_DIR}/{ROUTES_FILE}: {error}"))?;
    // The packaged service may already use the default port.
    let is_free = |port: &u16| open(loopback(*port)).is_ok();
    let port = port.or(Some(DEFAULT_PORT).filter(is_free)).unwrap_or(0);
    // Use the next port, which is easy to remember.
    let dashboard = Some(port).filter(|port| *port > 0).and_then(|port| port.checked_add(1));
    let dashboard = dashboard.filter(is_free);

    let plan =
        StartupPlan::from_config(build_static_config(port, dashboard.unwrap_or(0)), Vec::new());
    let plan = plan.with_background_task(async move {
        let servers = [("one", one), ("two", two)];
        for (name, listener) in servers {
            match tokio::net::TcpListener::from_std(listener) {
                Ok(listener) => drop(tasks::spawn(echo_server::serve(name, listener))),
                Err(error) => tracing::error!(%error, "failed to start demo server {name}"),
            }
        }
    });
    Ok(plan.with_startup_message(move |addresses| {
        let address = |name: &str| {
            let mut all = addresses.iter();
            all.find(|(found, _)| found == name).map(|(_, address)| *address)
        };
        match (address("web"), address("traefik")) {
            (Some(web), Some(api)) => render_tutorial(web, api, &urls),
            _ => String::new(),
        }
    }))
}

fn build_static_config(port: u16, dashboard: u16) -> StaticConfiguration {
    let listening_on = |address| EntryPoint { address, ..EntryPoint::default() };
    let file =
        FileProvider { directory: ROUTES_DIR.to_owned(), watch: true, ..FileProvider::default() };
    StaticConfiguration {
        entry_points: [
            ("web".to_owned(), listening_on(format!("127.0.0.1:{port}"))),
            ("traefik".to_owned(), listening_on(format!("127.0.0.1:{dashboard}"))),
        ]
        .into(),
        api: Some(Api {
            insecure: true,
            requests: RecentRequests { enabled: true, anonymous_paths: true },
            ..Api::default()
        }),
        providers: Providers {
            file: Some(file),
            // Apply edits without a noticeable delay.
            providers_throttle_duration: config::Duration::from_millis(100),
            ..Providers::default()
        },
        ..StaticConfiguration::default()
    }
}

/// Writes the routes and the demo sites. If the routes exist, only the two server addresses change.
fn write_routes(dir: &Path, urls: &[String; 2]) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    let path = dir.join(ROUTES_FILE);
    let before = match fs::read_to_string(&path) {
        Ok(before) => before,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let sites = dir.join(SITES_FILE);
            if !sites.exists() {
                fs::write(sites, include_str!("sites.yml"))?;
            }
            return fs::write(path, render_routes(urls));
        }
        Err(error) => return Err(error),
    };
    let mut text = before.clone();
    for (name, url) in ["one", "two"].into_iter().zip(urls) {
        if let Some(port) = find_server_port(&before, name) {
            let old = format!("http://127.0.0.1:{port}  {}", server_marker(name));
            text = text.replace(&old, &format!("{url}  {}", server_marker(name)));
        }
    }
    if text != before { fs::write(path, text) } else { Ok(()) }
}

/// Returns the comment that marks a server's URL in the file.
fn server_marker(name: &str) -> String {
    format!("# server {name}")
}

/// Returns a server's port from an existing routes file.
fn find_server_port(text: &str, name: &str) -> Option<u16> {
    let line = text.lines().find(|line| line.trim_end().ends_with(&server_marker(name)))?;
    let (_, url) = line.split_once("http://127.0.0.1:")?;
    url.split_whitespace().next()?.parse().ok()
}

fn render_routes(urls: &[String; 2]) -> String {
    let [one, two] = urls;
    format!(
        "# Quick start routes. Changes take effect when you save this file.
http:
  routers:
    hello:
      rule: PathPrefix(`/`)
      service: two-servers
      # middlewares: [mark]
    marked:
      rule: PathPrefix(`/marked`)
      service: two-servers
      middlewares: [mark]

  services:
    two-servers:
      loadBalancer:
        servers:
          - url: {one}  # server one
          - url: {two}  # server two

  middlewares:
    mark:
      headers:
        customRequestHeaders:
          X-Quickstart: seen by Ferrovia
"
    )
}

/// Returns the tutorial text.
fn render_tutorial(web: SocketAddr, api: SocketAddr, urls: &[String; 2]) -> String {
    let [one, two] = urls;
    let proxy = format!("http://{web}");
    let port = web.port();
    let blank = " ".repeat(proxy.len());
    format!(
        "
  {proxy}  ──►  server one  {one}
  {blank}  ──►  server two  {two}

  The dashboard is at http://{api}/dashboard/
  The routes are in {ROUTES_DIR}/{ROUTES_FILE}

  1. Load balancing:   curl {proxy}/hello {proxy}/hello
                       The dashboard shows the requests and how they are routed.
  2. Live reload:      Uncomment \"middlewares\" in {ROUTES_DIR}/{ROUTES_FILE} and save.
                       The servers now receive the X-Quickstart header, and no request is dropped.
  3. Error handling:   Change \"rule\" to \"rul\" and save. The dashboard and the log below show the
                       file, the line and a suggested fix, while the previous routes keep serving.
  4. Sites:            curl --user demo:demo http://photos.localhost:{port}/
                       The dashboard's Sites page lists those in {ROUTES_DIR}/{SITES_FILE}.
  5. API:              curl http://{api}/api/http/services/two-servers@file

  Press Ctrl-C to stop. To proxy your own servers, run:
    ferrovia proxy --from :8080 --to http://localhost:3000 --to http://localhost:3001
"
    )
}

const DEFAULT_PORT: u16 = 8080;
const ROUTES_DIR: &str = "quickstart";
const ROUTES_FILE: &str = "routes.yml";
const SITES_FILE: &str = "sites.yml";

#[cfg(test)]
mod tests {
    use config::decode_dynamic::decode_dynamic;
    use config::parse::{FileFormat, parse};
    use testkit::temp_dir::TempDir;

    use super::*;
    use crate::dispatch::test_arguments;

    fn check_port(args: &[&str], expected: Result<Option<u16>, &str>) {
        let port = test_arguments("quickstart", args).and_then(|args| parse_port(&args));
        assert_eq!(port.as_ref().map_err(String::as_str), expected.as_ref().map_err(|e| *e));
    }

    #[test]
    fn port_flag_is_parsed_and_validated() {
        check_port(&[], Ok(None));
        check_port(&["--port=81"], Ok(Some(81)));
        check_port(&["--port", "x"], Err("--port: \"x\" is not a port"));
        check_port(&["--prt", "1"], Err("unknown flag --prt (did you mean --port?)"));
    }

    /// Expects the routes to be read without complaint.
    fn check_routes(text: &str, middlewares: &[&str]) {
        let node = parse(text, ROUTES_FILE, FileFormat::Yaml).expect("well-formed YAML");
        let decoded = decode_dynamic(node);
        assert_eq!(decoded.diagnostics, []);
        let http = decoded.configuration.http;
        assert_eq!(http.services["two-servers"].load_balancer.as_ref().unwrap().servers.len(), 2);
        assert_eq!(http.routers["hello"].middlewares, middlewares);
        assert!(http.middlewares.contains_key("mark"));
    }

    #[test]
    fn generated_routes_are_valid_before_and_after_the_suggested_edit() {
        let urls = ["http://127.0.0.1:1".to_owned(), "http://127.0.0.1:2".to_owned()];
        let text = render_routes(&urls);
        check_routes(&text, &[]);
        check_routes(&text.replace("# middlewares", "middlewares"), &["mark"]);
    }

    #[test]
    fn rerun_updates_ports_and_keeps_user_edits() {
        let directory = TempDir::new("routes");
        let dir = directory.join("quickstart");
        let urls = ["http://127.0.0.1:1".to_owned(), "http://127.0.0.1:2".to_owned()];
        write_routes(&dir, &urls).expect("writable");
        let file = dir.join(ROUTES_FILE);
        fs::write(&file, render_routes(&urls) + "# mine").expect("writable");
        let other_ports = ["http://127.0.0.1:3".to_owned(), "http://127.0.0.1:4".to_owned()];
        write_routes(&dir, &other_ports).expect("writable");
        let text = fs::read_to_string(&file).expect("readable");
        assert_eq!(text, render_routes(&other_ports) + "# mine");
        assert_eq!(
            (find_server_port(&text, "one"), find_server_port(&text, "two")),
            (Some(3), Some(4))
        );
    }
}
