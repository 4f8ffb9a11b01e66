//! What counts as an outage, and the operator's settings for a site.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use testkit::browser::Browser;
use testkit::upstream::{MockReply, MockUpstream, ReplyAction, RequestLog, UpstreamSpec};
use testkit::wait::eventually_within;

use super::*;

#[test]
fn failed_requests_trigger_outage_alerts_but_denials_do_not() {
    let [upstream, broken, hook] = [(); 3].map(|()| HttpReceiver::start());
    broken.respond_with(500);
    let [closed, database] = reserve_ports();
    let frozen = TcpListener::bind("127.0.0.1:0").expect("a listener");
    let patch = json!({
        "siteChecks": {"sites": "marked", "timeout": "1s"},
        "entryPoints": {"db": {"address": database.address()}},
    });
    let node = Node::start(&upstream, webhook(&hook), patch);
    let routes = "
http:
  routers:
    hung: {rule: Host(`hung`), service: hung, observability: {metrics: false}}
    redis: {rule: Host(`redis`), service: s, middlewares: [redis]}
    crowdsec: {rule: Host(`crowdsec`), service: s, middlewares: [crowdsec]}
    tenants: {rule: HostRegexp(`^tenant`), service: broken, middlewares: [page]}
    office: {rule: Host(`office`), service: s, middlewares: [office]}
    disabled: {rule: Host(`disabled`) && Path(`/`), service: stopped, middlewares: [disabled], description: Monitored site}
  middlewares:
    redis: {rateLimit: {average: 100, redis: {endpoints: ['CLOSED']}}}
    crowdsec: {crowdsec: {enabled: true, crowdsecMode: live, crowdsecLapiHost: 'CLOSED', crowdsecLapiKey: a}}
    page: {errors: {status: ['500'], service: s, statusRewrites: {'500': 200}}}
    office: {ipAllowList: {sourceRange: [10.0.0.1], rejectStatusCode: 503}}
    disabled: {respond: {status: 403}}
  services:
    hung: {loadBalancer: {servers: [{url: 'http://FROZEN'}]}}
    broken: {loadBalancer: {servers: [{url: 'BROKEN'}]}}
    stopped: {loadBalancer: {servers: [{url: 'http://CLOSED'}]}}
tcp:
  routers: {db: {rule: HostSNI(`*`), service: db, entryPoints: [db]}}
  services: {db: {loadBalancer: {servers: [{address: 'CLOSED'}]}}}
";
    let routes = routes
        .replace("CLOSED", &closed.address().to_string())
        .replace("FROZEN", &frozen.local_addr().expect("an address").to_string())
        .replace("BROKEN", &broken.url());
    node.directory.replace("dynamic/more.yml", routes);
    node.wait_for("/api/rawdata", "tenants@file");
    let web = node.ports[0].address();
    let _client = TcpStream::connect(database.address()).expect("a connection");
    let expected =
        ["Site hung", "Site redis", "Site crowdsec", "Router tenants@file", "TCP service db@file"];
    eventually_within("all outages are reported", Duration::from_secs(60), || {
        for host in ["office", "disabled", "redis", "crowdsec", "tenant"] {
            get(web, host, "/");
        }
        let mut visitor = TcpStream::connect(web).expect("a connection");
        visitor.set_read_timeout(Some(Duration::from_millis(1100))).expect("a timeout");
        visitor.write_all(b"GET / HTTP/1.1\r\nHost: hung\r\n\r\n").expect("a request");
        assert!(visitor.read(&mut [0]).is_err());
        expected.iter().all(|subject| hook.has_received(&format!("{subject} is down")))
    });
    assert!(!hook.has_received("office") && !hook.has_received("disabled"));
    assert_eq!(node.act("tcp:db@file/mute", json!({"duration": "1h"})), "200");
    for name in ["redis", "crowdsec"] {
        let (_, site) = post(node.ports[1].address(), &format!("sites/{name}/check"), &json!({}));
        assert_eq!(site["request"]["code"], "requests-failing", "{site}");
    }
}

