//! The Debian package: build, install into a directory, start as its user, and remove. Repeated
//! under systemd where that is available.

mod first_run;

use std::path::{Path, PathBuf};
use std::process::Command;

use testkit::temp_dir::TempDir;

use crate::binary::BINARY;

/// Runs in a network and with mounts of its own. `$1` is the package, and `$root` a folder for its files.
const BEGIN: &str = r#"
ip link set lo up
echo 0 > /proc/sys/net/ipv4/ip_unprivileged_port_start
root=$PWD/root
mkdir -p "$root"/var/lib/dpkg/{info,updates} "$root"/{etc,tmp,proc,var/lib/ferrovia}
touch "$root"/var/lib/dpkg/{status,available} "$root"/etc/{passwd,group,shadow,gshadow}
package() { dpkg --root="$root" --force-script-chrootless --force-depends "$@" >> dpkg.log 2>&1; }
# Starts the program as its service would.
start() {
    for library in $(ldd "$root/usr/bin/ferrovia" | grep -o '/[^ ]*'); do
        install -D "$library" "$root$library"
    done
    mount --bind /proc "$root/proc"
    user=$(sed -n 's/^ferrovia:[^:]*:\([0-9]*:[0-9]*\):.*/\1/p' "$root/etc/passwd")
    chown -R "$user" "$root/var/lib/ferrovia"
    run=$(sed -n 's/^ExecStart=//p' "$root/lib/systemd/system/ferrovia.service")
    STATE_DIRECTORY=/var/lib/ferrovia chroot --userspec="$user" "$root" $run > ferrovia.log 2>&1 &
    for _ in $(seq 300); do
        # Ping responds before the other entry points listen.
        grep -qs ' listens on ' ferrovia.log && curl -s http://127.0.0.1:8080/ping && break
        sleep 0.1
    done
}
"#;

const INSTALL: &str = r#"
package --install "$1"
start
curl -s http://127.0.0.1:80/
chroot --userspec="$user" "$root" /usr/bin/ferrovia check > /dev/null && echo "no mistakes"
grep -q '^License: MIT or Apache-2.0' "$root/usr/share/doc/ferrovia/copyright" && echo "licensed"
kill -TERM $!
wait $! && echo "ended"
umount "$root/proc"
package --purge ferrovia
find "$root" -path "$root/var/lib/dpkg" -prune -o -name '*ferrovia*' -print
"#;

