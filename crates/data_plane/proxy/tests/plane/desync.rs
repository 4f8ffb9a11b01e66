//! Valid requests that could desynchronize a careless server or proxy. The next request on a pooled
//! connection must get its own response.

use crate::support::{Answering, End, Peer, Rig, Server, Setup, get, ok, post};

/// Another client's request is answered with its own response, on whatever connection.
fn check_canary(rig: &Rig, server: &Server, pooled: Option<&mut Peer>) {
    let mut canary = rig.client_sending(get("/canary"));
    let mut fresh;
    let peer = match pooled {
        Some(peer) => peer,
        None => {
            fresh = server.accept();
            &mut fresh
        }
    };
    assert_eq!(peer.request().path(), "/canary");
    peer.send(ok("canary"));
    assert_eq!(canary.answer().text(), "canary");
}

#[test]
fn request_inside_post_body_is_not_smuggled() {
    let server = Answering::with_paths();
    let rig = Rig::new(server.address);
    let hidden = get("/smuggled");
    let mut client = rig.client_sending(post("/one", &hidden) + &get("/two"));
    assert_eq!(client.answer().text(), "/one");
    assert_eq!(client.answer().text(), "/two");
    assert_eq!(server.whole_paths(), ["/one", "/two"]);
    assert_eq!(server.log()[0].1.text(), hidden);
}

#[test]
fn request_inside_get_body_is_not_smuggled() {
    let server = Answering::with_paths();
    let rig = Rig::new(server.address);
    let hidden = get("/smuggled");
    let request = post("/one", &hidden).replacen("POST", "GET", 1);
    let mut client = rig.client_sending(request + &get("/two"));
    assert_eq!(client.answer().text(), "/one");
    assert_eq!(client.answer().text(), "/two");
    assert_eq!(server.log()[0].1.text(), hidden);
}

#[test]
fn request_after_last_chunk_is_parsed_separately() {
    let server = Answering::with_paths();
    let rig = Rig::new(server.address);
    let chunked = "POST /one HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n";
    let mut client = rig.client_sending(format!("{chunked}3;ext=\"v\"\r\nabc\r\n0\r\n\r\n"));
    client.send(get("/two"));
    assert_eq!(client.answer().text(), "/one");
    assert_eq!(client.answer().text(), "/two");
    assert_eq!(server.whole_paths(), ["/one", "/two"]);
    assert_eq!(server.log()[0].1.text(), "abc");
}

#[test]
fn extra_upstream_response_never_reaches_another_client() {
    let server = Server::start();
    let rig = Rig::new(server.address);
    let mut client = rig.client_sending(post("/one", &get("/smuggled")));
    let mut careless = server.accept();
    careless.request();
    careless.send(ok("one") + &ok("smuggled"));
    assert_eq!(client.answer().text(), "one");
    assert_eq!(careless.end(), End::Closed);
    check_canary(&rig, &server, None);
}

#[test]
fn upstream_connection_is_not_reused_after_early_response() {
    let server = Server::start();
    let rig = Rig::new(server.address);
    let mut client =
        rig.client_sending("POST /one HTTP/1.1\r\nHost: a\r\nContent-Length: 100\r\n\r\nabc");
    let mut hasty = server.accept();
    assert!(hasty.head().starts_with("POST /one "));
    assert_eq!(hasty.text(3), "abc");
    hasty.send(ok("early"));
    assert_eq!(client.answer().text(), "early");
    // The connection is closed although the client has not sent its body.
    hasty.end();
    check_canary(&rig, &server, None);
}

#[test]
fn excess_response_bytes_close_upstream_connection() {
    for surplus in ["x", "HTTP/1.1 200 OK\r\nContent-Length: 8\r\n\r\nsmuggled"] {
        let server = Server::start();
        let rig = Rig::new(server.address);
        let mut client = rig.client_sending(get("/one"));
        let mut careless = server.accept();
        careless.request();
        careless.send(ok("one") + surplus);
        assert_eq!(client.answer().text(), "one");
        careless.end();
        check_canary(&rig, &server, None);
    }
}

#[test]
fn head_response_with_body_closes_upstream_connection() {
    let server = Server::start();
    let rig = Rig::new(server.address);
    let mut client = rig.client_sending("HEAD /one HTTP/1.1\r\nHost: a\r\n\r\n");
    let mut careless = server.accept();
    careless.request();
    careless.send(ok("HTTP/1.1 200 OK\r\nContent-Length: 8\r\n\r\nsmuggled"));
    let answer = client.answer_to("HEAD");
    assert_eq!(answer.header("Content-Length"), Some("46"));
    careless.end();
    check_canary(&rig, &server, None);
}

#[test]
fn status_204_with_content_length_closes_upstream_connection() {
    let server = Server::start();
    let rig = Rig::new(server.address);
    let mut client = rig.client_sending(get("/one"));
    let mut careless = server.accept();
    careless.request();
    careless.send("HTTP/1.1 204 No Content\r\nContent-Length: 5\r\n\r\n");
    let answer = client.answer();
    assert_eq!((answer.status, answer.header("Content-Length")), (204, None));
    careless.end();
    check_canary(&rig, &server, None);
}

