//! `check` and `explain` run by root on the configuration of a systemd service with another user.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::process::{Command, Output};

use testkit::certificates::TestPki;
use testkit::temp_dir::TempDir;

use crate::binary::{BINARY, ferrovia_command};

/// Says what `systemctl show` would say of a service with this configuration.
fn systemd(folder: &Path, file: &Path) {
    let script = format!(
        "#!/bin/sh\ncase \"$2\" in\nferrovia.service) cat <<END\nLoadState=loaded\nUser=nobody\n\
         ExecStart={{ path=/usr/bin/ferrovia ; argv[]=/usr/bin/ferrovia --configFile={} ; ignore_errors=no ; }}\n\
         ProtectSystem=strict\nLogsDirectory=ferrovia\nEnvironmentFiles={} (ignore_errors=yes)\nEND\n;;\nferrovia.socket) cat <<END\n\
         ActiveState=active\nListen=[::]:80 (Stream)\nEND\n;;\nesac\n",
        file.display(),
        folder.join("environment").display()
    );
    fs::write(folder.join("systemctl"), script).expect("a written file");
    let is_program = Permissions::from_mode(0o755);
    fs::set_permissions(folder.join("systemctl"), is_program).expect("changed rights");
}

/// Whether nobody may start the program, as the service's user may.
fn can_run() -> bool {
    let is_root = fs::metadata("/proc/self").is_ok_and(|own| own.uid() == 0);
    let mut command = Command::new("setpriv");
    command.args(["--reuid=nobody", "--regid=65534", "--clear-groups", "--"]);
    let output = command.args([BINARY, "version"]).output();
    let can_run = is_root && output.is_ok_and(|output| output.status.success());
    testkit::require_condition("root, and a binary that other users can execute", can_run)
}

#[test]
fn check_uses_the_permissions_of_the_systemd_service() {
    if !can_run() {
        return;
    }
    let directory = TempDir::new("service");
    let folder = &directory.0;
    fs::set_permissions(folder, Permissions::from_mode(0o755)).expect("changed rights");
    let mut certificates = TestPki::new(folder);
    let issued = certificates.issue_with_validity("a.test", -1, 90).expect("a certificate");
    let (certificate, key) = (issued.certificate_path.display(), issued.key_path.display());
    fs::set_permissions(&issued.key_path, Permissions::from_mode(0o600)).expect("changed rights");
    let dynamic =
        format!("tls: {{certificates: [{{certFile: '{certificate}', keyFile: '{key}'}}]}}\n");
    fs::write(folder.join("dynamic.yml"), dynamic).expect("a written file");
    let file = folder.join("ferrovia.yml");
    let text = format!(
        "entryPoints: {{web: {{address: ':8001'}}}}\nlog: {{filePath: /var/log/other/a.log}}\n\
         providers: {{file: {{filename: '{}/dynamic.yml'}}}}\n",
        folder.display()
    );
    fs::write(&file, text).expect("a written file");
    systemd(folder, &file);
    let path = format!("{}:{}", folder.display(), std::env::var("PATH").unwrap_or_default());
    let check = |arguments: &[&str]| -> Output {
        let mut command = ferrovia_command();
        command.arg("check").args(arguments).env("PATH", &path).output().expect("it runs")
    };
    let output = check(&["--format", "text", &format!("--configFile={}", file.display())]);
    let told = String::from_utf8_lossy(&output.stdout).into_owned();
    for expected in [
        &*format!("as root: chgrp nogroup {key} && chmod g+r {key}"),
        "log.filePath: the service cannot write \"/var/log/other/a.log\" (use /var/log/ferrovia/a.log)",
        "systemd listens on port 80, but no entry point uses it",
        "as the systemd service's user nobody",
    ] {
        assert!(told.contains(expected), "{expected}:\n{told}");
    }
    assert!(!output.status.success());
}

#[test]
fn check_expands_the_variables_of_the_service() {
    if !can_run() {
        return;
    }
    let directory = TempDir::new("service-variables");
    let folder = &directory.0;
    fs::set_permissions(folder, Permissions::from_mode(0o755)).expect("changed rights");
    let file = folder.join("ferrovia.yml");
    let text = "global: {expandEnv: true}\napi: {token: '${TOKEN}', dashboardName: '${OF_ROOT}'}\n\
                log: {filePath: '${LOGS_DIRECTORY}/a.log'}\n";
    fs::write(&file, text).expect("a written file");
    fs::write(folder.join("environment"), "TOKEN='secret'\n").expect("a written file");
    fs::set_permissions(folder.join("environment"), Permissions::from_mode(0o600))
        .expect("changed rights");
    systemd(folder, &file);
    let path = format!("{}:{}", folder.display(), std::env::var("PATH").unwrap_or_default());
    let mut command = ferrovia_command();
    command.arg("check").arg(format!("--configFile={}", file.display()));
    let output = command.env("PATH", path).env("OF_ROOT", "x").output().expect("it runs");
    let told = String::from_utf8_lossy(&output.stdout);
    assert!(told.contains("OF_ROOT is not set") && told.contains("1 error,"), "{told}");
}

#[test]
fn check_suggests_a_chmod_command_for_each_unreadable_file() {
    if !can_run() {
        return;
    }
    let directory = TempDir::new("unreadable");
    let folder = directory.0.canonicalize().expect("a path");
    fs::set_permissions(&folder, Permissions::from_mode(0o755)).expect("changed rights");
    let write = |name: &str, text: &str, mode: u32| {
        fs::write(folder.join(name), text).expect("a written file");
        fs::set_permissions(folder.join(name), Permissions::from_mode(mode))
            .expect("changed rights");
    };
    let unreadable =
        ["acme.json", "private.yml", "all users", "auth.pem", "upstream.pem", "clients.pem"];
    unreadable.iter().for_each(|name| write(name, "{}", 0o600));
    let routes = "
http:
  routers:
    a: {rule: Path(`/a`), service: noop@internal, middlewares: [users]}
    b: {rule: Path(`/b`), service: noop@internal, middlewares: [auth]}
    c: {rule: Path(`/c`), service: c}
  middlewares:
    users: {basicAuth: {usersFile: all users}}
    auth: {forwardAuth: {address: 'https://127.0.0.1:0', tls: {ca: auth.pem}}}
  services: {c: {loadBalancer: {serversTransport: c, servers: [{url: 'https://127.0.0.1:0'}]}}}
  serversTransports: {c: {rootCAs: [upstream.pem]}}
tls: {options: {mtls: {clientAuth: {caFiles: [clients.pem]}}}}
";
    write("routes.yml", routes, 0o644);
    let output = Command::new("setpriv")
        .args(["--reuid=nobody", "--regid=65534", "--clear-groups", "--"])
        .args([BINARY, "check", "--format", "text"])
        .args(["--providers.file.directory=.", "--certificatesResolvers.ca.acme.tlsChallenge"])
        .arg("--certificatesResolvers.ca.acme.caServer=https://127.0.0.1:0/")
        .env("HOME", &folder)
        .env_remove("XDG_CONFIG_HOME")
        .current_dir(&folder)
        .output();
    let report = String::from_utf8(output.expect("it runs").stdout).expect("UTF-8");
    for name in unreadable {
        let quote = if name.contains(' ') { "'" } else { "" };
        let command = format!("chmod g+r {quote}{}{quote}", folder.join(name).display());
        assert!(report.contains(&command), "{command}:\n{report}");
    }
}
