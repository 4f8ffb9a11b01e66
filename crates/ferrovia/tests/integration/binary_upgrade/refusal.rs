//! A new process takes over only if it can serve what the old one serves.

use testkit::certificates::TestPki;

use super::*;

const RULE: &str = "SecRule ARGS \"@contains evil\" \"id:1,phase:2,deny,status:403\"\n";

/// A site whose path `/x` is behind a WAF with the rules in `own.conf`. No file is watched.
fn prepare() -> Option<Site> {
    testkit::require_condition("Linux", system::HAS_SUBREAPER).then_some(())?;
    let site = Site::prepare();
    let root = &site.directory.0;
    for name in ["routes", "rules", "data"] {
        fs::create_dir(root.join(name)).expect("a directory");
    }
    fs::rename(root.join("d.yml"), root.join("routes/d.yml")).expect("a file");
    let root = root.display();
    site.configure(&format!("filename: {root}/d.yml"), "directory: routes, watch: false");
    site.write("rules/own.conf", RULE);
    let routes = format!(
        "http:
  routers:
    x: {{rule: 'Path(`/x`)', service: s, middlewares: [waf], priority: 99}}
  middlewares:
    waf: {{waf: {{rules: {root}/rules, mode: block, directives: ['Include own.conf']}}}}
"
    );
    site.write("routes/x.yml", &routes);
    Some(site)
}

fn start(site: &Site) -> ProxyProcess {
    let proxy = site.start();
    assert_eq!(site.status("/x?q=evil"), Some(403), "{}", proxy.read_log());
    proxy
}

/// Runs `ferrovia upgrade`. Returns the new PID, or the error output.
fn command(site: &Site, arguments: &[&str]) -> Result<i32, String> {
    let mut command = ferrovia_command();
    command.arg("upgrade").args(arguments).current_dir(&site.directory.0);
    let output = command.output().expect("it runs");
    let text = String::from_utf8_lossy(&output.stdout);
    let pid = text.split(' ').find_map(|word| word.parse().ok());
    pid.filter(|_| output.status.success()).ok_or(String::from_utf8_lossy(&output.stderr).into())
}

const CONFIG: &str = "--configFile=static.yml";

#[track_caller]
fn check_refused(site: &Site, causes: &[&str]) {
    let error = command(site, &[CONFIG]).expect_err("a refusal");
    assert!(causes.iter().all(|cause| error.contains(cause)), "{error}");
    assert_eq!((site.status("/x"), site.status("/x?q=evil")), (Some(200), Some(403)));
}

#[test]
fn a_router_that_fails_to_build_blocks_the_upgrade_unless_it_is_forced() {
    let Some(site) = prepare() else { return };
    let proxy = start(&site);
    command(&site, &[CONFIG, "--force"]).expect("an upgrade");
    site.write("rules/own.conf", "SecRul typo\n");
    proxy.signal("USR2").expect("a signal");
    eventually_within("a refusal", TIMEOUT, || {
        proxy.read_log().contains("this process keeps serving")
    });
    check_refused(&site, &["router \"x@file\"", "SecRul", "--force"]);
    command(&site, &["--force", "--pid", &proxy.pid().to_string()]).expect("an upgrade");
    eventually_within("a closed router", TIMEOUT, || site.status("/x") == Some(404));
    command(&site, &[CONFIG]).expect("a router that already fails does not block");
    proxy.stop().expect("it ends well");
}

#[test]
fn reload_right_after_an_upgrade_reaches_the_new_process() {
    let Some(site) = prepare() else { return };
    let proxy = start(&site);
    for _ in 0..3 {
        command(&site, &[CONFIG]).expect("an upgrade");
        let mut reload = ferrovia_command();
        reload.args(["reload", CONFIG]).current_dir(&site.directory.0);
        let output = reload.output().expect("it runs");
        assert!(output.status.success(), "{output:?}");
    }
    proxy.stop().expect("it ends well");
}

#[test]
fn restart_after_a_crash_proceeds_even_if_a_router_fails_to_build() {
    let Some(site) = prepare() else { return };
    let proxy = start(&site);
    let pid = command(&site, &[CONFIG]).expect("an upgrade");
    eventually_within("a supervisor", TIMEOUT, || is_keeper(proxy.pid()));
    upgrade(&proxy);
    eventually_within("one process", TIMEOUT, || system::find_process(pid).is_none());
    site.write("rules/own.conf", "SecRul typo\n");
    let mut all = system::list_processes().into_iter();
    let serving = all.find(|it| it.parent_pid.cast_unsigned() == proxy.pid()).expect("a child");
    kill_process(Pid::from_raw(serving.pid).expect("a PID"), Signal::KILL).expect("a signal");
    eventually_within("a replacement", TIMEOUT, || site.status("/x") == Some(404));
    assert_eq!(site.status("/"), Some(200));
    proxy.stop().expect("it ends well");
}

