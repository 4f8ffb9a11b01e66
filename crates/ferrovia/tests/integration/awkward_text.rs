//! Awkward names, rules and paths in the output of every command that prints them.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use testkit::certificates::TestPki;
use testkit::temp_dir::TempDir;
use testkit::wait::eventually;

use crate::binary::{ferrovia, ferrovia_command};

#[test]
fn special_characters_are_escaped_in_command_output() {
    for seed in 0..3 {
        let mut fragments = PUNCTUATION.to_vec();
        // A control character changes how the whole argument is quoted.
        if seed > 0 {
            fragments.extend(CONTROLS);
        }
        fastrand::Rng::with_seed(seed).shuffle(&mut fragments);
        let text = format!("{MARKER}{}z", fragments.concat());
        println!("seed {seed}: {text:?}");
        check_findings(&text);
        check_diff(&text);
        check_import(&text);
        check_running_proxy(&text);
    }
}

fn check_findings(text: &str) {
    let directory = TempDir::new("awkward-check");
    let here = directory.path();
    let storage = directory.write(format!("{text}.json"), "{}");
    fs::set_permissions(&storage, fs::Permissions::from_mode(0o644)).expect("a mode");
    // Messages hide a `keyFile` with a line break, because it may be the key itself.
    let key = directory.write(format!("{text}.key").replace(['\n', '\r'], ""), ENCRYPTED_KEY);
    let mut pki = TestPki::new(here);
    let certificate = &pki.issue("a.test").expect("a certificate").certificate_path;
    let mut dynamic = routes(text);
    dynamic["tls"] = json!({"certificates": [{"certFile": certificate, "keyFile": key}]});
    let acme = json!({"storage": storage, "caServer": "https://127.0.0.1:9/", "tlsChallenge": {}});
    let file = directory.write(format!("{text}.yml"), to_yaml(&dynamic));
    let settings = json!({
        "entryPoints": {"web": {"address": "127.0.0.1:80"}},
        "providers": {"file": {"filename": file}},
        "certificatesResolvers": {"ca": {"acme": acme}},
    });
    let config = directory.write(format!("static-{text}.yml"), to_yaml(&settings));
    let flag = format!("--configFile={config}");
    let report = run_both_formats(here, &["check", &flag]);
    check_command(here, &report, ")", &["chmod", "600", &storage]);
    check_command(here, &report, " -out", &["openssl", "pkey", "-in", &key]);
    run(here, &["check", "--format=sarif", &flag]);
    run_both_formats(here, &["explain", &flag, "http://a.test/"]);
    run_both_formats(here, &["explain", &flag, "http://a.test/other"]);
    let advice = run(here, &["nodes", "drain", text]);
    check_command(here, &advice, "", &["ferrovia", "cluster", "drain", text]);
    let advice = run(here, &[&config]);
    check_command(here, &advice, "", &["ferrovia", &flag]);
    let missing = format!("--configFile={text}/missing.yml");
    for args in [
        &[&*missing][..],
        &[text],
        &["logs", text],
        &["import", text],
        &["restore", text],
        &["diff", text, text],
        &["healthcheck", &missing],
        &["upgrade", &missing],
    ] {
        run(here, args);
    }
}

fn check_diff(text: &str) {
    let directory = TempDir::new("awkward-diff");
    let value =
        text.replace(|character: char| !character.is_ascii_graphic() || character == '`', " ");
    let mut new = routes(text);
    let rule = format!("Host(`b.test`) && Path(`/a;b`) && Header(`x-a`, `{value}`)");
    new["http"]["routers"]["header"] = json!({"rule": rule, "service": text});
    let old = directory.write("old.yml", "{}");
    let new = directory.write(format!("{text}.yml"), to_yaml(&new));
    let report =
        run_both_formats(directory.path(), &["diff", "--entryPoints.web.address=:80", &old, &new]);
    let example = report.lines().find(|line| line.contains(" -H ")).expect(&report);
    let expected = ["GET", "http://b.test/a;b", "-H", &format!("x-a: {value}")];
    check_command(directory.path(), example, "", &expected);
}

fn check_import(text: &str) {
    for (format, source) in [
        ("nginx", "events {}\nhttp { server { listen 81; odd\x1b on; return 204; } }\n"),
        ("haproxy", "listen web\n mode http\n bind :81\n odd\x1b\n server a 127.0.0.1:9\n"),
        ("caddy", "http://a.test:81 {\n odd\x1b\n reverse_proxy 127.0.0.1:9\n}\n"),
    ] {
        let directory = TempDir::new("awkward-import");
        let here = directory.path();
        let file = directory.write(format!("{text}.conf"), source);
        let target = directory.path_string(text);
        run_both_formats(here, &["import", &file, "--from", format]);
        let report = run(here, &["import", &file, "--from", format, "--to", &target]);
        let flag = format!("--configFile={target}/ferrovia.yml");
        check_command(here, &report, "", &["ferrovia", &flag]);
        let summary = run(here, &["check", &flag]);
        assert!(summary.contains("no errors") && !summary.contains("no routers"), "{summary}");
    }
}

