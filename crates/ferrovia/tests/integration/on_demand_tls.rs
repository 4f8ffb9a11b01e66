//! On-demand TLS: certificates issued at the first handshake.

use std::collections::HashSet;
use std::time::{Duration, Instant};
use std::{fs, thread};

use serde_json::json;
use testkit::ports::ReservedPort;
use testkit::temp_dir::TempDir;
use testkit::wait::{eventually_within, wait_for};

use crate::binary::ferrovia_command;
use crate::custom_domains::{
    Application, Pair, Visit, lead_visitors, openssl, order, start, start_control_node,
    start_data_node, visit, visit_at,
};
use crate::pebble::{Authority, LIMIT};

const ONE: &str = "198.51.100.1";

/// The names of orders, as the authority has seen them.
fn orders(authority: &Authority) -> usize {
    authority.pebble.read_log().matches("Added order").count()
}

#[test]
fn concurrent_handshakes_share_one_order_and_the_result_is_cached() {
    let Some(authority) = Authority::start("on-demand", 7_776_000, 0) else { return };
    let application = Application::start();
    let mut proxy = start(&authority, &application, &json!({}), &json!({}));
    // The router that names its host has its certificate in advance, and nobody is asked.
    authority.wait_for_certificate("listed.example", &mut proxy);
    let visits = thread::scope(|scope| {
        let visitors: Vec<_> =
            (0..200).map(|_| scope.spawn(|| visit(&authority, "shop.example", ONE))).collect();
        visitors.into_iter().map(|it| it.join().expect("a visitor")).collect::<Vec<_>>()
    });
    assert!(visits.iter().all(|visit| *visit == Visit::Page), "{visits:?}\n{}", proxy.read_log());
    assert_eq!((application.requests().len(), application.request_count("shop.example")), (1, 1));
    assert_eq!(orders(&authority), 2, "{}", authority.pebble.read_log());

    // One certificate for two names.
    assert_eq!(visit(&authority, "both.blog.example", ONE), Visit::Page, "{}", proxy.read_log());
    assert_eq!(visit(&authority, "blog.example", ONE), Visit::Page);
    assert_eq!((application.request_count("blog.example"), orders(&authority)), (0, 3));

    // Nobody is asked about these, and nobody is scared.
    assert_eq!(visit(&authority, "plain.example", ONE), Visit::Default);
    assert_eq!(visit(&authority, "intranet", ONE), Visit::Default);
    assert_eq!(visit(&authority, "no-shop.example", ONE), Visit::Refused);
    let said = openssl(&authority, "no-shop.example");
    assert!(said.contains("unrecognized name") && said.contains("alert number 112"), "{said}");
    assert_eq!(
        (application.request_count("no-shop.example"), application.requests().len()),
        (1, 3)
    );
    assert_eq!(orders(&authority), 3);

    // While the application is away, what is stored works, also after a start.
    proxy.stop().expect("an end");
    application.set_status(503);
    let mut proxy = start(&authority, &application, &json!({}), &json!({}));
    authority.wait_for_certificate("listed.example", &mut proxy);
    assert_eq!(visit(&authority, "shop.example", ONE), Visit::Page);
    assert_eq!(visit(&authority, "blog.example", ONE), Visit::Page);
    assert_eq!((application.requests().len(), orders(&authority)), (3, 3));
    assert_eq!(visit(&authority, "new.example", ONE), Visit::Refused);
    eventually_within("the reason", LIMIT, || proxy.read_log().contains("status 503"));
    application.set_status(0);
    eventually_within("a page", Duration::from_secs(12), || {
        visit(&authority, "new.example", ONE) == Visit::Page
    });
}

