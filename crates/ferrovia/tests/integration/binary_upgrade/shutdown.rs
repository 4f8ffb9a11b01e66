//! Shutdown while replaced processes still have requests.

use super::*;

/// Starts a request whose response stays incomplete until the site lets it end.
fn begin_request(site: &Site) -> TcpStream {
    let mut stream = TcpStream::connect(site.web).expect("a connection");
    stream.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    stream.write_all(b"GET /slow HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n").expect("sent");
    let (mut received, mut byte) = (Vec::new(), [0]);
    while !received.ends_with(b"\r\n\r\na") {
        stream.read_exact(&mut byte).expect("the start of the response");
        received.push(byte[0]);
    }
    stream
}

fn rest_of(mut stream: TcpStream) -> String {
    let mut rest = String::new();
    let _ = stream.read_to_string(&mut rest);
    rest
}

/// Returns a process with two replaced generations, and a request in each.
fn start_generations(site: &Site, grace: &str) -> (ProxyProcess, [TcpStream; 2]) {
    let settings = format!("transport: {{lifeCycle: {{graceTimeOut: {grace}}}}}, ");
    for entry_point in ["web: {", "udp: {"] {
        site.configure(entry_point, &format!("{entry_point}{settings}"));
    }
    let proxy = site.start();
    let requests = [(), ()].map(|()| {
        let request = begin_request(site);
        upgrade(&proxy);
        request
    });
    (proxy, requests)
}

#[test]
fn idle_connection_outlasts_an_upgrade_but_not_a_stop() {
    let site = Site::prepare();
    site.configure("web: {", "web: {transport: {lifeCycle: {graceTimeOut: 1h}}, ");
    let mut proxy = site.start();
    let [mut used, _unused] = [(); 2].map(|()| {
        let mut client = RawClientConnection::connect(site.web).expect("a connection");
        assert_eq!(client.get("a", "/").expect("a response").status, 200);
        client
    });
    upgrade(&proxy);
    used.set_io_timeout(Duration::from_millis(1500)).expect("a socket option");
    assert!(used.read_response().is_err(), "nothing arrives unasked");
    used.set_io_timeout(TIMEOUT).expect("a socket option");
    assert_eq!(used.get("a", "/").expect("a response").status, 200);
    assert!(used.get("a", "/").is_err(), "it closes after that response");
    proxy.signal("TERM").expect("a signal");
    eventually_within("the first process exits", TIMEOUT, || proxy.check_running().is_err());
}

#[test]
fn replaced_process_takes_no_write_to_the_api() {
    let site = Site::prepare();
    site.configure("providers: {", "api: {}\nproviders: {");
    let routes = fs::read_to_string(site.directory.join("d.yml")).expect("a file");
    let api = "routers: {api: {rule: 'PathPrefix(`/api`)', service: api@internal}, ";
    site.write("d.yml", &routes.replacen("routers: {", api, 1));
    let proxy = site.start();
    let [mut visitor, mut operator] = ["/", "/api/version"].map(|path| {
        let mut client = RawClientConnection::connect(site.web).expect("a connection");
        assert_eq!(client.get("a", path).expect("a response").status, 200);
        client
    });
    upgrade(&proxy);
    operator.set_io_timeout(TIMEOUT).expect("a socket option");
    let waiting_since = Instant::now();
    assert!(operator.read_response().is_err() && waiting_since.elapsed() < TIMEOUT, "it is closed");
    visitor.send(b"DELETE /api/version HTTP/1.1\r\nHost: a\r\n\r\n");
    assert_eq!(visitor.read_response().expect("a response").status, 503);
}

fn check_requests_finish(stop: impl FnOnce(&ProxyProcess)) {
    let site = Site::prepare();
    let (mut proxy, requests) = start_generations(&site, "1h");
    let last = serving(proxy.pid());
    stop(&proxy);
    eventually_within("the last process is reaped", TIMEOUT, || {
        !Path::new(&format!("/proc/{last}")).exists()
    });
    assert!(proxy.read_log().contains("shutdown complete"), "{}", proxy.read_log());
    eventually_within("closed ports", TIMEOUT, || TcpStream::connect(site.web).is_err());
    proxy.check_running().expect("the first process waits");
    site.may_end.store(true, Ordering::Relaxed);
    assert_eq!(requests.map(rest_of), ["bc", "bc"], "{}", proxy.read_log());
    assert!(proxy.wait(TIMEOUT).expect("it ends").success(), "{}", proxy.read_log());
}

