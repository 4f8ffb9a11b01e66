//! Password guesses on one site do not stall the logins of another.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use testkit::client::RawClientConnection;

use crate::binary::ferrovia;

/// Both sites share the middleware, and all requests come from one address.
const ROUTES: &str = "http:
  routers:
    r: {rule: Host(`a.test`), service: noop@internal, middlewares: [login]}
    other: {rule: Host(`b.test`), service: noop@internal, middlewares: [login]}
  middlewares:
    login: {basicAuth: {users: ['ann:$2b$08$PssOAzjqz9GS9zWCJ5uSw.FmDyik2se53D90s7cUP5nYVjgH2iCle']}}
";

#[test]
fn login_on_another_site_overtakes_queued_guesses() {
    let proxy = ferrovia().routes(ROUTES).start();
    let guess = |host: &str, number: usize| -> RawClientConnection {
        let (mut client, secret) = (proxy.connect(), STANDARD.encode(format!("ann:{number}")));
        let head =
            format!("GET / HTTP/1.1\r\nHost: {host}\r\nAuthorization: Basic {secret}\r\n\r\n");
        client.send(head.as_bytes());
        client
    };
    let mut guesses = Vec::from_iter((1..=400).map(|number| guess("a.test", number)));
    assert_eq!(guesses[0].read_response().expect("a response").status, 401);
    assert_eq!(guess("b.test", 0).read_response().expect("a response").status, 401);

    let has_response = |client: &mut RawClientConnection| {
        client.set_io_timeout(std::time::Duration::from_millis(1)).expect("a timeout");
        client.wait_for_response().is_ok()
    };
    assert!(!guesses.iter_mut().rev().take(100).all(has_response));
}
