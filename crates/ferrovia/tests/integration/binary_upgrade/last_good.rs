//! The last known good configuration across crashes, restarts and upgrades.

use std::os::unix::fs::PermissionsExt;

use super::*;

/// A file that allows only a foreign address on `/x`.
const GUARDED: &str = "http:
  routers:
    x: {rule: 'Path(`/x`)', service: s, middlewares: [guard], priority: 99}
  middlewares:
    guard: {ipAllowList: {sourceRange: [192.0.2.1]}}
";

/// Returns [`GUARDED`] with a middleware that is no guard.
fn redirecting() -> String {
    GUARDED.replace("ipAllowList: {sourceRange: [192.0.2.1]}", "redirectScheme: {scheme: https}")
}

/// A site with the directory `routes`, whose `x.yml` has this text.
fn prepare(text: &str) -> Site {
    let site = Site::prepare();
    let root = &site.directory.0;
    fs::create_dir(root.join("routes")).expect("a directory");
    fs::rename(root.join("d.yml"), root.join("routes/d.yml")).expect("a file");
    site.configure(&format!("filename: {}", root.join("d.yml").display()), "directory: routes");
    site.configure("dataDir:", "api: {}\ndataDir:");
    let api = "http: {routers: {api: {rule: 'PathPrefix(`/api`)', service: api@internal}}}";
    site.write("routes/api.yml", api);
    site.write("routes/x.yml", text);
    site
}

fn records(site: &Site) -> Vec<PathBuf> {
    let list =
        |path: PathBuf| fs::read_dir(path).into_iter().flatten().flatten().map(|it| it.path());
    list(site.directory.join("data/last-good")).flat_map(list).collect()
}

/// Returns `true` if a complete record contains this text.
fn has_stored(site: &Site, text: &str) -> bool {
    let mut complete = records(site).into_iter().filter(|path| path.extension().is_none());
    complete.any(|path| fs::read_to_string(path).is_ok_and(|it| it.contains(text)))
}

/// Returns the findings about `x.yml`, without lint warnings, which come later.
fn findings(site: &Site) -> Vec<serde_json::Value> {
    let text = site.get("/api/diagnostics").unwrap_or_default();
    let all: Vec<serde_json::Value> = serde_json::from_str(&text).unwrap_or_default();
    all.into_iter().filter(|it| it["severity"] == "error" || it["code"] == "empty-file").collect()
}

fn check_survives(broken: &str) {
    check_status(GUARDED, broken, 403);
}

/// Breaks the file while the proxy runs, restarts it twice, and upgrades it.
fn check_status(good: &str, broken: &str, expected: u16) {
    let site = prepare(good);
    let proxy = site.start();
    site.write("routes/x.yml", broken);
    eventually_within("a finding", TIMEOUT, || !findings(&site).is_empty());
    let before = (site.status("/x"), findings(&site));
    assert_eq!(before.0, Some(expected), "{broken}");
    proxy.stop().expect("it ends well");
    site.start().stop().expect("it ends well");
    let proxy = site.start();
    assert_eq!((site.status("/x"), findings(&site)), before, "{broken}");
    if system::HAS_SUBREAPER {
        upgrade(&proxy);
        assert_eq!((site.status("/x"), findings(&site)), before, "{broken}");
    }
}

#[test]
fn last_good_version_of_an_unparsable_file_is_restored() {
    check_survives("http: [");
    check_status(&redirecting(), "", 302);
    check_survives("{{ end }}");
}

#[test]
fn last_good_version_of_an_invalid_object_is_restored() {
    check_status(&redirecting(), &redirecting().replace("scheme:", "schem:"), 302);
    check_survives(&GUARDED.replace("Path(", "Pat("));
}

#[test]
fn invalid_guard_stays_closed() {
    check_status(GUARDED, &GUARDED.replace("sourceRange", "sourceRang"), 404);
    check_status(GUARDED, &GUARDED.replace("192.0.2.1", "no-address"), 404);
}

#[test]
fn last_good_version_of_an_invalid_section_is_restored() {
    check_survives(&GUARDED.replace("routers:", "router:"));
}

#[test]
fn last_good_version_of_a_renamed_dependency_is_restored() {
    check_status(&redirecting(), &redirecting().replace("guard:", "other:"), 302);
}

#[test]
fn the_latest_good_version_survives_a_crash() {
    for broken in ["http: [", &GUARDED.replace("Path(`/x", "Pat(`/second")] {
        let site = prepare(&GUARDED.replace("/x", "/first"));
        let proxy = site.start();
        site.write("routes/x.yml", &GUARDED.replace("/x", "{{ `/second` }}"));
        eventually_within("a stored version", TIMEOUT, || has_stored(&site, "`/second`"));
        drop(proxy);
        site.write("routes/x.yml", broken);
        let _proxy = site.start();
        assert_eq!((site.status("/first"), site.status("/second")), (Some(200), Some(403)));
    }
}

#[test]
fn deleting_a_config_file_discards_its_last_good_version() {
    let site = prepare(GUARDED);
    site.start().stop().expect("it ends well");
    fs::remove_file(site.directory.join("routes/x.yml")).expect("a file");
    site.start().stop().expect("it ends well");
    assert!(!has_stored(&site, "guard"));
    site.write("routes/x.yml", "http: [");
    let _proxy = site.start();
    assert_eq!(site.status("/x"), Some(200));
}