#[test]
fn slow_ca_delays_a_handshake_only_until_the_wait_timeout() {
    let Some(authority) = Authority::start("on-demand-slow", 7_776_000, 4) else { return };
    let application = Application::start();
    let mut proxy = start(&authority, &application, &json!({"wait": "1s"}), &json!({}));
    authority.wait_for_certificate("listed.example", &mut proxy);
    // It takes up to four seconds, and sometimes none.
    let names: Vec<String> = (0..20).map(|number| format!("shop-{number}.example")).collect();
    let mut begun = Instant::now();
    let slow = names.iter().position(|name| {
        begun = Instant::now();
        visit(&authority, name, ONE) == Visit::Refused
    });
    let (waited, slow) = (begun.elapsed(), slow.expect("a slow order"));
    assert!((1000..2000).contains(&waited.as_millis()), "{waited:?}");
    eventually_within("a page", LIMIT, || visit(&authority, &names[slow], ONE) == Visit::Page);
    assert_eq!((application.request_count(&names[slow]), orders(&authority)), (1, slow + 2));
}

#[test]
fn random_sni_flood_does_not_block_legitimate_clients() {
    let Some(authority) = Authority::start("on-demand-flood", 7_776_000, 0) else { return };
    let application = Application::start();
    let mut proxy = start(&authority, &application, &json!({}), &json!({}));
    authority.wait_for_certificate("listed.example", &mut proxy);
    let before = orders(&authority);
    let begun = Instant::now();
    thread::scope(|scope| {
        for client in 0..40_usize {
            let authority = &authority;
            // Some strangers have a network of their own.
            let address = format!("203.0.113.{}", client % 4);
            scope.spawn(move || {
                for number in 0..75 {
                    let name = format!("no-{client}-{number}.example");
                    assert_eq!(visit(authority, &name, &address), Visit::Refused, "{name}");
                }
            });
        }
        let begun = Instant::now();
        assert_eq!(visit(&authority, "shop.example", ONE), Visit::Page);
        assert!(begun.elapsed() < Duration::from_secs(5), "{:?}", begun.elapsed());
        assert_eq!(visit(&authority, "plain.example", ONE), Visit::Default);
    });
    let asked = application.requests();
    let names: HashSet<&str> = asked.iter().map(|(_, name)| &**name).collect();
    assert_eq!(names.len(), asked.len(), "each name once");
    let seconds = begun.elapsed().as_secs_f64();
    assert!((asked.len() as f64) < 100.0 * seconds + 50.0, "{} in {seconds} s", asked.len());
    assert_eq!(orders(&authority), before + 1);
}

