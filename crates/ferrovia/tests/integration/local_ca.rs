//! The local CA, with curl as the client.

use std::net::SocketAddr;
use std::process::Command;

use serde_json::json;
use testkit::running_proxy::{RunningProxy, get};
use testkit::wait::eventually;

use crate::binary::{BINARY, ferrovia};

const ROUTES: &str = "
http:
  routers:
    r:
      rule: Host(`nas.lan`) || Host(`127.0.0.1`) || Host(`example.org`)
      service: noop@internal
      tls: {certResolver: lan}
";

#[test]
fn curl_trusts_the_exported_root_only_for_routed_and_permitted_names() {
    let Some(_) = testkit::require_program("curl") else { return };
    let proxy = start();
    let root = export(&proxy);
    assert!(!root.contains("PRIVATE KEY"));
    assert_eq!(get(proxy.api(), "localhost", "/api/local-ca/lan/root").1.trim(), root.trim());
    let root_file = proxy.directory().write("root.crt", root);
    eventually("curl trusts the site", || is_trusted(proxy.web(), "nas.lan", &root_file));
    assert!(is_trusted(proxy.web(), "127.0.0.1", &root_file));
    assert!(!is_trusted(proxy.web(), "other.lan", &root_file));
    assert!(!is_trusted(proxy.web(), "example.org", &root_file));
    eventually("the rejected name is reported", || {
        get(proxy.api(), "localhost", "/api/diagnostics").1.contains("outside the name constraints")
    });
}

#[test]
fn curl_trusts_addresses_behind_nat_and_hostnames_under_a_top_level_wildcard() {
    let Some(_) = testkit::require_program("curl") else { return };
    let routes = "
http:
  routers:
    r: {rule: Host(`127.0.0.8`) || Host(`nas.lan`), service: noop@internal, tls: {certResolver: lan}}
    b: {rule: Host(`127.0.0.9`), service: noop@internal, tls: {certResolver: lan}}
    c: {rule: Host(`c.lan`), service: noop@internal, tls: {certResolver: lan, domains: [{main: '*.lan'}]}}
    d: {rule: Host(`d.lan`), service: noop@internal, tls: {}}
";
    let proxy = start_with(routes);
    let root_file = proxy.directory().write("root.crt", export(&proxy));
    for host in ["127.0.0.8", "127.0.0.9", "c.lan", "d.lan"] {
        eventually(host, || is_trusted(proxy.web(), host, &root_file));
    }
    for (host, is_rejected) in
        [("127.0.0.8", false), ("127.0.0.7", true), ("d.lan", false), ("e.lan", true)]
    {
        let url = format!("https://{host}:{}/", proxy.web().port());
        eventually(&url, || {
            let report = run(&proxy, &["explain", &url]).expect("a report");
            report.contains("the certificate matches")
                && report.contains("clients reject") == is_rejected
        });
    }
    proxy.replace_file("strict.yml", "tls: {options: {default: {sniStrict: true}}}");
    eventually("sniStrict applies", || !is_trusted(proxy.web(), "127.0.0.8", &root_file));
}

#[test]
fn restore_adds_the_root_of_the_backup_and_keeps_the_exported_one() {
    let source = start();
    let mut target = start();
    assert_ne!(export(&source), export(&target));
    let backup = source.directory().path_string("backup.tar.gz");
    run(&source, &["backup", &backup]).expect("a backup");
    target.signal("TERM");
    target.wait_for_exit();
    run(&target, &["restore", &backup]).expect("a restore");
    let _process = ferrovia().config_file(target.static_file()).spawn_in(target.directory().path());
    eventually("both roots are listed", || {
        let table = run(&target, &["ca", "list"]).unwrap_or_default();
        table.contains(" active ") && table.contains(" conflict ")
    });
}

#[test]
fn empty_name_constraints_are_an_error() {
    for (value, is_rejected) in [("[]", true), ("''", true), ("[lan]", false)] {
        let text =
            format!("certificatesResolvers: {{lan: {{local: {{nameConstraints: {value}}}}}}}");
        let directory = testkit::temp_dir::TempDir::with_files("ca", &[("static.yml", &text)]);
        let mut command = Command::new(BINARY);
        command.args(["check", "--configFile=static.yml"]).current_dir(&directory.0);
        let output = command.output().expect("Ferrovia runs");
        let report = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert_eq!(report.contains("nameConstraints"), is_rejected, "{value}: {report}");
        assert!(!(is_rejected && output.status.success()), "{value}: {report}");
    }
}

fn start() -> RunningProxy {
    start_with(ROUTES)
}

fn start_with(routes: &str) -> RunningProxy {
    let resolver = json!({"local": {"nameConstraints": ["lan", "127.0.0.0/8"]}});
    let settings = json!({"certificatesResolvers": {"lan": resolver}});
    ferrovia().with_data_dir().settings(settings).routes(routes).start()
}

fn export(proxy: &RunningProxy) -> String {
    eventually("the root exists", || run(proxy, &["ca", "export"]).is_ok());
    run(proxy, &["ca", "export", "lan"]).expect("the root")
}

fn run(proxy: &RunningProxy, args: &[&str]) -> Result<String, String> {
    let mut command = Command::new(BINARY);
    command.args(args).arg(format!("--configFile={}", proxy.static_file().display()));
    let output = command.current_dir(proxy.directory().path()).output().expect("Ferrovia runs");
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
    }
}

fn is_trusted(address: SocketAddr, host: &str, root_file: &str) -> bool {
    let mut command = Command::new("curl");
    command.args(["--noproxy", "*", "--cacert", root_file, "--connect-to"]);
    command.arg(format!("::{address}")).arg(format!("https://{host}/"));
    command.output().expect("curl runs").status.success()
}
