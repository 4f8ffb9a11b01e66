//! Changed client CAs and revocation lists, as seen by open connections and resumed sessions.

use std::io::Read;
use std::sync::Arc;

use rustls::ClientConfig;
use serde_json::{Value, json};
use testkit::certificates::{LEAF_SERIAL, TestPki};
use testkit::client::{ClientStream, RawClientConnection, TlsOptions, client_config, connect};
use testkit::http2_frames::{
    self, END_HEADERS, END_STREAM, GOAWAY, HEADERS, Http2Frame, Http2FrameReader,
};
use testkit::running_proxy::RunningProxy;
use testkit::temp_dir::TempDir;

use crate::binary::ferrovia;

const HOST: &str = "example.org";

#[test]
fn open_connections_obey_changed_cas_and_revocation_lists() {
    let directory = TempDir::new("client-revocation");
    let mut pki = TestPki::new(directory.path());
    let [ca, other] = ["ca", "other"].map(|name| pki.ca_path(name).expect("a CA"));
    let [unrelated, revoked] = [LEAF_SERIAL + 1, LEAF_SERIAL]
        .map(|serial| pki.revocation_list("ca", &[serial]).expect("a list"));
    let before = json!({"caFiles": [ca]});
    check(&mut pki, &before, &before, 200);
    check(&mut pki, &before, &json!({"caFiles": [other, ca]}), 200);
    check(&mut pki, &before, &json!({"caFiles": [ca], "crlFiles": [unrelated]}), 200);
    check(&mut pki, &before, &json!({"caFiles": [other]}), 421);
    check(&mut pki, &before, &json!({"caFiles": [ca], "crlFiles": [revoked]}), 421);
}

#[test]
fn open_connections_obey_added_client_auth() {
    let directory = TempDir::new("client-revocation");
    let mut pki = TestPki::new(directory.path());
    let other = pki.ca_path("other").expect("a CA");
    let before = json!({"clientAuthType": "NoClientCert"});
    let optional = json!({"caFiles": [other], "clientAuthType": "VerifyClientCertIfGiven"});
    check(&mut pki, &before, &optional, 200);
    check(&mut pki, &before, &json!({"caFiles": [other]}), 421);
}

#[test]
fn a_shared_connection_outlasts_the_router_of_its_first_site_unless_it_needs_a_certificate() {
    let directory = TempDir::new("client-revocation");
    let mut pki = TestPki::new(directory.path());
    let mutual = json!({"clientAuth": {"caFiles": [pki.ca_path("ca").expect("a CA")]}});
    let plain = json!({"minVersion": "VersionTLS12"});
    let file = |hosts: &[&str], options: &Value| {
        let mut routes = json!({
            "http": {"services": {"app": {"answer": {"status": 200}}}},
            "tls": {"options": {"shared": options}},
        });
        for host in hosts {
            let (rule, tls) = (format!("Host(`{host}`)"), json!({"options": "shared"}));
            routes["http"]["routers"][host] = json!({"rule": rule, "service": "app", "tls": tls});
        }
        format!("{routes:#}")
    };
    for (before, after, expected) in
        [(&plain, &plain, 200), (&plain, &mutual, 421), (&mutual, &mutual, 421)]
    {
        let both = file(&["first.test", HOST], before);
        let builder = ferrovia().files(&[("site.yml", &both)]);
        let proxy = builder.start_with_router("first.test@file");
        let config = build_config(&mut pki, "h2");
        let mut client = Http2Client::connect(&proxy, &config, "first.test");
        assert_eq!(client.status(1), Some(200));
        proxy.apply_file("site.yml", &file(&[HOST], after));
        assert_eq!(client.status(3), Some(expected));
        if expected == 200 {
            proxy.apply_file("site.yml", &file(&[HOST], &mutual));
            assert_eq!(client.status(5), Some(421));
        }
    }
}