/// The same with what a release has left; `scripts/last-release` keeps that in `$2`.
const UPDATE: &str = r#"
hostname edge
cp -r "$2/package" last
# Git keeps neither empty folders nor who may read a file.
mkdir -p last/etc/ferrovia/dynamic
dpkg-deb --build last last.deb > /dev/null
package --install last.deb
cp -r "$2"/etc/* "$root/etc/ferrovia"
cp -r "$2"/data/. "$root/var/lib/ferrovia"
chmod -R go= "$root/var/lib/ferrovia"
mkdir -p "$root/var/log/ferrovia"
owner=$(stat -c %u "$root/etc/ferrovia/dynamic")
package --install "$1" < /dev/null && echo "updated"
# Nobody is there to answer, and not every machine has a setting that does.
grep -q 'Modified (by you' dpkg.log || echo "asked nothing"
dpkg-query --admindir="$root/var/lib/dpkg" --show --showformat '${db:Status-Abbrev}\n' ferrovia
cmp "$2/etc/ferrovia.yml" "$root/etc/ferrovia/ferrovia.yml" && echo "as edited"
[ "$(stat -c %u "$root/etc/ferrovia/dynamic")" = "$owner" ] && echo "same owner"
chmod 777 "$root/var/log/ferrovia"
start
echo
ask() { curl -sk -o answer -w '%{http_code}\n' --connect-to ::127.0.0.1 https://shop.example/ "$@"; }
ask
ask -u ann:ferrovia
curl -skv --connect-to ::127.0.0.1 https://shop.example/ 2>&1 | grep -o 'issuer: CN=Pebble'
chroot --userspec="$user" "$root" /usr/bin/ferrovia cluster undrain | grep -o 'is back in service'
! grep -e ' ERR ' -e ordering ferrovia.log
kill -TERM $!
wait $! && echo "ended"
"#;

const OPTIONS: [&str; 3] = ["-nmpuf", "--mount-proc", "--kill-child"];

/// Builds the package of the program under test in a folder.
fn package(directory: &TempDir) -> PathBuf {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../scripts/package");
    let mut command = Command::new(script);
    command.arg("deb").env("BINARY", BINARY).env("CORE_RULE_SET", core_rule_set());
    // Compressing a debug binary takes half a minute. The release test covers the default.
    command.env("DEB_COMPRESSION", "none");
    let built = command.env("CARGO_TARGET_DIR", &directory.0).output().expect("the script runs");
    let log = String::from_utf8_lossy(&built.stderr);
    assert!(built.status.success(), "{log}");
    PathBuf::from(String::from_utf8_lossy(&built.stdout).trim())
}

/// Returns the WAF rules to pack. Without this setting, the scripts would download them.
fn core_rule_set() -> String {
    std::env::var("CORE_RULE_SET").unwrap_or_else(|_| "none".to_owned())
}

fn read(directory: &TempDir, name: &str) -> String {
    std::fs::read_to_string(directory.join(name)).unwrap_or_default()
}

/// Builds the package, and expects what a script says with it. `arguments` start at `$2`.
fn check(script: &str, arguments: &[PathBuf], expected: &str) {
    if testkit::require_program("dpkg-deb").is_none()
        || !testkit::require_namespaces(&OPTIONS, "true")
    {
        return;
    }
    let directory = TempDir::new("package");
    let package = package(&directory);
    let mut command = Command::new("unshare");
    command.args(OPTIONS).args(["bash", "-ec", &format!("{BEGIN}{script}"), "bash"]);
    let output = command.arg(package).args(arguments).current_dir(&directory.0).output();
    let output = output.expect("a shell");
    assert_eq!(
        String::from_utf8_lossy(&output.stdout),
        expected,
        "{arguments:?}: {}{}{}",
        String::from_utf8_lossy(&output.stderr),
        read(&directory, "dpkg.log"),
        read(&directory, "ferrovia.log")
    );
}

#[test]
fn debian_package_installs_starts_and_uninstalls() {
    check(INSTALL, &[], "OK404 page not found\nno mistakes\nlicensed\nended\n");
}

#[test]
fn package_upgrade_from_each_release_keeps_state_and_edited_config() {
    let releases = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/last_release");
    let releases: Vec<_> = std::fs::read_dir(releases).expect("a directory").collect();
    assert!(releases.len() >= 2, "{releases:?}");
    for release in releases {
        // It was drained before, and has a certificate from an authority that cannot be asked now.
        check(
            UPDATE,
            &[release.expect("a release").path()],
            "updated\nasked nothing\nii \nas edited\nsame owner\nService Unavailable\n401\n502\n\
             issuer: CN=Pebble\nis back in service\nended\n",
        );
    }
}

/// Makes a release in a repository of its own, with commits before and after it. Prints the versions.
const COMMITS: &str = r#"
git init --quiet
export GIT_CONFIG_GLOBAL=/dev/null GIT_AUTHOR_NAME=a GIT_AUTHOR_EMAIL=a GIT_COMMITTER_NAME=a GIT_COMMITTER_EMAIL=a
build() {
    GIT_COMMITTER_DATE="@$1 +0100" git commit --quiet --allow-empty --message "$1"
    [ -z "$2" ] || git tag "$2"
    scripts/version
}
build 1000000000 ""
build 1000000060 ""
build 1000000120 v1.2.3
build 1000000180 ""
sed -i s/1.2.3/1.3.0/ Cargo.toml
build 1000000240 ""
"#;

#[test]
fn package_versions_increase_in_dpkg_order() {
    if ["git", "dpkg"].into_iter().any(|name| testkit::require_program(name).is_none()) {
        return;
    }
    let directory = TempDir::new("version");
    std::fs::create_dir(directory.join("scripts")).expect("a folder");
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../scripts/version");
    std::fs::copy(script, directory.join("scripts/version")).expect("a copy");
    directory.write("Cargo.toml", "version = \"1.2.3\"\n");
    let mut command = Command::new("bash");
    let output = command.args(["-ec", COMMITS]).current_dir(&directory.0).output();
    let output = output.expect("a shell");
    let versions = String::from_utf8_lossy(&output.stdout);
    let versions: Vec<&str> = versions.lines().collect();
    assert_eq!(versions.len(), 5, "{}", String::from_utf8_lossy(&output.stderr));
    assert!(versions[0].starts_with("1.2.3~git20010909014640."), "{versions:?}");
    assert_eq!(versions[2], "1.2.3");
    for pair in versions.windows(2) {
        let mut compare = Command::new("dpkg");
        compare.args(["--compare-versions", pair[0], "lt", pair[1]]);
        assert!(compare.status().expect("dpkg runs").success(), "{pair:?}");
    }
}

#[test]
fn release_contains_every_documented_artifact() {
    let image_inputs = [
        ("busybox-static", "/usr/share/doc/busybox-static/copyright"),
        ("ca-certificates", "/etc/ssl/certs/ca-certificates.crt"),
        ("tzdata", "/usr/share/zoneinfo/UTC"),
    ];
    let is_installed = |(name, file)| testkit::require_condition(name, Path::new(file).exists());
    if ["git", "dpkg-deb"].into_iter().any(|name| testkit::require_program(name).is_none())
        || !image_inputs.into_iter().all(is_installed)
    {
        return;
    }
    let directory = TempDir::new("release");
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../scripts/release");
    let mut command = Command::new(script);
    // Any program will do, and a small one is packed sooner.
    command.arg("--without=static").env("BINARY", "/bin/true");
    command.env("CORE_RULE_SET", core_rule_set());
    let output = command.env("CARGO_TARGET_DIR", &directory.0).output().expect("the script runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let page = PathBuf::from(String::from_utf8_lossy(&output.stdout).trim());
    let mut check = Command::new("sha256sum");
    let sums = check.args(["--check", "SHA256SUMS"]).current_dir(&page).output().expect("sums");
    assert!(sums.status.success(), "{}", String::from_utf8_lossy(&sums.stderr));
    let sums = String::from_utf8_lossy(&sums.stdout);
    let names: Vec<&str> = sums.lines().map(|line| line.trim_end_matches(": OK")).collect();
    let kinds = [".deb", "chart.tgz", "completions.tar.gz", "contents.cdx.json"];
    for kind in kinds.into_iter().chain([".tar.gz", "licences.txt"]) {
        assert!(names.iter().any(|name| name.ends_with(kind)), "{kind}: {names:?}");
    }
    let contents = std::fs::read_to_string(page.join("ferrovia_contents.cdx.json")).expect("JSON");
    let contents: serde_json::Value = serde_json::from_str(&contents).expect("JSON");
    let components = contents["components"].as_array().expect("components");
    assert!(components.iter().any(|it| it["name"] == "rustls" && it["hashes"].is_array()));
}

#[test]
fn systemd_runs_the_service_through_updates_and_crashes() {
    if !testkit::require_condition("Linux", system::HAS_SUBREAPER) {
        return;
    }
    let probe = "test -x /lib/systemd/systemd && command -v curl dpkg-deb && mkdir m && \
                 mount -t tmpfs tmpfs m && mkdir m/u m/w m/r && \
                 mount -t overlay overlay -o lowerdir=/,upperdir=m/u,workdir=m/w m/r && \
                 mount -t cgroup2 cgroup2 m/r/sys";
    let directory = TempDir::new("systemd");
    let namespaces = [&OPTIONS[..], &["--ipc", "--cgroup"]].concat();
    let mut command = Command::new("unshare");
    let probe =
        command.args(&namespaces).args(["sh", "-c", probe]).current_dir(&directory.0).output();
    if !testkit::require_condition(
        "systemd and cgroups (root)",
        probe.is_ok_and(|output| output.status.success()),
    ) {
        return;
    }
    let package = package(&directory);
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/integration/package/systemd.sh");
    let mut command = Command::new("timeout");
    command.args(["--signal=KILL", "300", "unshare"]).args(&namespaces);
    command.arg("bash").arg(script).arg(package);
    let output = command.current_dir(&directory.0).output().expect("a shell");
    if !testkit::require_condition("systemd in a container", !read(&directory, "said").is_empty()) {
        return;
    }
    assert_eq!(
        read(&directory, "said"),
        "systemd runs\ninstalled: 404\nlink: 200\nedit: 200\n\
         errors: ERR\nrefused: 404\nmoved: 404\n\
         systemd listens on port 80\nuser ferrovia\nupdated: 404\n\
         kept: 401\nupgrade refused\nshop@file\nNOT running\nforced\ncrashed: 404\nlate: 404\nback: 404\n\
         beside another: disabled\nlater: 404\nremoved: inactive\n",
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
}