#[test]
fn deleted_router_and_new_invalid_file_do_not_block_the_upgrade() {
    let Some(site) = prepare() else { return };
    let proxy = start(&site);
    fs::remove_file(site.directory.join("routes/x.yml")).expect("a file");
    site.write("routes/new.yml", "http: [");
    command(&site, &[CONFIG]).expect("an upgrade");
    eventually_within("no WAF", TIMEOUT, || site.status("/x?q=evil") == Some(200));
    proxy.stop().expect("it ends well");
}

#[test]
fn unparsable_file_of_an_active_router_blocks_the_upgrade() {
    let Some(site) = prepare() else { return };
    // Prevents a stored last known good version.
    site.write("data/last-good", "");
    let _proxy = start(&site);
    site.write("routes/x.yml", "http: [");
    check_refused(&site, &["router \"x@file\"", "x.yml:1"]);
}

#[test]
fn a_certificate_that_fails_to_load_blocks_the_upgrade() {
    let Some(site) = prepare() else { return };
    let mut pki = TestPki::new(&site.directory.0);
    let issued = pki.issue("shop.test").expect("a certificate");
    let (chain, key) = (issued.certificate_path.display(), issued.key_path.display());
    let tls = format!("tls: {{certificates: [{{certFile: '{chain}', keyFile: '{key}'}}]}}");
    site.write("routes/tls.yml", &tls);
    site.write("routes/a.yml", "tls: {certificates: [{certFile: gone.pem, keyFile: gone.key}]}");
    let proxy = start(&site);
    fs::remove_file(&issued.key_path).expect("a file");
    check_refused(&site, &["certificate for \"shop.test\""]);
    fs::remove_file(site.directory.join("routes/tls.yml")).expect("a file");
    command(&site, &[CONFIG]).expect("neither a removed nor an already invalid certificate blocks");
    proxy.stop().expect("it ends well");
}

#[test]
fn the_command_reports_why_the_new_process_did_not_start() {
    let Some(site) = prepare() else { return };
    let proxy = start(&site);
    site.configure("entryPoints:", "entryPoints: x");
    let pid = format!("--pid={}", proxy.pid());
    let error = command(&site, &[&pid]).expect_err("a failure");
    assert!(error.contains("invalid static configuration"), "{error}");
    site.install(Path::new("/bin/false"));
    let error = command(&site, &[&pid]).expect_err("a failure");
    assert!(error.contains("the new process"), "{error}");
    assert_eq!(site.status("/"), Some(200));
}

#[test]
fn routes_put_through_the_rest_provider_survive_binary_upgrades() {
    let Some(site) = prepare() else { return };
    site.configure("providers: {", "providers: {rest: {}, ");
    let api = "http: {routers: {put: {rule: 'PathPrefix(`/api`)', service: rest@internal}}}";
    site.write("routes/api.yml", api);
    let proxy = start(&site);
    let body = r#"{"http": {"routers": {"t": {"rule": "PathPrefix(`/tea`)", "service": "noop@internal"}}}}"#;
    let head = "PUT /api/providers/rest HTTP/1.1\r\nHost: a\r\nContent-Length";
    let mut connection = RawClientConnection::connect(site.web).expect("a connection");
    connection.send(format!("{head}: {}\r\n\r\n{body}", body.len()).as_bytes());
    eventually_within("the route", TIMEOUT, || site.status("/tea") == Some(418));
    upgrade(&proxy);
    upgrade(&proxy);
    eventually_within("a supervisor", TIMEOUT, || is_keeper(proxy.pid()));
    assert_eq!(site.status("/tea"), Some(418));
    proxy.stop().expect("it ends well");
}

#[test]
fn refusal_for_an_emptied_guard_says_who_is_still_admitted() {
    let Some(site) = prepare() else { return };
    let routes = "http:
  routers: {y: {rule: 'Path(`/y`)', service: s, middlewares: [lan]}}
  middlewares: {lan: {ipAllowList: {sourceRange: [127.0.0.1]}}}";
    site.write("routes/y.yml", routes);
    let _proxy = start(&site);
    site.write("routes/y.yml", &routes.replace("127.0.0.1", ""));
    check_refused(&site, &["router \"y@file\"", "still admits", "a restart closes"]);
}