/// Opens connections with a certificate from `ca`, and then changes `clientAuth`.
#[track_caller]
fn check(pki: &mut TestPki, before: &Value, after: &Value, expected: u16) {
    let file = routes("before", before);
    let mut proxy = ferrovia().files(&[("site.yml", &file)]).start_with_router("before@file");
    let config = build_config(pki, "http/1.1");
    let mut http1 = connect_http1(&proxy, &config).expect("a handshake");
    let mut http2 = Http2Client::connect(&proxy, &build_config(pki, "h2"), HOST);
    assert_eq!((status(&mut http1), http2.status(1)), (Some(200), Some(200)));

    proxy.apply_file("site.yml", &routes("after", after));
    proxy.wait_for_config(&["after@file"], &[]);
    assert_eq!((status(&mut http1), http2.status(3)), (Some(expected), Some(expected)));
    if expected == 421 {
        assert_eq!(status(&mut http1), None);
        http2.wait_for(GOAWAY);
        // The client configuration holds a session ticket.
        assert_eq!(connect_http1(&proxy, &config).and_then(|mut it| status(&mut it)), None);
    }
}

fn routes(router: &str, client_auth: &Value) -> String {
    let routes = json!({
        "http": {
            "routers": {router: {"rule": "Path(`/`)", "service": "app", "tls": {}}},
            "services": {"app": {"answer": {"status": 200}}},
        },
        "tls": {"options": {"default": {"clientAuth": client_auth}}},
    });
    format!("{routes:#}")
}

fn build_config(pki: &mut TestPki, protocol: &str) -> Arc<ClientConfig> {
    let ann = pki.issue("ann").expect("a certificate");
    let options = TlsOptions {
        alpn: vec![protocol.to_owned()],
        client_certificate: Some((ann.certificate.clone(), ann.key.clone_key())),
        sni: Some(HOST.to_owned()),
        version: None,
    };
    let mut config = client_config(&options).expect("a client configuration");
    config.resumption = rustls::client::Resumption::default();
    Arc::new(config)
}

fn connect_http1(proxy: &RunningProxy, config: &Arc<ClientConfig>) -> Option<RawClientConnection> {
    RawClientConnection::connect_with_config(proxy.web(), config, Some(HOST)).expect("a connection")
}

fn status(connection: &mut RawClientConnection) -> Option<u16> {
    connection.get(HOST, "/").ok().map(|response| response.status)
}

pub(crate) struct Http2Client {
    stream: ClientStream,
    reader: Http2FrameReader,
}

impl Http2Client {
    pub(crate) fn connect(
        proxy: &RunningProxy,
        config: &Arc<ClientConfig>,
        server_name: &str,
    ) -> Self {
        let socket = connect(proxy.web()).expect("a connection");
        let mut stream =
            ClientStream::handshake(socket, config, Some(server_name)).expect("a handshake");
        stream.send(&http2_frames::client_preface(&[])).expect("a sent preface");
        Self { stream, reader: Http2FrameReader::default() }
    }

    fn status(&mut self, stream_id: u32) -> Option<u16> {
        self.status_of(stream_id, &http2_frames::encode_get_block("/", &[]))
    }

    /// Sends a request without a body, given as its header block.
    pub(crate) fn status_of(&mut self, stream_id: u32, header_block: &[u8]) -> Option<u16> {
        let flags = END_STREAM | END_HEADERS;
        let frame = http2_frames::encode_frame(HEADERS, flags, stream_id, header_block);
        self.stream.send(&frame).expect("a sent request");
        http2_frames::decode_status(&self.wait_for(HEADERS).payload)
    }

    fn wait_for(&mut self, kind: u8) -> Http2Frame {
        loop {
            while let Some(frame) = self.reader.next_frame() {
                if frame.kind == kind {
                    return frame;
                }
            }
            let mut buffer = [0; 4096];
            let length = self.stream.read(&mut buffer).expect("a frame");
            assert_ne!(length, 0, "the connection has closed");
            self.reader.push(&buffer[..length]);
        }
    }
}