#[test]
fn waiting_visitors_start_a_check_and_only_its_timeouts_raise_an_alert() {
    let [upstream, hook] = [(); 2].map(|()| HttpReceiver::start());
    let log = RequestLog::default();
    let poll = MockReply {
        path: Some("/poll".to_owned()),
        action: Some(ReplyAction::Stall),
        ..MockReply::default()
    };
    let no_page = MockReply { status: Some(500), ..MockReply::default() };
    let spec = UpstreamSpec { reply: vec![poll, no_page], ..UpstreamSpec::default() };
    let [chat, app] = [spec, UpstreamSpec::default()]
        .map(|spec| MockUpstream::start_plaintext(spec, &log).expect("an upstream"));
    let patch = json!({"siteChecks": {"sites": "marked", "timeout": "1s"}});
    let node = Node::start(&upstream, webhook(&hook), patch);
    let service = |it: &MockUpstream| json!({"loadBalancer": {"servers": [{"url": format!("http://{}", it.address())}]}});
    let routes = json!({"http": {
        "routers": {
            "app": {"rule": "Host(`app`)", "service": "app"},
            "chat": {"rule": "Host(`chat`)", "service": "chat"},
            "events": {"rule": "Host(`events`) && Path(`/poll`)", "service": "chat"},
        },
        "services": {"app": service(&app), "chat": service(&chat)},
    }});
    node.directory.replace("dynamic/more.yml", routes.to_string());
    let web = node.ports[0].address();
    eventually("the application serves", || get(web, "app", "/").0 == "200");

    app.set_paused(true);
    let _visitors = ["app", "chat", "events"].map(|host| {
        let mut visitor = TcpStream::connect(web).expect("a connection");
        write!(visitor, "GET /poll?token=a HTTP/1.1\r\nHost: {host}\r\n\r\n").expect("a request");
        visitor
    });
    eventually_within("the alert", Duration::from_secs(60), || hook.has_received("is down"));
    app.set_paused(false);
    hook.expect(&["Site app is down", "Site app has recovered"]);

    let requests = log.wait_and_take(0, Duration::ZERO);
    assert!(chat.request_count() > 2, "the long polls have started no check");
    assert_eq!(requests.iter().filter(|it| it.path().contains("token")).count(), 3);
}

#[test]
fn timeouts_are_failures_of_any_request_unless_its_client_is_slow() {
    let [upstream, hook] = [(); 2].map(|()| HttpReceiver::start());
    let stall = MockReply { action: Some(ReplyAction::Stall), ..MockReply::default() };
    let spec = UpstreamSpec { reply: vec![stall], ..UpstreamSpec::default() };
    let app = MockUpstream::start_plaintext(spec, &RequestLog::default()).expect("an upstream");
    let node = Node::start(&upstream, webhook(&hook), json!({"siteChecks": {"sites": "none"}}));
    let routes = "
http:
  routers:
    upload: {rule: Host(`upload`), service: limited}
    stream: {rule: Host(`stream`), service: limited}
    slow: {rule: Host(`slow`), service: unlimited, respondingTimeouts: {writeTimeout: 300ms}}
  serversTransports: {limited: {forwardingTimeouts: {responseHeaderTimeout: 300ms}}}
  services:
    limited: {loadBalancer: {servers: [{url: 'http://APP'}], serversTransport: limited}}
    unlimited: {loadBalancer: {servers: [{url: 'http://APP'}]}}
";
    node.directory.replace("dynamic/more.yml", routes.replace("APP", &app.address().to_string()));
    node.wait_for("/api/rawdata", "upload@file");
    let requests = [
        "Host: slow\r\nContent-Length: 100\r\n\r\nincomplete".to_owned(),
        format!("Host: upload\r\nContent-Length: 20000\r\n\r\n{}", "x".repeat(20_000)),
        "Host: stream\r\nAccept: text/event-stream\r\nContent-Length: 0\r\n\r\n".to_owned(),
    ];
    eventually_within("both outages are reported", Duration::from_secs(60), || {
        for request in &requests {
            let mut visitor = TcpStream::connect(node.ports[0].address()).expect("a connection");
            visitor
                .write_all(format!("POST /jobs HTTP/1.1\r\n{request}").as_bytes())
                .expect("a request");
            let mut status_line = [0; 12];
            visitor.read_exact(&mut status_line).expect("a response");
            assert_eq!(&status_line, b"HTTP/1.1 504");
        }
        hook.has_received("Site upload is down") && hook.has_received("Site stream is down")
    });
    assert_eq!(hook.alerts().len(), 2, "{:?}", hook.alerts());
}

