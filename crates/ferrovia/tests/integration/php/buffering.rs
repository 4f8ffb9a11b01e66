//! Slow clients occupy no PHP process, and no script runs on a truncated body.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};

use testkit::wait::eventually;

use super::{Application, begin_upload};
use crate::binary::ferrovia;

const ONE_PROCESS: &str = "pm.max_children = 1";
const SAVE: &str = "<?php touch(__DIR__ . '/ran');";

fn has_run(app: &Application) -> bool {
    app.folder.0.join("www/ran").exists()
}

/// Sends `more` bytes, ends the upload early, and waits until Ferrovia closes the connection.
fn truncate(mut upload: TcpStream, more: usize) {
    upload.write_all(&vec![b'x'; more]).expect("sent bytes");
    upload.shutdown(Shutdown::Write).expect("a half-close");
    // A reset is as good as a close.
    let _ = upload.read_to_end(&mut Vec::new());
}

#[test]
fn unfinished_upload_blocks_no_php_worker_and_runs_no_script() {
    let Some(app) = Application::start(ONE_PROCESS, "", "") else { return };
    app.write("save.php", SAVE);
    for length in [10, 3_000_000] {
        let upload = begin_upload(&app.site, "/save.php", length);
        app.check("/", 200, "/index.php - GET 0");
        truncate(upload, length - 2);
        app.check("/", 200, "/index.php - GET 0");
        assert!(!has_run(&app));
    }
}

#[test]
fn request_buffering_can_be_disabled() {
    let options = ", fastcgi: {disableRequestBuffering: true}";
    let Some(app) =
        Application::start("php_admin_flag[enable_post_data_reading] = off", "", options)
    else {
        return;
    };
    app.write("save.php", SAVE);
    let _upload = begin_upload(&app.site, "/save.php", 10);
    eventually("the script runs", || has_run(&app));
}

#[test]
fn without_a_temporary_directory_uploads_stay_in_memory_or_fail() {
    let Some(mut app) = Application::start(ONE_PROCESS, "", "") else { return };
    let missing = app.folder.0.join("missing");
    app.restart(
        ferrovia().env("TMPDIR", &missing),
        "http:
  routers: {r: {rule: PathPrefix(`/`), service: php}}
  services: {php: {loadBalancer: {servers: PHP, fastcgi: {root: 'ROOT'}}}}",
    );
    app.write("save.php", SAVE);
    let head = |path: &str, length: usize| {
        format!("PUT {path} HTTP/1.1\r\nHost: a.org\r\nContent-Length: {length}\r\n\r\n")
    };
    let upload = format!("{}{}", head("/", 3_000_000), "x".repeat(3_000_000));
    assert_eq!(app.send(&upload).body, "/index.php - PUT 3000000");
    truncate(begin_upload(&app.site, "/save.php", 3_000_000), 2_000_000);
    assert_eq!(app.send(&head("/save.php", 100_000_000)).status, 500);
    eventually("the log names the cause", || app.site.log().contains("set TMPDIR"));
    assert_eq!(app.get("/?bytes=5000000").body.len(), 5_000_000);
    assert!(!has_run(&app));
}

#[test]
fn stalled_download_does_not_block_a_php_worker() {
    let Some(app) = Application::start(ONE_PROCESS, "", "") else { return };
    let mut download = testkit::client::connect(app.site.web()).expect("a connection");
    download.write_all(b"GET /?bytes=20000000 HTTP/1.0\r\nHost: a.org\r\n\r\n").expect("a request");
    download.read_exact(&mut [0]).expect("the start of the response");
    app.check("/", 200, "/index.php - GET 0");
    let mut rest = String::new();
    download.read_to_string(&mut rest).expect("the rest of the response");
    assert_eq!(rest.split_once("\r\n\r\n").map(|(_, body)| body.len()), Some(20_000_000));
}