#[test]
fn domain_resolving_elsewhere_is_not_ordered_and_is_reported() {
    let Some(authority) = Authority::start("on-demand-away", 7_776_000, 0) else { return };
    let application = Application::start();
    lead_visitors(&authority);
    authority.misdirect_dns("away.example");
    let mut proxy = start(&authority, &application, &json!({}), &json!({}));
    authority.wait_for_certificate("listed.example", &mut proxy);
    assert_eq!(visit(&authority, "away.example", ONE), Visit::Refused);
    assert_eq!((application.request_count("away.example"), orders(&authority)), (1, 1));
    assert_eq!(visit(&authority, "no-shop.example", ONE), Visit::Refused);
    let entry = |domain: &str| {
        let listed = order(&authority, "GET", &format!("?domain={domain}"), "").1;
        assert!(listed.as_array().is_some_and(|all| all.len() == 1), "{domain}: {listed}");
        listed[0].clone()
    };
    let away = entry("away.example");
    assert_eq!((&away["status"], &away["resolver"]), (&json!("refused"), &json!("customers")));
    assert_eq!(away["why"], "away.example resolves to 127.0.0.2, which is not this proxy");
    assert!(away["nextTry"].is_string());
    let refused = entry("no-shop.example")["why"].clone();
    assert_eq!(refused, "onDemand.ask denied no-shop.example with status 404");

    // An operator need not wait for the first visitor, and the application is not asked.
    let names = ["shop.example", "www.shop.example"];
    let wanted = json!({"resolver": "customers", "domains": names}).to_string();
    let (status, entry_of_order) = order(&authority, "POST", "", &wanted);
    assert_eq!((status, &entry_of_order["status"]), (202, &json!("ordering")));
    let valid = wait_for("a certificate", LIMIT, || {
        let entry = order(&authority, "GET", "?domain=www.shop.example", "").1[0].clone();
        Ok((entry["status"] == "valid").then_some(entry))
    });
    let valid = valid.unwrap_or_else(|error| panic!("{error:#}\n{}", proxy.read_log()));
    assert_eq!(valid["names"], json!(names));
    assert_eq!(visit(&authority, "shop.example", ONE), Visit::Page);
    assert_eq!((application.request_count("shop.example"), orders(&authority)), (0, 2));
    // Those that are good and on demand are not in the whole list, but counted: there may be a hundred thousand.
    let demands = authority.get_api("/api/certificates/demands");
    let counts =
        json!({"resolver": "customers", "valid": 3, "ordering": 0, "waiting": 0, "refused": 2});
    assert_eq!(demands, json!({"resolvers": [counts], "overdue": []}));
    let all = order(&authority, "GET", "", "").1;
    let shown: Vec<&str> =
        all.as_array().into_iter().flatten().filter_map(|it| it["names"][0].as_str()).collect();
    assert_eq!(shown, ["listed.example", "away.example", "no-shop.example"]);

    // What is forgotten begins anew, also what was refused.
    for name in ["shop.example", "no-shop.example"] {
        assert_eq!(order(&authority, "DELETE", &format!("?domain={name}"), "").0, 204);
    }
    assert_eq!(order(&authority, "GET", "?domain=shop.example", "").1, json!([]));
    assert_eq!(visit(&authority, "shop.example", ONE), Visit::Page, "{}", proxy.read_log());
    assert_eq!(visit(&authority, "no-shop.example", ONE), Visit::Refused);
    assert_eq!(
        (application.request_count("shop.example"), application.request_count("no-shop.example")),
        (1, 2)
    );
    assert_eq!(orders(&authority), 3);

    let bad = [
        ("POST", "", json!({"resolver": "other", "domains": ["a.example"]}).to_string()),
        ("POST", "", json!({"resolver": "customers", "domains": ["*.example"]}).to_string()),
        ("POST", "", json!({"resolver": "customers", "domains": []}).to_string()),
        ("DELETE", "", String::new()),
        ("DELETE", "?domain=listed.example", String::new()),
    ];
    for (method, query, body) in bad {
        assert_eq!(order(&authority, method, query, &body).0, 400, "{method} {query} {body}");
    }
}

#[test]
fn a_hostname_behind_a_cdn_is_ordered_if_http_reaches_the_proxy() {
    let Some(authority) = Authority::start("on-demand-cdn", 7_776_000, 0) else { return };
    let application = Application::start();
    lead_visitors(&authority);
    let acme = json!({
        "keyType": "EC256",
        "storage": "customers/",
        "caServer": format!("https://127.0.0.1:{}/dir", authority.port.number()),
        "caCertificates": [authority.directory.join("ca.ca.pem")],
        "httpChallenge": {"entryPoint": "web"},
        "onDemand": {"names": ["away.cdn.example", "away.example"]},
    });
    let more = json!({"certificatesResolvers": {"customers": {"acme": acme}}});
    let mut proxy = start(&authority, &application, &json!({}), &more);
    authority.wait_for_certificate("listed.example", &mut proxy);
    assert_eq!(visit(&authority, "away.cdn.example", ONE), Visit::Page, "{}", proxy.read_log());
    // It has the same address, but another origin.
    assert_eq!(visit(&authority, "away.example", ONE), Visit::Refused);
    assert_eq!(orders(&authority), 2, "{}", authority.pebble.read_log());
}