#[test]
fn streamed_page_that_stalls_is_an_outage_without_a_check() {
    let [upstream, hook] = [(); 2].map(|()| HttpReceiver::start());
    let app = MockUpstream::start_plaintext(UpstreamSpec::default(), &RequestLog::default())
        .expect("an upstream");
    let node = Node::start(&upstream, webhook(&hook), json!({"siteChecks": {"sites": "none"}}));
    let routes = json!({"http": {
        "routers": {"app": {"rule": "Host(`app`)", "service": "app"}},
        "services": {"app": {"loadBalancer": {"servers": [{"url": format!("http://{}", app.address())}]}}},
    }});
    node.directory.replace("dynamic/more.yml", routes.to_string());
    let web = node.ports[0].address();
    eventually("the application serves", || get(web, "app", "/").0 == "200");

    let raw = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\n<p>\r\n".to_owned();
    app.set_reply_override(Some(MockReply { raw: Some(raw), ..MockReply::default() }));
    eventually_within("the alert", Duration::from_secs(60), || {
        let mut visitor = TcpStream::connect(web).expect("a connection");
        visitor.set_read_timeout(Some(Duration::from_secs(2))).expect("a timeout");
        visitor
            .write_all(b"GET / HTTP/1.1\r\nHost: app\r\nAccept: text/html\r\n\r\n")
            .expect("a request");
        assert!(visitor.read_to_end(&mut Vec::new()).is_err());
        hook.has_received("Site app is down")
    });
}

#[test]
fn invalid_settings_are_rejected_and_valid_ones_survive_a_restart() {
    let upstream = HttpReceiver::start();
    let mut node = Node::start(&upstream, json!({}), json!({"siteChecks": null}));
    node.wait_for("/api/sites", "shop.localhost");
    let paths = ["up", "/a HTTP/1.1\r\nX: y", "/a/../admin", "/%61dmin", "//admin"]
        .map(|path| json!({"path": path}));
    for body in paths.into_iter().chain([
        json!({"status": 99}),
        json!({"pth": "/"}),
        json!({"useHealthCheck": true}),
    ]) {
        assert_eq!(node.act("shop.localhost/check-settings", body.clone()), "400", "{body}");
    }
    assert_eq!(node.act("shop.localhost/mute", json!({"duration": "-1h"})), "400");
    assert_eq!(node.act("other.localhost/mute", json!({"duration": "1h"})), "404");
    assert_eq!(node.act("SHOP.localhost/mute", json!({"duration": "1h"})), "200");
    assert_eq!(
        node.act("shop.localhost/check-settings", json!({"path": "/up?a=b", "status": 204})),
        "200"
    );
    eventually("the path is checked", || upstream.has_received("GET /up?a=b "));
    node.restart();
    node.wait_for("/api/sites/shop.localhost", "status 200 instead of 204");
    node.wait_for("/api/sites/shop.localhost", "mutedUntil");
}

#[test]
fn dashboard_can_mute_alerts_list_outages_and_configure_the_uptime_check() {
    let Some(mut browser) = Browser::start() else { return };
    let [upstream, hook] = [(); 2].map(|()| HttpReceiver::start());
    let node = Node::start(&upstream, webhook(&hook), json!({}));
    node.wait_for("/api/sites", "responds with status 200");
    let act = |browser: &mut Browser, selector: &str, action: &str| {
        browser.wait_for(&format!("document.querySelector({selector:?})"));
        browser.evaluate(&format!("document.querySelector({selector:?}).{action}"));
    };
    browser
        .navigate(&format!("http://{}/dashboard/#/sites/shop.localhost", node.ports[1].address()));
    act(&mut browser, "[aria-label^=Mute]", "click()");
    act(&mut browser, ".action-dialog .main", "click()");
    act(&mut browser, "[name=token]", "value = 's3cret'");
    act(&mut browser, ".action-dialog .main", "click()");
    browser.wait_for_text("Muted until");
    upstream.respond_with(404);
    node.wait_for("/api/sites/shop.localhost/outages", "It used to succeed");
    node.wait_for("/api/notifications", r#""messages":[]"#);

    act(&mut browser, "[aria-label^=Unmute]", "click()");
    hook.expect(&[DOWN]);
    browser.wait_for_text("so far");
    act(&mut browser, ".monitoring [aria-label^=Change]", "click()");
    act(&mut browser, "[name=mode]", "value = 'request'");
    act(&mut browser, "[name=mode]", "dispatchEvent(new Event('change'))");
    act(&mut browser, "[name=status]", "value = '404'");
    act(&mut browser, ".action-dialog .main", "click()");
    browser.wait_for_text("must return 404");
    hook.expect(&[DOWN, RECOVERED]);
    node.wait_for("/api/sites/shop.localhost/outages", r#""end":"#);
    assert_eq!(browser.evaluate("document.querySelectorAll('.outages tbody tr').length"), 1);
}
