use testkit::temp_dir::TempDir;

use super::*;
use crate::fixture::{self, FakeBuildContext};

const SHA_PASSWORD: &str = "{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=";

fn settings(users: &[&str]) -> config::dynamic::BasicAuth {
    config::dynamic::BasicAuth {
        users: users.iter().map(|user| (*user).into()).collect(),
        ..config::dynamic::BasicAuth::default()
    }
}

fn build(settings: &config::dynamic::BasicAuth) -> Result<BasicAuth, String> {
    BasicAuth::new(settings, &mut FakeBuildContext::default())
}

fn ask(middleware: &BasicAuth, authorization: &str) -> (Exchange, Option<Response>) {
    let mut exchange = fixture::exchange("GET", "http://h/");
    exchange.request.headers = fixture::headers(&[
        ("Authorization", authorization),
        ("X-User", "forged"),
        ("X_User", "forged"),
    ]);
    let answer = fixture::run_async_request_phase(middleware, &mut exchange, &mut None);
    (exchange, answer)
}

fn basic(credentials: &str) -> String {
    format!("Basic {}", STANDARD.encode(credentials))
}

fn check(middleware: &BasicAuth, authorization: &str, user: Option<&str>, passes: bool) {
    let (exchange, answer) = ask(middleware, authorization);
    assert_eq!(answer.is_none(), passes, "{authorization}");
    assert_eq!(exchange.record.user.as_deref(), user);
}

#[test]
fn correct_password_is_accepted_and_wrong_password_or_unknown_user_is_denied() {
    let bcrypt = bcrypt::hash("secret", 4).expect("a hash");
    let slow = format!("slow:{bcrypt}");
    let md5 = "md5:$apr1$H6uskkkW$IgXLP6ewTrSuBkTrqE8wj/";
    let quick = format!("quick:{SHA_PASSWORD}");
    let middleware = build(&settings(&[&slow, md5, &quick])).expect("valid users");
    for (credentials, user, passes) in [
        ("quick:password", "quick", true),
        ("quick:wrong", "quick", false),
        ("slow:secret", "slow", true),
        // Remembered now.
        ("slow:secret", "slow", true),
        ("slow:password", "slow", false),
        ("md5:test", "md5", true),
        ("md5:wrong", "md5", false),
        ("nobody:password", "nobody", false),
        ("nobody:secret", "nobody", false),
    ] {
        check(&middleware, &basic(credentials), Some(user), passes);
    }
}

/// CVE-2026-32595 and CVE-2026-41263 of Traefik: who is answered sooner learns which users there are.
#[test]
fn a_user_who_does_not_exist_takes_as_long_as_a_wrong_password() {
    let bcrypt = bcrypt::hash("secret", 9).expect("a hash");
    let middleware = build(&settings(&[&format!("ann:{bcrypt}")])).expect("valid users");
    let time = |credentials: &str| {
        let begin = std::time::Instant::now();
        check(&middleware, &basic(credentials), credentials.split(':').next(), false);
        begin.elapsed()
    };
    let (wrong, unknown) = (time("ann:wrong"), time("nobody:wrong"));
    assert!(unknown > wrong / 8, "{unknown:?}, {wrong:?}");
}

#[test]
fn scheme_is_case_insensitive_and_malformed_header_is_denied() {
    let quick = format!("u:{SHA_PASSWORD}");
    let middleware = build(&settings(&[&quick])).expect("valid users");
    check(&middleware, &basic("u:password").replace("Basic", "basic"), Some("u"), true);
    check(&middleware, "Basic", Some(""), false);
    check(&middleware, "Basic !!!", Some(""), false);
    check(&middleware, "Bearer dTpwYXNzd29yZA==", Some(""), false);
    check(&middleware, &basic("no colon"), Some(""), false);
}

#[test]
fn unauthorized_response_matches_traefik() {
    let quick = format!("u:{SHA_PASSWORD}");
    let refusal = |realm: &str| {
        let settings =
            config::dynamic::BasicAuth { realm: realm.to_owned(), ..settings(&[&quick]) };
        let middleware = build(&settings).expect("valid users");
        ask(&middleware, "").1.map(fixture::format_response)
    };
    assert_eq!(
        refusal("").as_deref(),
        Some(
            "401\ncontent-type: text/plain\nwww-authenticate: Basic realm=\"traefik\"\n\
             401 Unauthorized\n"
        )
    );
    assert!(refusal("mine").is_some_and(|told| told.contains("Basic realm=\"mine\"")));
}

#[test]
fn user_header_is_set_and_authorization_removed() {
    let settings = config::dynamic::BasicAuth {
        header_field: "X-User".to_owned(),
        remove_header: true,
        ..settings(&[&format!("u:{SHA_PASSWORD}")])
    };
    let middleware = build(&settings).expect("valid users");
    let (exchange, answer) = ask(&middleware, &basic("u:password"));
    assert!(answer.is_none());
    assert_eq!(fixture::header_lines(&exchange.request.headers), ["x-user: u"]);
}

