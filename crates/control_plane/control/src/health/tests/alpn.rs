//! The protocols that a check offers to an `https` server.

use tokio_rustls::TlsAcceptor;

use super::*;

#[tokio::test]
async fn http2_is_offered_only_where_traffic_uses_it() {
    let address = serve_tls(&["h2"], 200, 200).await;
    assert!(passes(address, &settings("/"), false).await);
    assert!(!passes(address, &settings("/"), true).await);
    let own_port = ServerHealthCheck { port: address.port(), ..settings("/") };
    assert!(!passes(address, &own_port, false).await);
    let own_scheme = ServerHealthCheck { scheme: "https".to_owned(), ..settings("/") };
    assert!(!passes(address, &own_scheme, false).await);
}

#[tokio::test]
async fn check_passes_over_either_protocol() {
    for (http2, http1, expected) in [(415, 200, true), (200, 505, true), (503, 503, false)] {
        let address = serve_tls(&["h2", "http/1.1"], http2, http1).await;
        assert_eq!(passes(address, &settings("/"), false).await, expected, "{http2}, {http1}");
    }
}

async fn passes(
    address: SocketAddr,
    settings: &ServerHealthCheck,
    is_http2_disabled: bool,
) -> bool {
    let mut server = Arc::into_inner(server(&format!("https://{address}"))).expect("one owner");
    server.scheme = ServerUrlScheme::Https;
    let mut transport = Arc::into_inner(transport()).expect("one owner");
    transport.is_http2_disabled = is_http2_disabled;
    let check = &HealthCheck::new(settings).expect("valid settings");
    let started_at = tokio::time::Instant::now();
    let probe = HttpProbe {
        check,
        transport: &transport,
        server: &server,
        started_at,
        timeout: TIMEOUT,
        has_response: false.into(),
    };
    probe.run().await.is_ok()
}

async fn serve_tls(alpn: &[&str], http2_status: u16, http1_status: u16) -> SocketAddr {
    let (store, _) = tls::CertificateStore::load(&Default::default(), None);
    let (mut config, _) =
        tls::build_server_config(&Default::default(), store, alpn).expect("valid settings");
    Arc::make_mut(&mut config).alpn_protocols =
        alpn.iter().map(|it| it.as_bytes().to_vec()).collect();
    let acceptor = TlsAcceptor::from(config);
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("a bound socket");
    tasks::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let Ok(mut stream) = acceptor.accept(stream).await else { continue };
            if stream.get_ref().1.alpn_protocol() != Some(b"h2") {
                let _ = stream.write_all(response(http1_status, "").as_bytes()).await;
                let _ = stream.read_to_end(&mut Vec::new()).await;
                continue;
            }
            let mut connection = h2::server::handshake(stream).await.expect("a preface");
            while let Some(Ok((_, mut sender))) = connection.accept().await {
                let head = http::Response::builder().status(http2_status).body(());
                let _ = sender.send_response(head.expect("a head"), true);
            }
        }
    });
    address
}