#[test]
fn untrusted_certificate_of_a_previous_ca_is_replaced() {
    let Some(authority) = Authority::start("on-demand-staging", 7_776_000, 0) else { return };
    let application = Application::start();
    let mut proxy = start(&authority, &application, &json!({}), &json!({}));
    authority.wait_for_certificate("listed.example", &mut proxy);
    assert_eq!(visit(&authority, "shop.example", ONE), Visit::Page, "{}", proxy.read_log());
    proxy.stop().expect("an end");
    let list = |path| fs::read_dir(path).into_iter().flatten().flatten().map(|it| it.path());
    let ca_host = format!("127.0.0.1:{}", authority.port.number());
    for file in list(authority.directory.join("ferrovia/customers")).flat_map(list) {
        let text = fs::read_to_string(&file).unwrap_or_default();
        if text.contains("shop.example") {
            fs::write(&file, text.replace(&ca_host, "staging.example")).expect("a file");
        }
    }

    let _proxy = start(&authority, &application, &json!({}), &json!({}));
    eventually_within("a new order", LIMIT, || orders(&authority) == 3);
}

#[test]
fn certificate_expires_if_the_ask_endpoint_denies_renewal() {
    let Some(authority) = Authority::start("on-demand-renewal", 9, 0) else { return };
    let application = Application::start();
    let mut proxy = start(&authority, &application, &json!({}), &json!({}));
    authority.wait_for_certificate("listed.example", &mut proxy);
    assert_eq!(visit(&authority, "shop.example", ONE), Visit::Page, "{}", proxy.read_log());
    let asked = |times: usize| {
        eventually_within("a question", LIMIT, || {
            application.request_count("shop.example") >= times
        });
    };
    asked(2);
    application.set_status(410);
    asked(3);
    eventually_within("the end", LIMIT, || {
        visit(&authority, "shop.example", ONE) == Visit::Refused
    });
    eventually_within("the reason", LIMIT, || {
        proxy.read_log().contains("the domain is no longer allowed")
    });
}

#[test]
fn two_nodes_share_certificates_and_survive_a_node_failure() {
    let Some(authority) = Authority::start("on-demand-pair", 7_776_000, 3) else { return };
    let application = Application::start();
    let mut pair = Pair::start(&authority, &application, &json!({}));
    for host in ["127.0.0.1", "127.0.0.2"] {
        pair.wait_for_certificate(&authority, host, "listed.example");
    }
    // The node with the visitor asks, and whichever node orders, both have the certificate.
    let visit = |host: &str, name: &str| visit_at(&authority, host, name, ONE);
    assert_eq!(visit("127.0.0.2", "shop.example"), Visit::Page, "{}", pair.logs());
    assert_eq!(visit("127.0.0.1", "shop.example"), Visit::Page, "{}", pair.logs());
    assert_eq!((application.request_count("shop.example"), orders(&authority)), (1, 2));

    // One node is killed during an order, whosever that is.
    let begun = Instant::now();
    thread::scope(|scope| {
        scope.spawn(|| visit("127.0.0.1", "late.example"));
        eventually_within("an order", LIMIT, || orders(&authority) > 2);
        pair.kill_first();
        authority.misdirect_dns("late.example");
    });
    eventually_within("a page at the other node", Duration::from_secs(30), || {
        visit("127.0.0.2", "late.example") == Visit::Page
    });
    assert!(begun.elapsed() < Duration::from_secs(30) && orders(&authority) <= 4);

    // What a node has missed it gets from the other, while the application is away.
    application.set_status(503);
    pair.start_first(&authority, &application);
    pair.wait_for_certificate(&authority, "127.0.0.1", "listed.example");
    assert_eq!(visit("127.0.0.1", "late.example"), Visit::Page, "{}", pair.logs());
}