fn check_running_proxy(text: &str) {
    let mut proxy = ferrovia()
        .with_data_dir()
        .settings(json!({"accessLog": {"filePath": "access.log"}}))
        .routes(&to_yaml(&routes(text)))
        .start();
    let here = &proxy.directory().path().to_owned();
    let flag = "--configFile=static.yml";
    assert_eq!(proxy.get("a.test", "/").0, "503");
    let access_log = || fs::read_to_string(here.join("access.log")).unwrap_or_default();
    eventually("the request is logged", || access_log().contains(MARKER));
    check_output(&access_log());
    run_both_formats(here, &["logs", "access.log"]);
    run_both_formats(here, &["status", flag]);
    run_both_formats(here, &["explain", "--running", flag, "http://a.test/"]);
    run_both_formats(here, &["backup", flag, text]);
    run(here, &["cluster", "drain", text, flag]);
    run(here, &["cluster", "remove", text, flag]);
    let invalid = json!({"entryPoints": {text: {"address": "127.0.0.1:0", "asDefault": text}}});
    fs::write(proxy.static_file(), to_yaml(&invalid)).expect("a file");
    run_both_formats(here, &["reload", &format!("--dataDir={}/data", here.display())]);
    proxy.signal("TERM");
    proxy.wait_for_exit();
    check_output(&proxy.log());
}

/// Returns valid and invalid objects that have the text in their names and rules.
fn routes(text: &str) -> Value {
    let path = text.replace('`', "");
    let rule = format!("Host(`a.test`) && (Path(`/`) || Path(`/{path}`))");
    json!({"http": {
        "routers": {
            "r": {"rule": "Host(`ready.test`)", "service": "noop@internal"},
            text: {"rule": rule, "service": text, "middlewares": [text]},
            format!("{text}-rule"): {"rule": format!("Nope(`{path}`)"), "service": text},
            format!("{text}-key"): {"rule": "Host(`c.test`)", "service": text, text: text},
        },
        "middlewares": {text: {"addPrefix": {"prefix": "/a"}}},
        "services": {text: {"loadBalancer": {"servers": []}}},
    }})
}

fn to_yaml(value: &Value) -> String {
    util::terminal::escape_json(&format!("{value:#}")).into_owned()
}

/// Runs a command that must print the text. Returns standard error, and then standard output.
fn run(directory: &Path, args: &[&str]) -> String {
    println!("ferrovia {args:?}");
    let output = ferrovia_command().args(args).current_dir(directory).output().expect("a process");
    if args.contains(&"--json") || args.contains(&"--format=sarif") {
        for value in serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>() {
            value.expect("valid JSON");
        }
    }
    let text = String::from_utf8([output.stderr, output.stdout].concat()).expect("UTF-8");
    check_output(&text);
    text
}

fn run_both_formats(directory: &Path, args: &[&str]) -> String {
    run(directory, &[args, &["--json"]].concat());
    run(directory, args)
}

fn check_output(output: &str) {
    assert!(output.contains(MARKER), "the text is missing from {output:?}");
    let is_raw = |character: char| character.is_control() && character != '\n';
    assert!(!output.contains(is_raw), "{output:?}");
    assert!(CONTROLS.iter().all(|control| !output.contains(control)), "{output:?}");
}

/// Lets a shell split the last suggested command that starts with the expected program. It ends
/// before the last `end` of its line.
fn check_command(directory: &Path, output: &str, end: &str, expected: &[&str]) {
    let start = output.rfind(&format!("{} ", expected[0])).expect(output);
    let line = output[start..].lines().next().expect(output);
    let command = &line[..line.rfind(end).expect(output)];
    let script = format!("printf '%s\\0' {command}");
    let shell = Command::new("sh").args(["-c", &script]).current_dir(directory).output();
    let words = String::from_utf8(shell.expect("a shell").stdout).expect("UTF-8");
    assert_eq!(words.split_terminator('\0').collect::<Vec<_>>(), expected, "{command}");
}

const MARKER: &str = "oddity";
const PUNCTUATION: [&str; 13] =
    [" ", "'", "\"", "\\", "$(true)", "`", ";", "&", " #", ": ", "%s", "!", "é"];
const CONTROLS: [&str; 9] =
    ["\nforged", "\r", "\t", "\x1b[2K", "\x7f", "\u{85}", "\u{9b}", "\u{2028}", "\u{202e}"];
const ENCRYPTED_KEY: &str =
    "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n";
