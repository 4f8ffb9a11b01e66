//! `ferrovia status`, `--json`, and suggestions.

use std::path::Path;

use serde_json::{Value, json};
use testkit::temp_dir::TempDir;
use testkit::wait::eventually;

use super::{check, command};
use crate::binary::ferrovia;
use crate::external_programs::reserve_port;

/// Returns the exit code and the parsed output.
fn run_json(directory: &Path, line: &str) -> (i32, Value) {
    let args: Vec<_> = line.split(' ').collect();
    let output = command(directory, &args).output().expect("it runs");
    (output.status.code().unwrap_or(-1), serde_json::from_slice(&output.stdout).unwrap_or_default())
}

fn write_config(directory: &TempDir, web: &str, more: Value) {
    let mut settings = more;
    settings["entryPoints"] = json!({"web": {"address": web}});
    settings["providers"] =
        json!({"providersThrottleDuration": "1ms", "file": {"filename": "r.yml"}});
    settings["dataDir"] = "data".into();
    directory.write("s.yml", settings.to_string());
    directory.write("r.yml", ROUTES);
}

fn start(directory: &TempDir) -> testkit::proxy_process::ProxyProcess {
    ferrovia().config_file(directory.join("s.yml")).spawn_in(&directory.0)
}

#[track_caller]
fn wait_for_status(directory: &TempDir, code: i32, pointer: &str, expected: &str) {
    eventually(pointer, || {
        let (found, report) = run_json(&directory.0, "status --json -c s.yml");
        found == code && report.pointer(pointer).is_some_and(|it| it == expected)
    });
}

#[test]
fn status_command_reports_site_and_config_errors_with_the_api_disabled() {
    let (directory, (_port, closed)) = (TempDir::new("status"), reserve_port());
    write_config(&directory, "127.0.0.1:0", json!({}));
    check(&directory.0, &["status", "-c", "s.yml"], 2, "", "Check that Ferrovia is running");
    let _proxy = start(&directory);
    wait_for_status(&directory, 0, "/sites/0/hostname", "shop.localhost");
    let service = format!("{{servers: [{{url: 'http://{closed}'}}], healthCheck: {{path: /}}}}");
    let routes = ROUTES.replace("noop@internal", "s");
    directory.write("r.yml", format!("{routes}  services: {{s: {{loadBalancer: {service}}}}}"));
    wait_for_status(&directory, 1, "/alerts/0/sites/0", "shop.localhost");
    check(&directory.0, &["status", "-c", "s.yml"], 1, "shop.localhost  error", "");
    directory.write("r.yml", ROUTES);
    wait_for_status(&directory, 0, "/state", "ok");
    directory.write("r.yml", "http: [");
    wait_for_status(&directory, 1, "/errors/0/code", "syntax");
}

#[test]
fn status_command_exits_with_1_if_a_cluster_node_is_unresponsive() {
    let ports = [reserve_port(), reserve_port()];
    let [one, two] = [0, 1].map(|at: usize| {
        let directory = TempDir::new("status");
        directory.write("secret", "0123456789abcdef0123456789abcdef");
        let cluster = json!({
            "nodeName": format!("edge{at}"), "address": ports[at].1, "secretFile": "secret",
            "peers": [ports[0].1, ports[1].1],
        });
        write_config(
            &directory,
            "127.0.0.1:0",
            json!({"cluster": cluster, "api": {"basePath": "/x"}}),
        );
        (start(&directory), directory)
    });
    wait_for_status(&one.1, 0, "/nodes/1/status", "ready");
    two.0.signal("STOP").expect("a signal");
    wait_for_status(&one.1, 1, "/nodes/1/status", "down");
    two.0.signal("KILL").expect("a signal");
}