#[test]
fn in_flight_requests_of_old_and_new_processes_finish_after_sigterm() {
    if !testkit::require_condition("Linux", system::HAS_SUBREAPER) {
        return;
    }
    check_requests_finish(|proxy| proxy.signal("TERM").expect("a signal"));
}

#[test]
fn sigint_to_both_old_and_new_process_still_shuts_down_gracefully() {
    if !testkit::require_condition("Linux", system::HAS_SUBREAPER) {
        return;
    }
    check_requests_finish(|proxy| {
        let last = i32::try_from(serving(proxy.pid())).ok().and_then(Pid::from_raw);
        kill_process(last.expect("a PID"), Signal::INT).expect("a signal");
        proxy.signal("INT").expect("a signal");
    });
}

#[test]
fn old_and_new_processes_abort_requests_when_the_grace_period_ends() {
    if !testkit::require_condition("Linux", system::HAS_SUBREAPER) {
        return;
    }
    let site = Site::prepare();
    let (mut proxy, requests) = start_generations(&site, "1s");
    proxy.signal("TERM").expect("a signal");
    assert!(proxy.wait(TIMEOUT / 4).expect("it ends").success(), "{}", proxy.read_log());
    assert_eq!(requests.map(rest_of), ["", ""]);
}

#[test]
fn second_shutdown_signal_aborts_requests_in_old_and_new_processes() {
    if !testkit::require_condition("Linux", system::HAS_SUBREAPER) {
        return;
    }
    let site = Site::prepare();
    let (mut proxy, requests) = start_generations(&site, "1h");
    let newest = begin_request(&site);
    proxy.signal("TERM").expect("a signal");
    eventually_within("a shutdown", TIMEOUT, || proxy.read_log().contains("shutting down"));
    proxy.signal("INT").expect("a signal");
    assert!(proxy.wait(TIMEOUT / 4).expect("it ends").success(), "{}", proxy.read_log());
    assert_eq!(requests.map(rest_of), ["", ""]);
    assert_eq!(rest_of(newest), "");
}

#[test]
fn sighup_to_the_draining_old_process_triggers_a_config_reload() {
    if !testkit::require_condition("Linux", system::HAS_SUBREAPER) {
        return;
    }
    let site = Site::prepare();
    let (proxy, _requests) = start_generations(&site, "1h");
    proxy.signal("HUP").expect("a signal");
    eventually_within("a reload", TIMEOUT, || proxy.read_log().contains("configuration reloaded"));
}

#[test]
fn crashed_new_process_is_restarted_while_the_old_one_drains() {
    if !testkit::require_condition("Linux", system::HAS_SUBREAPER) {
        return;
    }
    let site = Site::prepare();
    let proxy = site.start();
    upgrade(&proxy);
    eventually_within("a supervisor", TIMEOUT, || is_keeper(proxy.pid()));
    let _request = begin_request(&site);
    upgrade(&proxy);
    kill(serving(proxy.pid()));
    eventually_within("a restart", TIMEOUT, || proxy.read_log().contains(" has crashed, process "));
    assert_eq!(site.get("/").as_deref(), Some("ok"), "{}", proxy.read_log());
}

#[test]
fn a_binary_installed_during_the_drain_does_not_become_the_supervisor() {
    if !testkit::require_condition("Linux", system::HAS_SUBREAPER) {
        return;
    }
    let site = Site::prepare();
    let proxy = site.start();
    let request = begin_request(&site);
    upgrade(&proxy);
    site.install(Path::new("/bin/false"));
    site.may_end.store(true, Ordering::Relaxed);
    assert_eq!(rest_of(request), "bc");
    eventually_within("a supervisor", TIMEOUT, || is_keeper(proxy.pid()));

    // It still follows an upgrade, and restarts the installed binary after a crash.
    site.install(Path::new(BINARY));
    let second = serving(proxy.pid());
    upgrade(&proxy);
    let is_reaped = || !Path::new(&format!("/proc/{second}")).exists();
    eventually_within("the second process ends", TIMEOUT, is_reaped);
    kill(serving(proxy.pid()));
    eventually_within("a restart", TIMEOUT, || proxy.read_log().contains("has crashed"));
    assert_eq!(site.get("/").as_deref(), Some("ok"));
    proxy.stop().expect("it ends well");
}
