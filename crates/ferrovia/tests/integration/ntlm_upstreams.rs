//! Upstreams with connection-based authentication, such as NTLM.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use serde_json::json;
use testkit::client::RawClientConnection;
use testkit::upstream::{MockUpstream, RequestLog, UpstreamSpec};
use testkit::wait::eventually;

use crate::binary::{ferrovia, start_proxy};
use crate::http3::client::{Client, python};

/// A server that asks for a login in two steps, and then knows the connection.
fn server() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("a bound socket");
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            thread::spawn(move || serve(stream).ok());
        }
    });
    address
}

fn serve(mut stream: TcpStream) -> std::io::Result<()> {
    let mut reader = BufReader::new(stream.try_clone()?);
    let mut user = None;
    loop {
        let (mut login, mut line) = (String::new(), String::new());
        while line != "\r\n" {
            line.clear();
            if reader.read_line(&mut line)? == 0 {
                return Ok(());
            }
            if let Some(value) = line
                .to_lowercase()
                .trim_start_matches("proxy-")
                .strip_prefix("authorization: ntlm ")
            {
                login = value.trim().to_owned();
            }
        }
        let challenge = match login.as_str() {
            "hello" => "NTLM who",
            "" => "NTLM",
            name => {
                user = Some(name.to_owned());
                ""
            }
        };
        match &user {
            Some(user) => {
                write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{user}", user.len())?
            }
            None => write!(
                stream,
                "HTTP/1.1 401 No\r\nWWW-Authenticate: {challenge}\r\nContent-Length: 0\r\n\r\n"
            )?,
        }
    }
}

/// Sends a request, and gives what the server knows of its connection; nothing: 401.
fn ask(client: &mut RawClientConnection, host: &str, login: &str) -> String {
    let login = match login {
        "" => String::new(),
        login => format!("Authorization: NTLM {login}\r\n"),
    };
    client.send(format!("GET / HTTP/1.1\r\nHost: {host}\r\n{login}\r\n").as_bytes());
    let answer = client.read_response().expect("an answer");
    assert!(matches!(answer.status, 200 | 401), "{}", answer.status);
    answer.body
}

fn log_in(client: &mut RawClientConnection, host: &str, name: &str) {
    assert_eq!(ask(client, host, ""), "");
    assert_eq!(ask(client, host, "hello"), "");
    assert_eq!(ask(client, host, name), name);
}

#[test]
fn ntlm_connection_is_pinned_to_its_client_and_upstream() {
    let (one, two, guard) = (server(), server(), server());
    let site = start_proxy(&format!(
        "http:\n  routers:\n    \
         r: {{rule: 'Host(`one.test`)', service: one}}\n    \
         two: {{rule: 'Host(`two.test`)', service: two}}\n    \
         guarded: {{rule: 'Host(`guarded.test`)', service: noop@internal, middlewares: [guard]}}\n  \
         services:\n    \
         one: {{loadBalancer: {{servers: [{{url: 'http://{one}'}}]}}}}\n    \
         two: {{loadBalancer: {{servers: [{{url: 'http://{two}'}}]}}}}\n  \
         middlewares:\n    guard: {{forwardAuth: {{address: 'http://{guard}'}}}}\n"
    ));
    let client = || site.connect();
    let (mut ann, mut bob) = (client(), client());
    log_in(&mut ann, "one.test", "ann");
    log_in(&mut ann, "two.test", "ann2");
    log_in(&mut bob, "one.test", "bob");
    for _ in 0..3 {
        assert_eq!(ask(&mut ann, "one.test", ""), "ann");
        assert_eq!(ask(&mut ann, "two.test", ""), "ann2");
        assert_eq!(ask(&mut bob, "one.test", ""), "bob");
        assert_eq!(ask(&mut bob, "two.test", ""), "");
        assert_eq!(ask(&mut client(), "one.test", ""), "");
    }
    // `noop@internal` answers 418 to whom the authentication server lets in.
    let guarded = |client: &mut RawClientConnection, login: &str| {
        client.send(format!("GET / HTTP/1.1\r\nHost: guarded.test\r\n{login}\r\n\r\n").as_bytes());
        client.read_response().expect("an answer").status
    };
    for (user, header) in [(&mut ann, "Authorization"), (&mut bob, "Proxy-Authorization")] {
        assert_eq!(guarded(user, &format!("{header}: NTLM ann")), 418);
        for _ in 0..3 {
            assert_eq!(guarded(&mut client(), "Authorization: none"), 401, "{header}");
        }
    }
}