#[test]
fn inline_users_override_users_file() {
    let folder = TempDir::new("basic-auth");
    let file =
        folder.write("users", format!("# people\n\n  a:{SHA_PASSWORD}  \nb:{SHA_PASSWORD}\n"));
    let settings =
        config::dynamic::BasicAuth { users_file: file.into(), ..settings(&["b:nothing-fits"]) };
    let middleware = build(&settings);
    drop(folder);
    let middleware = middleware.expect("valid users");
    check(&middleware, &basic("a:password"), Some("a"), true);
    check(&middleware, &basic("b:password"), Some("b"), false);
}

#[test]
fn invalid_settings_get_traefik_error_messages() {
    let error = |settings: &config::dynamic::BasicAuth| build(settings).err();
    assert_eq!(error(&settings(&[])).as_deref(), Some("no users found in "));
    assert_eq!(error(&settings(&["abc"])).as_deref(), Some("error parsing BasicUser: abc"));
    assert_eq!(error(&settings(&["a:b:c"])).as_deref(), Some("error parsing BasicUser: a…"));
    let missing = config::dynamic::BasicAuth {
        users_file: "/nonexistent".into(),
        ..config::dynamic::BasicAuth::default()
    };
    assert_eq!(error(&missing).as_deref(), Some("open /nonexistent: no such file or directory"));
}

/// Asks with so many passwords at once; gives how many of the answers have which status. No hash is
/// computed before all have asked, however long that takes.
fn flood(middleware: &BasicAuth, passwords: impl Iterator<Item = String>) -> Vec<(u16, usize)> {
    let mut exchanges: Vec<Exchange> = passwords
        .map(|password| {
            let mut exchange = fixture::exchange("GET", "http://h/");
            let authorization = basic(&format!("u:{password}"));
            exchange.request.headers = fixture::headers(&[("Authorization", &authorization)]);
            exchange
        })
        .collect();
    let requester = Requester::of(&exchanges[0]);
    let mut states: Vec<StageState> = exchanges.iter().map(|_| None).collect();
    let phases = exchanges.iter_mut().zip(&mut states);
    let mut asked: Vec<_> =
        phases.map(|(exchange, state)| middleware.on_request(exchange, state)).collect();
    let mut turns = fixture::block_on(middleware.hash_pool.wait_for_turn(requester));
    let mut counts = std::collections::BTreeMap::new();
    fixture::block_on(std::future::poll_fn(|context| {
        asked.retain_mut(|asked| match asked.as_mut().poll(context) {
            std::task::Poll::Pending => true,
            std::task::Poll::Ready(flow) => {
                let status = match flow {
                    MiddlewareFlow::Respond(response) => response.status.as_u16(),
                    _ => 200,
                };
                *counts.entry(status).or_insert(0) += 1;
                false
            }
        });
        drop(turns.take());
        if asked.is_empty() { std::task::Poll::Ready(()) } else { std::task::Poll::Pending }
    }));
    counts.into_iter().collect()
}

#[test]
fn wrong_password_flood_does_not_block_cached_users() {
    let hash = bcrypt::hash("secret", 4).expect("a hash");
    let mut middleware = build(&settings(&[&format!("u:{hash}")])).expect("valid users");
    middleware.hash_pool = Box::leak(Box::new(BlockingPool::new(1, 20)));
    check(&middleware, &basic("u:secret"), Some("u"), true);
    let wrong = (0..50).map(|number| format!("wrong {number}"));
    let right = (0..50).map(|_| "secret".to_owned());
    assert_eq!(flood(&middleware, wrong.chain(right)), [(200, 50), (401, 20), (503, 30)]);
}

#[test]
fn wrong_password_result_is_cached() {
    let hash = bcrypt::hash("secret", 4).expect("a hash");
    let middleware = build(&settings(&[&format!("u:{hash}")])).expect("valid users");
    let authorization = basic("u:wrong");
    check(&middleware, &authorization, Some("u"), false);
    let mut request = fixture::exchange("GET", "http://a/").request;
    request.headers = fixture::headers(&[("Authorization", &authorization)]);
    let credentials = BasicCredentials::from_request(&request).expect("credentials");
    assert_eq!(middleware.users.load().verify_fast(&credentials), Some(Verdict::Wrong));
}

/// If unknown users shared a result, the second would be denied faster than a user who exists.
#[test]
fn unknown_users_do_not_share_the_check_of_a_password() {
    let hash = bcrypt::hash("secret", 4).expect("a hash");
    let middleware = build(&settings(&[&format!("u:{hash}")])).expect("valid users");
    let cached_verdict = |credentials: &str| {
        let mut request = fixture::exchange("GET", "http://a/").request;
        request.headers = fixture::headers(&[("Authorization", &basic(credentials))]);
        let credentials = BasicCredentials::from_request(&request).expect("credentials");
        middleware.users.load().verify_fast(&credentials)
    };
    check(&middleware, &basic("nobody:guess"), Some("nobody"), false);
    assert_eq!(cached_verdict("nobody:guess"), Some(Verdict::Wrong));
    assert_eq!(cached_verdict("stranger:guess"), None);
    assert_eq!(cached_verdict("u:guess"), None);
}