#[test]
fn ambiguous_response_framing_returns_500() {
    for head in [
        "HTTP/1.1 200 OK\r\nContent-Length: 5\r\nContent-Length: 6\r\n",
        "HTTP/1.1 200 OK\r\nContent-Length: +5\r\n",
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: gzip, chunked\r\n",
        "HTTP/1.1 100 Continue\r\nContent-Length: 5\r\n",
        "HTTP/1.1 2x0 OK\r\n",
        "ICY 200 OK\r\n",
    ] {
        let server = Server::start();
        let rig = Rig::new(server.address);
        let mut client = rig.client_sending(get("/one"));
        let mut careless = server.accept();
        careless.request();
        careless.send(format!("{head}\r\nabcde"));
        let answer = client.answer();
        assert_eq!((answer.status, answer.text()), (500, "Internal Server Error"), "to {head}");
        careless.end();
        // The client's connection is as good as before.
        client.send(get("/two"));
        let mut fresh = server.accept();
        assert_eq!(fresh.request().path(), "/two");
        fresh.send(ok("two"));
        assert_eq!(client.answer().text(), "two");
        check_canary(&rig, &server, Some(&mut fresh));
    }
}

#[test]
fn tolerated_malformed_response_closes_upstream_connection() {
    for head in [
        "HTTP/1.1 200 OK\r\nContent-Length: 5\r\nContent-Length: 5\r\n",
        "HTTP/1.1 200 OK\r\nContent-Length : 5\r\n",
        "HTTP/1.1 200 OK\r\nX: a\r\n b\r\nContent-Length: 5\r\n",
        "HTTP/1.1 200 OK\nContent-Length: 5\n",
    ] {
        let server = Server::start();
        let rig = Rig::new(server.address);
        let mut client = rig.client_sending(get("/one"));
        let mut careless = server.accept();
        careless.request();
        careless.send(format!("{head}\r\nabcde"));
        assert_eq!(client.answer().text(), "abcde", "to {head}");
        careless.end();
        client.send(get("/two"));
        let mut fresh = server.accept();
        assert_eq!(fresh.request().path(), "/two");
        fresh.send(ok("two"));
        assert_eq!(client.answer().text(), "two");
    }
}

#[test]
fn malformed_upstream_chunk_aborts_response() {
    let server = Server::start();
    let rig = Rig::new(server.address);
    let mut client = rig.client_sending(get("/one"));
    let mut careless = server.accept();
    careless.request();
    careless.send("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n");
    assert!(client.head().contains("Transfer-Encoding: chunked"));
    assert_eq!(client.text(8), "3\r\nabc\r\n");
    careless.send("0x3\r\nabc\r\n0\r\n\r\n");
    client.end();
    careless.end();
    check_canary(&rig, &server, None);
}

#[test]
fn empty_line_before_request_is_ignored() {
    let server = Answering::with_paths();
    let rig = Rig::new(server.address);
    let mut client = rig.client_sending(format!("\r\n{}\r\n{}", get("/one"), get("/two")));
    assert_eq!(client.answer().text(), "/one");
    assert_eq!(client.answer().text(), "/two");
}

#[test]
fn request_pipelined_after_connection_close_is_ignored() {
    let server = Answering::with_paths();
    let rig = Rig::new(server.address);
    let closing = "GET /one HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n";
    let mut client = rig.client_sending(closing.to_owned() + &get("/two"));
    let answer = client.answer();
    assert_eq!(answer.text(), "/one");
    assert!(answer.closes());
    assert_eq!(client.end(), End::Closed);
    assert_eq!(server.whole_paths(), ["/one"]);
}

#[test]
fn connection_header_cannot_strip_forwarded_headers() {
    let server = Answering::with_paths();
    let rig = Rig::new(server.address);
    let mut client = rig.client_sending(
        "GET / HTTP/1.1\r\nHost: a\r\nX-Drop: 1\r\n\
         Connection: x-DROP, X-Real-Ip, X-Forwarded-For, x-forwarded-host, X-Forwarded-Proto\r\n\r\n",
    );
    assert_eq!(client.answer().status, 200);
    let (_, request) = &server.log()[0];
    assert_eq!(request.header("X-Drop"), None);
    assert_eq!(request.header("Connection"), None);
    assert_eq!(request.header("X-Real-Ip"), Some("127.0.0.1"));
    assert_eq!(request.header("X-Forwarded-For"), Some("127.0.0.1"));
    assert_eq!(request.header("X-Forwarded-Host"), Some("a"));
    assert_eq!(request.header("X-Forwarded-Proto"), Some("http"));
}

#[test]
fn scheme_headers_cannot_be_spoofed_or_removed() {
    let server = Answering::with_paths();
    let mut setup = Setup::new(server.address);
    setup.settings.http.forwarded.adds_scheme_headers = true;
    let rig = setup.start();
    let mut client = rig.client_sending(
        "GET / HTTP/1.1\r\nHost: a\r\nX-Forwarded-Proto: https\r\nX_Scheme: https\r\n\
         X-Forwarded-Scheme: https\r\nConnection: X-Scheme\r\n\r\n",
    );
    assert_eq!(client.answer().status, 200);
    let (_, request) = &server.log()[0];
    assert_eq!(request.header("X-Scheme"), Some("http"));
    assert_eq!(request.header("X-Forwarded-Scheme"), Some("http"));
    assert_eq!(request.header("X_Scheme"), None);
}

#[test]
fn absolute_form_target_overrides_host_header() {
    let server = Answering::with_paths();
    let rig = Rig::new(server.address);
    let mut client = rig.client_sending("GET http://b.org/x HTTP/1.1\r\nHost: a.org\r\n\r\n");
    assert_eq!(client.answer().text(), "/x");
    assert_eq!(server.log()[0].1.header("Host"), Some("b.org"));
}

#[test]
fn request_target_of_140_kb_is_forwarded_intact() {
    let server = Answering::with_paths();
    let rig = Rig::new(server.address);
    let path = format!("/{}?{}", "a".repeat(70_000), "b".repeat(70_000));
    let mut client = rig.client_sending(get(&path));
    assert_eq!(client.answer().text(), path);
}