#[test]
fn hourly_order_limit_is_shared_across_nodes() {
    let Some(authority) = Authority::start("on-demand-pace", 7_776_000, 0) else { return };
    let application = Application::start();
    let pair = Pair::start(&authority, &application, &json!({"newPerHour": 2, "wait": "5s"}));
    for host in ["127.0.0.1", "127.0.0.2"] {
        pair.wait_for_certificate(&authority, host, "listed.example");
    }
    // Whichever node orders them.
    for (host, name) in [("127.0.0.1", "one.example"), ("127.0.0.2", "two.example")] {
        assert_eq!(visit_at(&authority, host, name, ONE), Visit::Page, "{}", pair.logs());
    }
    for (host, name) in [("127.0.0.1", "three.example"), ("127.0.0.2", "four.example")] {
        assert_eq!(visit_at(&authority, host, name, ONE), Visit::Refused, "{}", pair.logs());
    }
    assert_eq!(orders(&authority), 3, "{}", authority.pebble.read_log());
    let waiting = order(&authority, "GET", "?domain=three.example", "").1[0].clone();
    let why = "the limit of 2 certificates for new domains per hour is reached: see newPerHour";
    assert_eq!((&waiting["status"], &waiting["why"]), (&json!("waiting"), &json!(why)));
}

#[test]
fn data_node_serves_certificates_ordered_by_control_nodes() {
    let Some(authority) = Authority::start("on-demand-data", 7_776_000, 0) else { return };
    let application = Application::start();
    lead_visitors(&authority);
    let port = ReservedPort::reserve().expect("a free port");
    let mut control = start_control_node(&authority, &application, &port);
    authority.wait_for_certificate("listed.example", &mut control);
    let data = start_data_node(&authority, &port);
    let visit = |name: &str| visit_at(&authority, "127.0.0.2", name, ONE);
    let served = wait_for("the data node", LIMIT, || {
        Ok(authority.served_certificate_at("127.0.0.2", "listed.example").map(drop))
    });
    served.unwrap_or_else(|error| panic!("{error:#}\n{}", data.read_log()));
    // One leads to the control node, the other to the data node: both are here.
    let logs = || format!("{}\n{}", control.read_log(), data.read_log());
    assert_eq!(visit("shop.example"), Visit::Page, "{}", logs());
    assert_eq!(visit("data.example"), Visit::Page, "{}", logs());
    assert_eq!(visit("no-shop.example"), Visit::Refused);
    assert_eq!(visit("plain.example"), Visit::Default);
    assert_eq!(
        (application.request_count("shop.example"), application.request_count("no-shop.example")),
        (1, 1)
    );
    assert_eq!(orders(&authority), 3, "{}", logs());

    // What it has got it keeps, also when it is alone and was started again.
    control.stop().expect("an end");
    data.stop().expect("an end");
    let _data = start_data_node(&authority, &port);
    eventually_within("a page", LIMIT, || visit("shop.example") == Visit::Page);
    assert_eq!(visit("new.example"), Visit::Refused);
}

#[test]
fn check_reports_a_permissive_or_unreachable_ask_endpoint() {
    let application = Application::start();
    let folder = TempDir::new("on-demand-check");
    let ask = format!("http://{}/allowed", application.address);
    let acme = json!({"storage": "customers/", "tlsChallenge": {}, "onDemand": {"ask": ask}});
    let configuration = json!({
        "entryPoints": {"websecure": {"address": ":443"}},
        "certificatesResolvers": {"customers": {"acme": acme}},
    });
    folder.write("ferrovia.yml", configuration.to_string());
    let check = |status: u16| {
        application.set_status(status);
        let mut command = ferrovia_command();
        let output = command.args(["check", "--configFile=ferrovia.yml"]).current_dir(&folder.0);
        let output = output.output().expect("the program runs");
        assert!(output.status.success(), "warnings stop nobody");
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    for (status, expected) in
        [(200, Some("ask-allows-everything")), (503, Some("ask-unreachable")), (404, None)]
    {
        let said = check(status);
        let codes = ["ask-allows-everything", "ask-unreachable"];
        let found = codes.into_iter().find(|code| said.contains(code));
        assert_eq!(found, expected, "{status}: {said}");
    }
    let asked = application.requests();
    assert!(asked.iter().all(|(_, name)| name.len() == 28 && name.ends_with(".invalid")));
}