#[test]
fn login_over_http3_holds_only_for_its_connection() {
    let Some(python) = python() else { return };
    let routes = format!(
        "http:
  routers: {{r: {{rule: 'Host(`one.test`)', service: one, tls: {{}}}}}}
  services: {{one: {{loadBalancer: {{servers: [{{url: 'http://{}'}}]}}}}}}
",
        server()
    );
    let site = ferrovia().web(json!({"http3": {}})).routes(&routes).start();
    let begin = |steps| {
        let asked = json!({"port": site.web().port(), "name": "one.test", "steps": steps});
        Client::begin(&python, &asked)
    };
    let login = |token: &str| json!({"headers": [["authorization", format!("NTLM {token}")]]});
    let mut ann = begin(json!([login("hello"), login("ann"), {"pause": true}, {}]));
    ann.wait_for_pause();
    assert_eq!(begin(json!([{}])).end()["answers"][0]["status"], 401);
    ann.go_on();
    assert_eq!(ann.end()["answers"][3]["body"], "ann");
}

#[test]
fn pinned_connection_is_not_reused_through_another_transport() {
    let address = server();
    let site = start_proxy(&format!(
        "http:
  routers:
    r: {{rule: 'Host(`one.test`)', service: one}}
    two: {{rule: 'Host(`two.test`)', service: two}}
  services:
    one: {{loadBalancer: {{servers: [{{url: 'http://{address}'}}]}}}}
    two: {{loadBalancer: {{servers: [{{url: 'http://{address}'}}], serversTransport: other}}}}
  serversTransports:
    other: {{serverName: other.test}}
"
    ));
    let mut ann = site.connect();
    log_in(&mut ann, "one.test", "ann");
    assert_eq!(ask(&mut ann, "two.test", ""), "");
    assert_eq!(ask(&mut ann, "one.test", ""), "ann");
}

#[test]
fn connection_with_a_token_in_its_first_request_is_private_and_closes_with_its_client() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let site = start_proxy(&format!(
        "http:
  routers: {{r: {{rule: 'Host(`one.test`)', service: one}}}}
  services: {{one: {{loadBalancer: {{servers: [{{url: 'http://{}'}}]}}}}}}
",
        listener.local_addr().expect("a bound socket")
    ));
    let serve_next_connection = || {
        let listener = listener.try_clone().expect("a second handle");
        thread::spawn(move || serve(listener.accept()?.0))
    };
    let (mut ann, anns_connection) = (site.connect(), serve_next_connection());
    assert_eq!(ask(&mut ann, "one.test", "ann"), "ann");
    serve_next_connection();
    assert_eq!(ask(&mut site.connect(), "one.test", ""), "");
    assert!(!anns_connection.is_finished());
    drop(ann);
    eventually("the upstream connection closes", || anns_connection.is_finished());
}

#[test]
fn login_at_one_server_leaves_the_clients_other_servers_alone() {
    let spec = UpstreamSpec { name: "grpc".to_owned(), http2: true, ..UpstreamSpec::default() };
    let log = RequestLog::default();
    let other = MockUpstream::start_plaintext(spec, &log).expect("an upstream");
    let site = start_proxy(&format!(
        "http:\n  routers:\n    \
         r: {{rule: 'Host(`one.test`)', service: one}}\n    \
         other: {{rule: 'Host(`other.test`)', service: other}}\n  \
         services:\n    \
         one: {{loadBalancer: {{servers: [{{url: 'http://{}'}}]}}}}\n    \
         other: {{loadBalancer: {{servers: [{{url: 'h2c://{}'}}]}}}}\n",
        server(),
        other.address()
    ));
    let mut ann = site.connect();
    log_in(&mut ann, "one.test", "ann");
    ask(&mut ann, "other.test", "");
    let received = log.wait_and_take(1, Duration::from_secs(15));
    assert!(received[0].request_line.contains("HTTP/2"), "{}", received[0].request_line);
    assert_eq!(ask(&mut ann, "one.test", ""), "ann");
}
