//! Headers that middlewares set do not affect message framing.

use config::dynamic::{ForwardAuth, Headers, Middleware};

use crate::support::{Answering, Setup, ok, post};

const FRAMING: [(&str, &str); 5] = [
    ("Content-Length", "1"),
    ("Transfer-Encoding", "gzip, chunked"),
    ("Trailer", "X-T"),
    ("Upgrade", "websocket"),
    ("Keep-Alive", "timeout=5"),
];

fn count(head: &str, name: &str) -> usize {
    let begins = |line: &&str| {
        line.split_once(':').is_some_and(|(field, _)| field.eq_ignore_ascii_case(name))
    };
    head.lines().filter(begins).count()
}

/// The request as the server got it: whole, with one length, one host, and no other framing.
fn check(middleware: Middleware) {
    let server = Answering::start(|request| ok(request.text()));
    let setup = Setup { middlewares: vec![("m", middleware)], ..Setup::new(server.address) };
    let rig = setup.start();
    let mut client = rig.client_sending(post("/", "the body"));
    assert_eq!(client.answer().text(), "the body");
    // The connection's next request begins where this one ended.
    client.send(post("/", "another"));
    assert_eq!(client.answer().text(), "another");
    let log = server.log();
    assert_eq!(log[0].1.header("Content-Length"), Some("8"));
    assert_eq!(count(&log[0].1.head, "Content-Length"), 1);
    assert_eq!(count(&log[0].1.head, "Transfer-Encoding"), 0);
    assert_eq!(count(&log[0].1.head, "Host"), 1);
}

#[test]
fn headers_middleware_cannot_change_framing() {
    let fields = FRAMING.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let headers = Headers {
        custom_request_headers: fields.clone().into(),
        custom_response_headers: fields.into(),
        ..Headers::default()
    };
    check(Middleware { headers: Some(headers), ..Middleware::default() });
}

#[test]
fn forward_auth_response_cannot_change_framing() {
    let auth = Answering::start(|_| {
        "HTTP/1.1 200 OK\r\nHost: other\r\nContent-Length: 1\r\nUpgrade: websocket\r\n\
         X-Forwarded-For: 9.9.9.9\r\n\r\n."
            .to_owned()
    });
    let settings = ForwardAuth {
        address: format!("http://{}/", auth.address),
        auth_response_headers: ["Host", "Content-Length", "Transfer-Encoding"]
            .map(String::from)
            .into(),
        auth_response_headers_regex: ".*".to_owned(),
        ..ForwardAuth::default()
    };
    check(Middleware { forward_auth: Some(settings), ..Middleware::default() });
}
