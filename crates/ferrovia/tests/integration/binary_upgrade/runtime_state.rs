//! The runtime state that an upgrade hands over.

use super::*;

/// An upstream that answers with its name, or with 503 while it is sick.
struct Upstream {
    address: SocketAddr,
    is_sick: Arc<AtomicBool>,
}

impl Upstream {
    fn start(name: &'static str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("a bound socket");
        let is_sick = Arc::new(AtomicBool::new(false));
        let shared = Arc::clone(&is_sick);
        thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let (mut head, mut byte) = (Vec::new(), [0]);
                while !head.ends_with(b"\r\n\r\n") && stream.read(&mut byte).unwrap_or(0) == 1 {
                    head.push(byte[0]);
                }
                let status = if shared.load(Ordering::Relaxed) { 503 } else { 200 };
                let fields = format!("Content-Length: {}\r\nConnection: close", name.len());
                let _ = write!(stream, "HTTP/1.1 {status} X\r\n{fields}\r\n\r\n{name}");
            }
        });
        Self { address, is_sick }
    }

    fn sick(name: &'static str) -> Self {
        let upstream = Self::start(name);
        upstream.is_sick.store(true, Ordering::Relaxed);
        upstream
    }

    fn server(&self, weight: u32) -> String {
        format!("{{url: 'http://{}', weight: {weight}}}", self.address)
    }
}

/// Serves `/` from an upstream that is up, and `/x` through this middleware and load balancer.
fn write_routes(site: &Site, middleware: &str, balancer: &str) {
    let ok = Upstream::start("ok").server(1);
    let text = format!(
        "http:
  routers:
    r: {{rule: 'Path(`/`)', service: ok}}
    x: {{rule: 'Path(`/x`)', service: x, middlewares: [m]}}
  middlewares:
    m: {middleware}
  services:
    ok: {{loadBalancer: {{servers: [{ok}]}}}}
    x: {{loadBalancer: {{{balancer}}}}}
"
    );
    site.write("d.yml", &text);
}

const NO_EFFECT: &str = "{headers: {customRequestHeaders: {X-A: b}}}";

/// Upgrades, and waits until the old process cannot answer any more.
fn replace(proxy: &ProxyProcess) {
    let old = serving(proxy.pid());
    upgrade(proxy);
    let is_gone = || is_keeper(old) || !Path::new(&format!("/proc/{old}")).exists();
    eventually_within("the old process to exit", TIMEOUT, is_gone);
}

fn only_reaches(site: &Site, name: &str) -> bool {
    (0..6).all(|_| site.get("/x").as_deref() == Some(name))
}

#[test]
fn service_that_has_worked_before_an_upgrade_holds_its_first_request_after_it() {
    if !testkit::require_condition("Linux", system::HAS_SUBREAPER) {
        return;
    }
    let (site, closed) = (Site::prepare(), ReservedPort::reserve().expect("a free port"));
    write_routes(&site, NO_EFFECT, &format!("servers: [{}]", Upstream::start("a").server(1)));
    site.configure("file: {", "file: {watch: false, ");
    let proxy = site.start();
    assert!(only_reaches(&site, "a"));
    let stopped = format!("holdTimeout: 500ms, servers: [{{url: 'http://{}'}}]", closed.address());
    write_routes(&site, NO_EFFECT, &stopped);
    replace(&proxy);
    assert_eq!(site.status("/x"), Some(502));
    eventually_within("a hold", TIMEOUT, || proxy.read_log().contains("holding its requests"));
}

#[test]
fn upgrade_during_a_restart_keeps_holding_new_requests() {
    if !testkit::require_condition("Linux", system::HAS_SUBREAPER) {
        return;
    }
    let (site, closed) = (Site::prepare(), ReservedPort::reserve().expect("a free port"));
    write_routes(&site, NO_EFFECT, &format!("servers: [{}]", Upstream::start("a").server(1)));
    let proxy = site.start();
    assert!(only_reaches(&site, "a"));
    let stopped = format!("holdTimeout: 10m, servers: [{{url: 'http://{}'}}]", closed.address());
    write_routes(&site, NO_EFFECT, &stopped);
    let await_holds = |count| {
        eventually_within("a hold", TIMEOUT, || {
            // The client leaves, so that the old process can exit.
            let mut client = TcpStream::connect(site.web).expect("a connection");
            client.write_all(b"GET /x HTTP/1.1\r\nHost: a\r\n\r\n").expect("a request");
            client.set_read_timeout(Some(Duration::from_millis(200))).expect("a socket option");
            let _ = client.read(&mut [0]);
            proxy.read_log().matches("holding its requests").count() >= count
        });
    };
    await_holds(1);
    replace(&proxy);
    await_holds(2);
}

#[test]
fn unhealthy_server_stays_down_after_an_upgrade_until_its_health_check_passes() {
    if !testkit::require_condition("Linux", system::HAS_SUBREAPER) {
        return;
    }
    let (site, a, b) = (Site::prepare(), Upstream::start("a"), Upstream::sick("b"));
    let servers = format!("servers: [{}, {}]", a.server(1), b.server(1));
    let check = |interval| {
        format!(
            "{servers}, healthCheck: {{path: /, interval: {interval}, unhealthyInterval: 50ms}}"
        )
    };
    write_routes(&site, NO_EFFECT, &check("50ms"));
    site.configure("file: {", "file: {watch: false, ");
    let proxy = site.start();
    eventually_within("an outage", TIMEOUT, || proxy.read_log().contains("server is down"));
    write_routes(&site, NO_EFFECT, &check("1h"));
    replace(&proxy);
    assert!(only_reaches(&site, "a"), "{}", proxy.read_log());
    b.is_sick.store(false, Ordering::Relaxed);
    eventually_within("a recovery", TIMEOUT, || site.get("/x").as_deref() == Some("b"));
}

