//! Loopback test servers.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};

use bytes::Bytes;
use futures_util::stream;
use http::header::{AUTHORIZATION, HOST, LOCATION, PROXY_AUTHORIZATION};
use http::{HeaderMap, HeaderName, Request, Response};
use http_body_util::{BodyExt, Full, StreamBody, combinators::BoxBody};
use hyper::body::{Frame, Incoming};
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::ServerConfig;
use testkit::certificates::TestPki;
use testkit::temp_dir::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UnixListener};
use tokio_rustls::TlsAcceptor;

use crate::ClientTlsConfig;

use crate::http_connection_pool::AsyncStream;

/// A server that says in its answers what it was asked.
pub(super) struct Server {
    pub(super) address: SocketAddr,
    connections: Arc<AtomicUsize>,
}

impl Server {
    pub(super) async fn start(is_http2: bool) -> Self {
        Self::accept(move |stream| speak(stream, is_http2)).await
    }

    /// One that speaks TLS with a certificate for `127.0.0.1` and `shop.test`.
    pub(super) async fn start_with_tls() -> (Self, ClientTlsConfig) {
        let (acceptor, client) = tls();
        (Self::accept(move |stream| speak_tls(stream, acceptor.clone())).await, client)
    }

    /// A proxy that lets nobody through but to itself, as `shop.test`.
    pub(super) async fn start_as_proxy() -> (Self, ClientTlsConfig) {
        let (acceptor, client) = tls();
        (Self::accept(move |stream| pass(stream, acceptor.clone())).await, client)
    }

    /// One that reads requests and writes these answers, a list for each connection, and then ends it.
    pub(super) async fn start_with_script(script: &[&[&str]]) -> Self {
        let lists: Vec<Vec<String>> =
            script.iter().map(|it| it.iter().map(ToString::to_string).collect()).collect();
        let next = AtomicUsize::new(0);
        Self::accept(move |mut stream| {
            let answers = lists.get(next.fetch_add(1, Ordering::Relaxed)).cloned();
            async move {
                for answer in answers.unwrap_or_default() {
                    read_head(&mut stream).await;
                    stream.write_all(answer.as_bytes()).await.expect("a client");
                }
            }
        })
        .await
    }

    pub(super) async fn accept<F: Future<Output = ()> + Send + 'static>(
        serve: impl Fn(TcpStream) -> F + Send + 'static,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("an address");
        let connections = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&connections);
        tasks::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                count.fetch_add(1, Ordering::Relaxed);
                tasks::spawn(serve(stream));
            }
        });
        Self { address, connections }
    }

    pub(super) fn connections(&self) -> usize {
        self.connections.load(Ordering::Relaxed)
    }
}

/// A server on a Unix socket.
pub(super) fn serve_unix() -> PathBuf {
    let path = temporary_path();
    let listener = UnixListener::bind(&path).expect("a socket");
    tasks::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tasks::spawn(speak(stream, false));
        }
    });
    path
}

fn tls() -> (TlsAcceptor, ClientTlsConfig) {
    let directory = TempDir::create("authority").expect("a directory");
    let mut certificates = TestPki::new(&directory.0);
    let issued = certificates.issue("127.0.0.1+shop.test").expect("a certificate");
    let provider = rustls::crypto::aws_lc_rs::default_provider();
    let mut server = ServerConfig::builder_with_provider(provider.into())
        .with_safe_default_protocol_versions()
        .expect("supported versions")
        .with_no_client_auth()
        .with_single_cert(vec![issued.certificate.clone()], issued.key.clone_key())
        .expect("a good certificate");
    server.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    let authority = directory.0.join("ca.ca.pem").display().to_string();
    let settings = tls::ClientSettings { root_cas: vec![authority], ..Default::default() };
    let client = ClientTlsConfig::load(&settings).expect("good settings");
    (TlsAcceptor::from(Arc::new(server)), client)
}

fn temporary_path() -> PathBuf {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    let number = COUNT.fetch_add(1, Ordering::Relaxed);
    let path =
        std::env::temp_dir().join(format!("ferrovia-socket-{}-{number}", std::process::id()));
    // An earlier process may have had this number.
    let _ = std::fs::remove_file(&path);
    path
}

pub(super) async fn read_head(stream: &mut TcpStream) -> String {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        let Ok(byte) = stream.read_u8().await else { break };
        head.push(byte);
    }
    String::from_utf8(head).expect("text")
}

async fn pass(mut stream: TcpStream, acceptor: TlsAcceptor) {
    let head = read_head(&mut stream).await;
    assert!(head.starts_with("CONNECT shop.test:443 HTTP/1.1\r\n"), "{head}");
    assert!(head.contains("user-agent: Ferrovia/"), "{head}");
    assert!(head.contains("proxy-authorization: Basic YW5uOnNlY3JldA==\r\n"), "{head}");
    stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.expect("a client");
    speak_tls(stream, acceptor).await;
}

async fn speak_tls(stream: TcpStream, acceptor: TlsAcceptor) {
    let Ok(stream) = acceptor.accept(stream).await else { return };
    let is_http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
    speak(stream, is_http2).await;
}

async fn speak(stream: impl AsyncStream, is_http2: bool) {
    let (io, service) = (TokioIo::new(stream), service_fn(answer));
    if is_http2 {
        let builder = http2::Builder::new(TokioExecutor::new());
        let _ = builder.serve_connection(io, service).await;
    } else {
        let _ = http1::Builder::new().serve_connection(io, service).await;
    }
}

async fn answer(
    request: Request<Incoming>,
) -> Result<Response<BoxBody<Bytes, Infallible>>, Infallible> {
    let (head, body) = request.into_parts();
    let body = body.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
    let field = |name: HeaderName| {
        head.headers.get(name).map_or("-", |value| value.to_str().expect("text")).to_owned()
    };
    let answer = match head.uri.path() {
        "/redirect" => {
            let target = head.uri.query().unwrap_or_default();
            Response::builder().status(302).header(LOCATION, target).body(Full::default().boxed())
        }
        "/lines" => {
            let chunks = ["one\ntw", "o\r\n", "\nthr", "ee"];
            let frames = chunks.map(|chunk| Ok(Frame::data(Bytes::from_static(chunk.as_bytes()))));
            Response::builder().body(StreamBody::new(stream::iter(frames)).boxed())
        }
        "/grpc" => {
            let mut trailers = HeaderMap::new();
            trailers.insert("grpc-status", field(STATUS).parse().expect("a status"));
            let frames = [Frame::data(body), Frame::trailers(trailers)].map(Ok);
            Response::builder().body(StreamBody::new(stream::iter(frames)).boxed())
        }
        "/refused" => Response::builder().status(403).body(Full::from("not you").boxed()),
        _ => {
            let text = format!(
                "{:?} {} {} {} {} {} {}",
                head.version,
                head.method,
                field(HOST),
                head.uri,
                field(AUTHORIZATION),
                field(PROXY_AUTHORIZATION),
                String::from_utf8_lossy(&body)
            );
            Response::builder().body(Full::from(text).boxed())
        }
    };
    Ok(answer.expect("a response"))
}

/// The gRPC status that a client wants to see.
pub(super) const STATUS: HeaderName = HeaderName::from_static("status");