#[test]
fn deleted_middleware_is_not_restored_from_the_last_good_config() {
    let site = prepare(GUARDED);
    site.start().stop().expect("it ends well");
    site.write("routes/x.yml", GUARDED.split("  middlewares:").next().expect("the routers"));
    let _proxy = site.start();
    assert_eq!(site.status("/api/http/middlewares/guard@file"), Some(404));
}

#[test]
fn last_good_versions_are_stored_per_directory() {
    let site = prepare(GUARDED);
    site.start().stop().expect("it ends well");
    let root = &site.directory.0;
    fs::create_dir(root.join("other")).expect("a directory");
    fs::copy(root.join("routes/d.yml"), root.join("other/d.yml")).expect("a file");
    site.write("other/x.yml", "http: [");
    site.configure("directory: routes", "directory: other");
    let _proxy = site.start();
    assert_eq!(site.status("/x"), Some(200));
    assert!(has_stored(&site, "guard"));
}

#[test]
fn last_good_config_files_have_mode_0600_and_are_rewritten_only_on_change() {
    let site = prepare(GUARDED);
    site.start().stop().expect("it ends well");
    let stamps = || {
        let mut paths = records(&site);
        paths.retain(|path| !path.ends_with("lock"));
        paths.sort();
        let stamp = |path: &PathBuf| {
            let metadata = fs::metadata(path).expect("a record");
            assert_eq!(metadata.permissions().mode() & 0o777, 0o600);
            metadata.modified().expect("a time")
        };
        paths.iter().map(stamp).collect::<Vec<_>>()
    };
    let before = stamps();
    site.write("routes/x.yml", &GUARDED.replace("/x", "/y"));
    site.start().stop().expect("it ends well");
    assert_eq!(before.iter().zip(stamps()).filter(|(old, new)| *old != new).count(), 1);
}

#[test]
fn corrupt_last_good_config_is_ignored_and_logged_at_startup() {
    let site = prepare(GUARDED);
    site.start().stop().expect("it ends well");
    for path in records(&site) {
        let text = fs::read_to_string(&path).expect("a record");
        fs::write(path, text.replace("`/x`", "`/y`")).expect("a record");
    }
    site.write("routes/x.yml", "http: [");
    let proxy = site.start();
    assert_eq!(site.status("/y"), Some(200));
    eventually_within("the log line", TIMEOUT, || {
        proxy.read_log().contains("ignoring the last known good version")
    });
}

#[test]
#[ignore = "needs FERROVIA_BASELINES=<binary>:<binary>"]
fn last_good_version_survives_an_upgrade_from_and_rollback_to_an_older_release() {
    let binaries = std::env::var("FERROVIA_BASELINES").expect("FERROVIA_BASELINES");
    for baseline in binaries.split(':') {
        // The store has one kind of record for whole files, and one for objects.
        check_switches(baseline, "http: [");
        check_switches(baseline, &GUARDED.replace("Path(", "Pat("));
    }
}

/// Breaks the file under another binary, and switches to this build and back under load.
fn check_switches(other: &str, broken: &str) {
    let site = prepare(GUARDED);
    site.install(Path::new(other));
    let proxy = site.start();
    site.write("routes/x.yml", broken);
    eventually_within("a finding", TIMEOUT, || !findings(&site).is_empty());
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        // A failure must not leave the client running.
        let _end = End([&is_over, &site.may_end]);
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                let statuses = (site.status("/"), site.status("/x"));
                assert_eq!(statuses, (Some(200), Some(403)), "{}", proxy.read_log());
            }
        });
        for binary in [BINARY, other] {
            site.install(Path::new(binary));
            upgrade(&proxy);
            assert_eq!(site.status("/x"), Some(403), "{broken}");
        }
    });
}

#[test]
fn upgrade_that_would_lose_the_last_good_version_fails() {
    if !testkit::require_condition("Linux", system::HAS_SUBREAPER) {
        return;
    }
    let site = prepare(GUARDED);
    let proxy = site.start();
    site.write("routes/x.yml", "http: [");
    eventually_within("a finding", TIMEOUT, || !findings(&site).is_empty());
    site.configure("dataDir: data", "dataDir: elsewhere");
    proxy.signal("USR2").expect("a signal");
    eventually_within("a refusal", TIMEOUT, || {
        proxy.read_log().contains("this process keeps serving")
    });
    assert!(proxy.read_log().contains("it was not restored from"), "{}", proxy.read_log());
    site.install(Path::new("/bin/true"));
    proxy.signal("USR2").expect("a signal");
    eventually_within("a refusal", TIMEOUT, || {
        proxy.read_log().contains("the new binary cannot read it")
    });
    assert_eq!(site.status("/x"), Some(403));
}

#[test]
fn last_good_router_is_restored_once_a_late_provider_supplies_its_service() {
    let good = GUARDED.replace("service: s", "service: far@http");
    let site = prepare(&good);
    let is_away = Arc::new(AtomicBool::new(false));
    let address = far_away(Arc::clone(&is_away), Arc::default());
    let http = format!("providers: {{http: {{endpoint: 'http://{address}/page'}}, ");
    site.configure("providers: {", &http);
    let proxy = site.start();
    eventually_within("a route", TIMEOUT, || site.get("/far").as_deref() == Some("far"));
    proxy.stop().expect("it ends well");
    is_away.store(true, Ordering::Relaxed);
    site.write("routes/x.yml", &good.replace("Path(", "Pat("));
    let proxy = site.start();
    is_away.store(false, Ordering::Relaxed);
    eventually_within("a route", TIMEOUT, || site.get("/far").as_deref() == Some("far"));
    assert_eq!(site.status("/x"), Some(403), "{}", proxy.read_log());
}
