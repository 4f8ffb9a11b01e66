//! The timeouts and the final status of gRPC calls.

use std::time::Duration;

use config::dynamic::{Buffering, Middleware};

use crate::support::raw_http2_client::{Frames as Client, encode_frame, encode_post_headers};
use crate::support::raw_http2_server::{CANCEL, DATA, Frames};
use crate::support::{Rig, Server, Setup};

const SHORT: Duration = Duration::from_millis(300);

fn short_timeout(server: &Server) -> Setup {
    let mut setup = Setup::h2c(server.address);
    setup.settings.read_timeout = Some(SHORT);
    setup
}

fn begin_call(rig: &Rig, content_type: &str) -> Client {
    let mut client = Client::connect(rig.address);
    client.send(encode_post_headers(1, "/", &[(b"content-type", content_type.as_bytes())]));
    client.send(encode_frame(DATA, 0, 1, &[0; 5]));
    client
}

/// Returns the HTTP and the gRPC status of a call that ends without a message.
fn final_status(rig: &Rig, content_type: &str, upstream: impl FnOnce()) -> (u16, Option<String>) {
    let request = http::Request::post("http://a/").header("content-type", content_type);
    status_of(rig, request.header("te", "trailers"), upstream)
}

fn status_of(
    rig: &Rig,
    request: http::request::Builder,
    upstream: impl FnOnce(),
) -> (u16, Option<String>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let address = rig.address;
    let request = request.body(());
    let call = async {
        let socket = tokio::net::TcpStream::connect(address).await.expect("a connection");
        let (mut sender, connection) = h2::client::handshake(socket).await.expect("a handshake");
        tokio::spawn(connection);
        let (response, _body) =
            sender.send_request(request.expect("a request"), false).expect("a stream");
        let response = response.await.expect("a response");
        let status = response.headers().get("grpc-status").and_then(|it| it.to_str().ok());
        (response.status().as_u16(), status.map(str::to_owned))
    };
    std::thread::scope(|scope| {
        let client = scope.spawn(|| runtime.expect("a runtime").block_on(call));
        upstream();
        client.join().expect("a result")
    })
}

fn grpc(code: &str) -> (u16, Option<String>) {
    (200, Some(code.to_owned()))
}

#[test]
fn quiet_call_outlasts_the_default_read_timeout_that_ends_other_requests() {
    let server = Server::start();
    let rig = short_timeout(&server).start();
    let mut call = begin_call(&rig, "application/grpc+proto");
    let mut frames = Frames::accept(&server, &[]);
    let stream = frames.request();
    for content_type in ["text/plain", "application/grpc-web"] {
        assert_eq!(begin_call(&rig, content_type).streamed(1).status(), 408);
    }
    frames.answer(stream, "late");
    assert_eq!(call.streamed(1).text(), "late");
}

#[test]
fn timeout_that_the_operator_has_set_ends_a_call_with_deadline_exceeded() {
    let server = Server::start();
    let mut setup = short_timeout(&server);
    setup.settings.is_read_timeout_default = false;
    let rig = setup.start();
    let mut frames = None;
    let accept = || frames = Some(Frames::accept(&server, &[]));
    assert_eq!(final_status(&rig, "application/grpc", accept), grpc("4"));
    assert_eq!(final_status(&rig, "text/plain", || {}), (408, None));
}

#[test]
fn grpc_web_client_keeps_the_http_status() {
    let server = Server::start();
    let web = Middleware { grpc_web: Some(Default::default()), ..Middleware::default() };
    let buffering = Middleware { buffering: Some(Buffering::default()), ..Middleware::default() };
    let middlewares = vec![("web", web), ("buffer", buffering)];
    let rig = Setup { middlewares, ..short_timeout(&server) }.start();
    assert_eq!(final_status(&rig, "application/grpc-web", || {}), (408, None));
}

#[test]
fn authentication_subrequest_with_the_type_of_a_call_gets_no_200_for_an_error() {
    let server = Server::start();
    let buffering = Middleware { buffering: Some(Buffering::default()), ..Middleware::default() };
    let rig = Setup { middlewares: vec![("buffer", buffering)], ..short_timeout(&server) }.start();
    let subrequest = http::Request::post("http://a/").header("content-type", "application/grpc");
    assert_eq!(status_of(&rig, subrequest, || {}), (408, None));
}

#[test]
fn call_that_is_buffered_or_goes_to_http1_keeps_the_default_timeout() {
    let server = Server::start();
    let buffering = Middleware { buffering: Some(Buffering::default()), ..Middleware::default() };
    let buffered = Setup { middlewares: vec![("buffer", buffering)], ..short_timeout(&server) };
    let mut http1 = Setup::new(server.address);
    http1.settings.read_timeout = Some(SHORT);
    for setup in [buffered, http1] {
        assert_eq!(final_status(&setup.start(), "application/grpc", || {}), grpc("4"));
    }
}

#[test]
fn cancel_stays_cancelled_and_an_upstream_keeps_its_own_status() {
    let check = |act: fn(&mut Frames, u32), expected| {
        let (server, mut frames) = (Server::start(), None);
        let status = final_status(&super::rig(&server), "application/grpc", || {
            let frames = frames.insert(Frames::accept(&server, &[]));
            let stream = frames.request();
            act(frames, stream);
        });
        assert_eq!(status, expected);
    };
    check(|frames, stream| frames.reset(stream, CANCEL), grpc("1"));
    check(|frames, stream| frames.head(stream, 500, &[], true), (500, None));

    let server = Server::start();
    let rig = super::rig(&server);
    let mut call = begin_call(&rig, "application/grpc");
    let mut frames = Frames::accept(&server, &[]);
    let stream = frames.request();
    frames.head(stream, 200, &[("content-type", "application/grpc")], false);
    frames.data(stream, &[0; 5], false);
    call.until(DATA).expect("a message");
    frames.reset(stream, CANCEL);
    assert_eq!(call.streamed(1).reset, Some(CANCEL));
}
