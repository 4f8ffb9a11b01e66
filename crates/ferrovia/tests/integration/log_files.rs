//! Rotation of the log files, and a log file that cannot be opened.

use std::fs;

use serde_json::{Value, json};
use testkit::running_proxy::RunningProxy;
use testkit::temp_dir::TempDir;
use testkit::wait::eventually;

use crate::binary::{ferrovia, ferrovia_command};

const ROUTER: &str = "http: {routers: {r: {rule: 'PathPrefix(`/`)', service: noop@internal}}}";

fn start(directory: TempDir, settings: Value) -> RunningProxy {
    ferrovia().directory(directory).settings(settings).routes(ROUTER).start()
}

#[test]
fn logs_rotate_with_gzip_and_the_logs_command_reads_across_rotation() {
    let directory = TempDir::new("test");
    let logs = directory.join("logs");
    fs::create_dir(&logs).expect("a directory");
    let full = format!("earlier{}\n", " ".repeat((1 << 20) - 10));
    let mut settings = json!({});
    for section in ["log", "accessLog"] {
        let file = logs.join(format!("{section}.log"));
        fs::write(&file, &full).expect("a written file");
        settings[section] = json!({"filePath": file, "maxSize": 1, "compress": true});
    }
    settings["accessLog"]["addInternals"] = true.into();
    let site = start(directory, settings);
    site.get("a.org", "/later");
    eventually("both are compressed", || {
        let names = fs::read_dir(&logs).expect("a listing").flatten().map(|it| it.file_name());
        names.filter(|name| name.to_string_lossy().ends_with(".log.gz")).count() == 2
    });
    let flag = format!("--configFile={}", site.static_file().display());
    eventually("the command shows both files", || {
        let output = ferrovia_command().args(["logs", &flag]).output();
        let shown = String::from_utf8_lossy(&output.expect("it runs").stdout).into_owned();
        shown.starts_with("earlier\n") && shown.contains("/later")
    });
}

#[test]
fn standard_error_stands_in_until_the_log_file_can_be_opened() {
    let directory = TempDir::new("test");
    let volume = directory.join("volume");
    fs::write(&volume, "").expect("a written file");
    let file = volume.join("proxy.log");
    let site = start(directory, json!({"log": {"filePath": file}}));
    assert!(site.log().contains("logging to standard error"), "{}", site.log());
    fs::remove_file(&volume).expect("a removed file");
    site.signal("HUP");
    eventually("the file is written", || {
        fs::read_to_string(&file).is_ok_and(|text| text.contains("configuration reloaded"))
    });
}
