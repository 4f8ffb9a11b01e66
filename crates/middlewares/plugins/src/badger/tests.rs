use std::rc::Rc;

use exchange::{
    ClientConnectionInfo, ProxyError, RedisHandle, RedisScript, RedisScriptError, ServiceHandle,
    SubrequestClient,
};

use super::*;
use crate::fixture::{self, StubService};

fn badger(context: &mut StubService) -> Badger {
    let settings = settings::Badger {
        api_base_url: "http://pangolin:3001/api/v1".to_owned(),
        user_session_cookie_name: "p_session".to_owned(),
        resource_session_request_param: "p_request".to_owned(),
        ..settings::Badger::default()
    };
    Badger::new(&settings, context).expect("good settings")
}

/// Gives the header fields that a server gets of a request which Pangolin lets pass, but for the client's address.
async fn passed(verdict: &'static str, fields: &[(&'static str, &str)]) -> Vec<String> {
    let mut pangolin = StubService(200, verdict);
    let badger = badger(&mut pangolin);
    let mut exchange = fixture::exchange("192.0.2.7", "/", fields, pangolin);
    let flow = badger.on_request(&mut exchange, &mut None).await;
    assert!(matches!(flow, MiddlewareFlow::Continue));
    exchange.request.headers.remove("x-real-ip");
    fixture::header_lines(&exchange.request.headers)
}

/// Pangolin, which takes each token once.
struct Pangolin(&'static str);

impl SubrequestClient for Pangolin {
    fn call<'a>(
        &'a self,
        _service: &'a ServiceHandle,
        _connection: &'a Rc<ClientConnectionInfo>,
        request: Request,
    ) -> LocalFuture<'a, Result<Response, ProxyError>> {
        let used = r#"{"data": null, "success": false, "error": true, "status": 401}"#;
        ready(Ok(match request.path().ends_with("/exchange-session") {
            true => Response::with_body(StatusCode::UNAUTHORIZED, used),
            false => Response::with_body(StatusCode::OK, self.0),
        }))
    }

    fn run_redis_script<'a>(
        &'a self,
        _redis: &'a RedisHandle,
        _script: &'a RedisScript,
        _key: &'a [u8],
        _arguments: &'a [String],
    ) -> LocalFuture<'a, Result<Vec<String>, RedisScriptError>> {
        unreachable!("no Redis is named")
    }
}

#[tokio::test]
async fn used_session_token_is_stripped_and_request_verified_normally() {
    let badger = badger(&mut StubService(200, ""));
    let open = async |verdict: &'static str| {
        let target = "/a?b=c&p_request=used";
        let mut exchange = fixture::exchange("192.0.2.7", target, &[], StubService(200, ""));
        exchange.subrequest_client = Rc::new(Pangolin(verdict));
        let flow = badger.on_request(&mut exchange, &mut None).await;
        (flow, exchange.request.target.as_str().to_owned())
    };
    let (flow, target) = open(r#"{"data": {"valid": true}}"#).await;
    assert!(matches!(flow, MiddlewareFlow::Continue));
    assert_eq!(target, "/a?b=c");
    let login = r#"{"data": {"valid": false, "redirectUrl": "https://login.test/"}}"#;
    let (MiddlewareFlow::Respond(response), _) = open(login).await else {
        panic!("nobody has logged in")
    };
    assert_eq!(response.headers[LOCATION], "https://login.test/");
}

#[tokio::test]
async fn client_cannot_spoof_remote_user_headers() {
    let verdict = r#"{"data": {"valid": true, "username": "ann", "role": "guest"}}"#;
    let fields =
        [("Remote-User", "root"), ("Remote_User", "root"), ("Remote_Role", "admin"), ("A", "b")];
    assert_eq!(passed(verdict, &fields).await, ["a: b", "remote-user: ann", "remote-role: guest"]);
}

#[tokio::test]
async fn only_session_cookie_is_stripped_beside_non_ascii_cookies() {
    let verdict = r#"{"data": {"valid": true}}"#;
    let fields = [("Cookie", "city=Köln; p_session=secret; a=b")];
    assert_eq!(passed(verdict, &fields).await, ["cookie: city=Köln; a=b"]);
}

#[test]
fn path_is_decoded_and_normalized_for_pangolin() {
    let check = |path: &str, expected: &str| assert_eq!(normalize_path(path), expected, "{path}");
    check("/a/b/", "/a/b/");
    check("/admin%2Fusers", "/admin/users");
    check("/%C3%BCber/x", "/über/x");
    check("/public%2F..%2Fadmin", "/admin");
    check("/%2e%2e/a%2F.", "/a/");
    check("/a//b%20c", "/a//b c");
}
