use super::*;

const COUNT: &str = "SecAction id:2,phase:1,pass,setvar:ip.n=+1";
const LIMIT: &str = "SecRule IP:N \"@gt 2\" id:3,phase:1,deny,status:429";

fn from(client: u8, seconds: u64) -> Request<'static> {
    Request { client, seconds, ..get("/") }
}

#[test]
fn ip_collection_counts_per_client_unless_initcol_sets_shared_key() {
    let (a, b) = (from(1, 0), from(2, 0));
    let expected = [(a, 200), (a, 200), (b, 200), (a, 429), (b, 200)];
    check(&[COUNT, LIMIT], &expected);
    check(&["SecAction id:1,phase:1,initcol:ip=%{REMOTE_ADDR}", COUNT, LIMIT], &expected);
    let shared = "SecAction id:1,phase:1,initcol:ip=all";
    check(&[shared, COUNT, LIMIT], &[(a, 200), (a, 200), (b, 429)]);
}

#[test]
fn initcol_setsid_setuid_and_setrsc_apply_before_setvar_in_same_rule() {
    for (open, name) in [
        ("initcol:global=", "global"),
        ("initcol:resource=", "resource"),
        ("setrsc:", "resource"),
        ("setsid:", "session"),
        ("setuid:", "user"),
    ] {
        let count = format!("SecAction id:1,phase:1,{open}%{{ARGS.k}},setvar:{name}.n=+1");
        let limit = format!("SecRule {name}:/^n$/ \"@gt 1\" id:2,phase:1,deny");
        check(&[&count, &limit], &[(get("/?k=a"), 200), (get("/?k=b"), 200), (get("/?k=A"), 403)]);
    }
}

#[test]
fn variables_expire_and_can_be_removed() {
    let start = "SecRule &IP:n \"@eq 0\" id:1,phase:1,pass,setvar:ip.n=0,expirevar:ip.n=60";
    let reset = "SecRule ARGS:reset . id:4,phase:5,pass,setvar:!ip.n";
    let at = |seconds| from(1, seconds);
    let resetting = Request { target: "/?reset=1", ..at(62) };
    check(
        &[start, COUNT, LIMIT, reset],
        &[
            (at(0), 200),
            (at(1), 200),
            (at(59), 429),
            (at(60), 200),
            (at(61), 200),
            (resetting, 429),
            (at(63), 200),
        ],
    );
}

#[test]
fn collections_survive_reload_per_web_app_id() {
    let old = Site::new(&[COUNT]);
    (0..3).for_each(|_| assert_eq!(old.status(get("/")), 200));
    let reloaded = |lines: &[&str]| Site { store: old.store.clone(), ..Site::new(lines) };
    assert_eq!(reloaded(&[LIMIT]).status(get("/")), 429);
    assert_eq!(reloaded(&["SecWebAppId other", LIMIT]).status(get("/")), 200);
}

#[test]
fn concurrent_setvar_increments_are_all_counted() {
    let site = Site::new(&[COUNT, "SecRule ARGS:n \"@streq %{ip.n}\" id:3,phase:1,deny"]);
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| (0..250).for_each(|_| assert_eq!(site.status(get("/")), 200)));
        }
    });
    assert_eq!(site.status(get("/?n=1001")), 403);
}

#[test]
fn oversized_collection_value_returns_413_and_still_increments_counter() {
    let store = "SecAction id:1,phase:2,pass,setvar:ip.last=%{ARGS.a}";
    let large = format!("/?a={}", "a".repeat(9000));
    let expected = [413, 413, 413, 429].map(|status| (get(&large), status));
    let count = COUNT.replace("phase:1", "phase:5");
    check(&[store, &count, LIMIT], &expected);
    let expected = [200, 200, 200, 429].map(|status| (get(&large), status));
    check(&[&store.replace("phase:2", "phase:5"), &count, LIMIT], &expected);
}

#[test]
fn later_initcol_keeps_already_opened_collection() {
    let core = "SecAction id:901320,phase:1,pass,initcol:ip=%{REMOTE_ADDR}_agent";
    let expected = [200, 200, 200, 429].map(|status| (get("/"), status));
    check(&[LIMIT, &COUNT.replace("phase:1", "phase:5"), core], &expected);
}