#[test]
fn json_flag_makes_subcommands_print_json_with_their_result_fields() {
    let (directory, (_port, web)) = (TempDir::new("json"), reserve_port());
    write_config(&directory, &web.to_string(), json!({"ping": {"entryPoint": "web"}}));
    directory.write(
        "a.log",
        "junk\n::1 - - [21/Nov/2026:11:16:56 +0000] \"GET / HTTP/1.1\" 404 1 \"-\" \"-\"\n",
    );
    let proxy = start(&directory);
    wait_for_status(&directory, 0, "/state", "ok");
    let check = |line: &str, code: i32, pointer: &str| {
        let (found, json) = run_json(&directory.0, line);
        assert!(found == code && json.pointer(pointer).is_some(), "{line}: {found} {json}");
    };
    check("version --json", 0, "/version");
    check("logs --json a.log", 0, "/status");
    check("diff s.yml s.yml --json", 0, "/changes");
    check("healthcheck --json -c s.yml", 0, "/healthy");
    check("reload --json -c s.yml", 0, "/reloaded");
    check("cluster drain --json -c s.yml", 0, "/drained");
    check("healthcheck --json -c s.yml", 1, "/healthy");
    check("cluster nodes -o json -c s.yml", 0, "/0/name");
    check("backup --json b.tgz -c s.yml", 0, "/fileCount");
    proxy.stop().expect("an end");
    check("restore --json b.tgz -c s.yml", 0, "/previous");
    let [new, old] =
        ["check --json s.yml", "check s.yml --format=json"].map(|it| run_json(&directory.0, it));
    assert!(new == old && !new.1.is_null(), "{new:?}");
}

#[test]
fn misspellings_get_a_suggestion() {
    let directory = TempDir::new("suggestions");
    write_config(&directory, "127.0.0.1:0", json!({}));
    for (line, code, suggestion) in [
        ("chek", 1, "\"check\""),
        ("help unused-servcie", 1, "\"unused-service\""),
        ("cluster drian", 1, "\"drain\""),
        ("schema dynamc", 1, "\"dynamic\""),
        ("explain http://a --form=192.0.2.7 -c s.yml", 1, "--from"),
        ("explain http://a --ulr http://b -c s.yml", 1, "--url"),
        ("check -c s.yml --stirct", 1, "--strict"),
        ("status -c s.yml --jsno", 2, "--json"),
        ("diff s.yml s.yml --jsn", 2, "--json"),
        ("import a.conf --prvoe", 2, "--prove"),
        ("upgrade -c s.yml --froce", 1, "--force"),
        ("restore a.tgz -c s.yml --onwer=1:1", 1, "--owner"),
        ("cluster drain -c s.yml --confgFile=b.yml", 1, "--configFile"),
        ("healthcheck -c s.yml --conditon=ready", 1, "--condition"),
        ("version --jsno", 0, "--json"),
    ] {
        let args: Vec<_> = line.split(' ').collect();
        check(&directory.0, &args, code, "", &format!("(did you mean {suggestion}?)"));
    }
}

#[test]
fn unknown_flag_fails_restore_but_only_warns_for_read_only_commands() {
    let directory = TempDir::new("extra-flags");
    write_config(&directory, "127.0.0.1:0", json!({}));
    for (line, is_rejected) in [
        ("explain --verbose=1 http://shop.localhost -c s.yml", false),
        ("diff --verbose=1 s.yml s.yml", false),
        ("backup a.tgz -c s.yml --verbose", false),
        ("cluster nodes -c s.yml --verbose", false),
        ("restore a.tgz -c s.yml --verbose", true),
    ] {
        let args: Vec<_> = line.split(' ').collect();
        let output = command(&directory.0, &args).output().expect("it runs");
        let errors = String::from_utf8_lossy(&output.stderr);
        assert_eq!(errors.contains("warning: unknown flag --verbose"), !is_rejected, "{errors}");
        assert_eq!(errors.contains("for usage"), is_rejected, "{errors}");
    }
}

#[test]
fn help_topic_followed_by_help_flag_exits_with_0() {
    let directory = TempDir::new("topics");
    for topic in ["flags", "unused-service"] {
        assert_eq!(run_json(&directory.0, &format!("{topic} --help")).0, 0, "{topic}");
    }
}

const ROUTES: &str =
    "http:\n  routers: {r: {rule: Host(`shop.localhost`), service: noop@internal}}\n";
