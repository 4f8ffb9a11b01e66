//! The figures and causes of one site, in a real browser.

use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use serde_json::{Value, json};
use testkit::browser::Browser;
use testkit::running_proxy::RunningProxy;
use testkit::temp_dir::TempDir;
use testkit::wait::eventually;

use super::{add_site, await_match, await_output, open, read};
use crate::binary::ferrovia;
use crate::machine_drain::fixture::{Machine, proxy, routes, send};

#[track_caller]
fn await_history(site: &RunningProxy, query: &str, expected: u64) {
    eventually(&format!("{query} has {expected} requests"), || {
        let history = read(site, &format!("/api/traffic/history?{query}"));
        let steps = history["requests"].as_array().into_iter().flatten();
        steps.filter_map(Value::as_u64).sum::<u64>() == expected
    });
}

#[test]
fn hanging_request_is_found_by_its_server_and_its_age() {
    let Some(mut browser) = Browser::start() else { return };
    let (one, two) = (Machine::start("one"), Machine::start("two"));
    let site = proxy(&routes(&[one.url(), two.url()], json!({})))
        .api(json!({"requests": {"anonymousPaths": true}}))
        .start();
    for (host, path) in [("a.test", "/"), ("a.test", "/other"), ("unknown.test", "/lost")] {
        site.get(host, path);
    }
    let _hanging = send(site.web(), "GET /hang", "");
    open(&mut browser, &site, &format!("requests?server={}&minDuration=500", one.address));
    browser.click_when_present(".in-flight:not([hidden]) summary");
    await_match(&mut browser, ".in-flight", &format!("a.test/hang[^]*at {}", one.address));
    let mut search = |field: &str, text: &str, expected: &str| {
        let input = format!("document.querySelector('[name={field}]')");
        browser.evaluate(&format!(
            "{input}.value = '{text}'; {input}.dispatchEvent(new Event('input'))"
        ));
        await_match(&mut browser, ".in-flight", expected);
    };
    search("server", &two.address, "none is older than a second");
    search("status", "5xx", "not known for this search");

    // The timings name the time since the start, and a path leads only to its own requests.
    open(&mut browser, &site, "sites/a.test");
    await_match(&mut browser, ".site-timings", r"in the last \d+ (s|min)[^]*/other");
    browser.click_when_present(".path-name[href*='exactPath=%2F&']");
    await_match(&mut browser, ".request-columns", "^1 request in memory");

    open(&mut browser, &site, "requests?status=404");
    browser.click_when_present(".request-table button");
    browser.wait_for("document.querySelector(`.request-reason a[href*='unknown.test%2Flost']`)");
}

#[test]
fn failing_path_is_named_and_listed_once_and_its_recovery_is_an_event() {
    let Some(mut browser) = Browser::start() else { return };
    let (main, docs) = (Machine::start("main"), Machine::start("docs"));
    let mut file = routes(&[main.url()], json!({}));
    add_site(&mut file, "docs", "Host(`a.test`) && PathPrefix(`/docs`)", &[docs.url()]);
    let timers =
        json!({"alerts": {"delay": "3s"}, "siteChecks": {"sites": "all", "interval": "1s"}});
    let site = proxy(&file).settings(timers).start();
    eventually("a check has passed", || {
        read(&site, "/api/sites/a.test")["request"]["state"] == "ok"
    });
    docs.is_failing.store(true, Ordering::Relaxed);
    eventually("an alert is open", || {
        site.get("a.test", "/docs");
        read(&site, "/api/notifications")["open"][0]["severity"] == "error"
    });
    open(&mut browser, &site, "sites");
    await_match(&mut browser, ".sites", &format!(r"The problem is at\s+{} of docs", docs.address));
    await_output(&site, "status", &format!("the problem is at {}", docs.url()));
    open(&mut browser, &site, "");
    await_match(&mut browser, ".attention", "a.test");
    let rows = "document.querySelectorAll('.attention [data-code^=upstream]').length";
    assert_eq!(browser.evaluate(rows), 1, "{}", read(&site, "/api/alerts"));

    docs.is_failing.store(false, Ordering::Relaxed);
    let mut events = Value::Null;
    eventually("the recovery is an event", || {
        site.get("a.test", "/docs");
        events = read(&site, "/api/journal");
        events.to_string().contains("has recovered")
    });
    let mut oldest_first = events.as_array().expect("a list").iter().rev();
    let first = oldest_first.find(|it| it.to_string().contains("has recovered")).expect("an event");
    assert_eq!(first["event"], "recovery");
    await_match(&mut browser, ".changes", "has recovered. The alert ends if that lasts.");
}

#[test]
fn figures_do_not_pass_to_a_site_or_a_trial_that_reuses_a_name() {
    let Some(mut browser) = Browser::start() else { return };
    let (production, staging) = (Machine::start("old"), Machine::start("new"));
    let trial = |hostname: &str, since: SystemTime| {
        let since = util::rfc3339::format(util::unix_seconds(since).cast_signed());
        let servers = |machine: &Machine| json!({"servers": [{"url": machine.url()}]});
        let sides = [json!({"name": "blue", "weight": 1}), json!({"name": "green", "weight": 1})];
        json!({"http": {
            "routers": {"r": {"rule": format!("Host(`{hostname}`)"), "service": "split"}},
            "services": {
                "split": {
                    "description": format!("Staging of a site. Since {since}"),
                    "weighted": {"services": sides, "sticky": {"cookie": {}}},
                },
                "blue": {"loadBalancer": servers(&production)},
                "green": {"description": "Staging servers.", "loadBalancer": servers(&staging)},
            },
        }})
        .to_string()
    };
    let data = TempDir::new("figures");
    let start = |routes: &str| {
        ferrovia().settings(json!({"dataDir": data.join("data")})).routes(routes).start()
    };
    let mut site = start(&trial("old.test", SystemTime::now()));
    staging.is_failing.store(true, Ordering::Relaxed);
    (0..10).for_each(|_| _ = site.get("old.test", "/"));
    await_history(&site, "site=old.test", 10);

    // Times have whole seconds, so the new trial must begin in a later one.
    let since = SystemTime::now() + Duration::from_secs(1);
    eventually("a second has passed", || SystemTime::now() > since);
    staging.is_failing.store(false, Ordering::Relaxed);
    let routes = trial("new.test", since);
    site.apply_file("r.yml", &routes);
    (0..4).for_each(|_| _ = site.get("new.test", "/"));
    await_history(&site, "router=r@file", 14);
    assert_eq!(read(&site, "/api/sites/new.test")["traffic"]["errorsPerSecond"], 0.0);

    // The live series ends with the process. The one of the next must begin well after the trial.
    eventually("a step has passed", || SystemTime::now() > since + Duration::from_secs(4));
    site.signal("TERM");
    site.wait_for_exit();
    let site = start(&routes);
    await_history(&site, "site=new.test&days=1", 4);
    open(&mut browser, &site, "sites/new.test");
    await_match(&mut browser, ".site-staging", r"Requests\s+2\s+2\s+5xx errors\s+0 %\s+0 %");
    await_match(&mut browser, ".site-facts", r"\b4 today");
}