#[test]
fn health_check_failure_threshold_still_applies_right_after_an_upgrade() {
    if !testkit::require_condition("Linux", system::HAS_SUBREAPER) {
        return;
    }
    let (site, a, agent) = (Site::prepare(), Upstream::start("a"), Upstream::sick("agent"));
    let check = format!("path: /, port: {}, interval: 1h, fall: 3", agent.address.port());
    write_routes(
        &site,
        NO_EFFECT,
        &format!("servers: [{}], healthCheck: {{{check}}}", a.server(1)),
    );
    let proxy = site.start();
    eventually_within("an outage", TIMEOUT, || proxy.read_log().contains("server is down"));
    agent.is_sick.store(false, Ordering::Relaxed);
    eventually_within("a recovery", TIMEOUT, || only_reaches(&site, "a"));
    agent.is_sick.store(true, Ordering::Relaxed);
    replace(&proxy);
    assert!(only_reaches(&site, "a"), "{}", proxy.read_log());
}

#[test]
fn down_server_gets_traffic_after_an_upgrade_that_removes_its_health_check() {
    if !testkit::require_condition("Linux", system::HAS_SUBREAPER) {
        return;
    }
    let (site, a) = (Site::prepare(), Upstream::sick("a"));
    let servers = format!("servers: [{}]", a.server(1));
    write_routes(&site, NO_EFFECT, &format!("{servers}, healthCheck: {{path: /, interval: 50ms}}"));
    site.configure("file: {", "file: {watch: false, ");
    let proxy = site.start();
    eventually_within("an outage", TIMEOUT, || proxy.read_log().contains("server is down"));
    write_routes(&site, NO_EFFECT, &servers);
    replace(&proxy);
    assert!(only_reaches(&site, "a"), "{}", proxy.read_log());
}

#[test]
fn passive_failures_add_up_across_upgrades() {
    if !testkit::require_condition("Linux", system::HAS_SUBREAPER) {
        return;
    }
    let (site, a) = (Site::prepare(), Upstream::sick("a"));
    let check = "passiveHealthCheck: {failureWindow: 1h, maxFailedAttempts: 2}";
    write_routes(&site, NO_EFFECT, &format!("servers: [{}], {check}", a.server(1)));
    let proxy = site.start();
    for reaches in [true, true, false] {
        assert_eq!(site.get("/x").as_deref() == Some("a"), reaches, "{}", proxy.read_log());
        replace(&proxy);
    }
}

#[test]
fn outlier_ejection_survives_an_upgrade() {
    if !testkit::require_condition("Linux", system::HAS_SUBREAPER) {
        return;
    }
    let (site, a, b) = (Site::prepare(), Upstream::sick("a"), Upstream::start("b"));
    let detection = "outlierDetection: {minRequests: 1, ejectionTime: 1h}";
    write_routes(
        &site,
        NO_EFFECT,
        &format!("servers: [{}, {}], {detection}", a.server(1), b.server(1)),
    );
    let proxy = site.start();
    assert!(!only_reaches(&site, "b"));
    replace(&proxy);
    assert!(only_reaches(&site, "b"), "{}", proxy.read_log());
}

#[test]
fn sticky_sessions_and_rate_limits_survive_an_upgrade() {
    if !testkit::require_condition("Linux", system::HAS_SUBREAPER) {
        return;
    }
    let (site, a, b) = (Site::prepare(), Upstream::start("a"), Upstream::start("b"));
    let limit = "{rateLimit: {average: 1, period: 1h, burst: 7}}";
    write_routes(&site, limit, &format!("servers: [{}], sticky: {{source: {{}}}}", b.server(1)));
    site.configure("file: {", "file: {watch: false, ");
    let proxy = site.start();
    assert_eq!(site.get("/x").as_deref(), Some("b"));
    let servers = format!("servers: [{}, {}]", a.server(1000), b.server(1));
    write_routes(&site, limit, &format!("{servers}, sticky: {{source: {{}}}}"));
    replace(&proxy);
    assert!(only_reaches(&site, "b"), "{}", proxy.read_log());
    assert_eq!(site.status("/x"), Some(429));
}

#[test]
fn open_circuit_breaker_stays_open_after_an_upgrade() {
    if !testkit::require_condition("Linux", system::HAS_SUBREAPER) {
        return;
    }
    let (site, a) = (Site::prepare(), Upstream::sick("a"));
    let breaker = "{circuitBreaker: {expression: 'ResponseCodeRatio(500, 600, 0, 600) > 0.5', \
                   fallbackDuration: 1h, responseCode: 418}}";
    write_routes(&site, breaker, &format!("servers: [{}]", a.server(1)));
    let proxy = site.start();
    eventually_within("an open circuit", TIMEOUT, || site.status("/x") == Some(418));
    replace(&proxy);
    assert_eq!(site.status("/x"), Some(418), "{}", proxy.read_log());
}
