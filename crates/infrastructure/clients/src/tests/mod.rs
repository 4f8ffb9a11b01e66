mod server;

use std::io::Write;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use flate2::Compression;
use flate2::write::GzEncoder;
use http::header::{COOKIE, HOST};
use http::{HeaderValue, Request};
use testkit::temp_dir::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use self::server::{STATUS, Server, serve_unix};
use crate::*;

fn client(url: &str, options: HttpClientOptions) -> OutboundHttpClient {
    OutboundHttpClient::new(url.parse().expect("a URL"), options)
}

fn text(answer: &BufferedHttpResponse) -> &str {
    std::str::from_utf8(&answer.body).expect("text")
}

/// Asks for a path; expects that the server was asked so.
async fn check(client: &OutboundHttpClient, path: &str, expected: &str) {
    let answer = client.get(path).await.expect("an answer");
    assert_eq!(text(&answer).trim_end(), expected);
}

async fn check_error(client: &OutboundHttpClient, path: &str, expected: &str) {
    let error = client.get(path).await.expect_err("an error");
    assert_eq!(error.to_string(), expected);
}

#[tokio::test]
async fn request_path_is_appended_to_base_url() {
    let address = Server::start(false).await.address;
    let expected = format!("HTTP/1.1 GET {address} /base/x?y=1 - -");
    check(
        &client(&format!("http://{address}/base/"), HttpClientOptions::default()),
        "/x?y=1",
        &expected,
    )
    .await;
    let expected = format!("HTTP/1.1 GET {address} /base?y - -");
    check(
        &client(&format!("tcp://{address}/base?y"), HttpClientOptions::default()),
        "/",
        &expected,
    )
    .await;
}

#[tokio::test]
async fn unix_socket_requests_send_host_localhost() {
    let path = serve_unix();
    let client = client(&format!("unix://{}", path.display()), HttpClientOptions::default());
    check(&client, "/x", "HTTP/1.1 GET localhost /x - -").await;
    let _ = std::fs::remove_file(path);
}

#[tokio::test]
async fn h2c_is_selected_by_scheme_or_protocol_option() {
    let address = Server::start(true).await.address;
    let expected = format!("HTTP/2.0 GET - http://{address}/x - -");
    check(&client(&format!("h2c://{address}"), HttpClientOptions::default()), "/x", &expected)
        .await;
    let options =
        HttpClientOptions { protocol: HttpVersionPolicy::Http2, ..HttpClientOptions::default() };
    check(&client(&format!("http://{address}"), options), "/x", &expected).await;
}

#[tokio::test]
async fn plain_and_gzip_grpc_messages_decode_and_nonzero_status_is_an_error() {
    let url = format!("h2c://{}", Server::start(true).await.address);
    let client = client(&url, HttpClientOptions::default());
    let mut packer = GzEncoder::new(Vec::new(), Compression::fast());
    packer.write_all(b"message").expect("memory");
    let packed = packer.finish().expect("memory");
    let call = async |message: &[u8], compression, status: &'static str| {
        let mut request = grpc_request("/grpc", message, compression).expect("a request");
        request.headers_mut().insert(STATUS, HeaderValue::from_static(status));
        client.send(request).await.expect("a response").grpc_message()
    };
    for (message, compression) in [(&b"message"[..], None), (&packed, Some("gzip"))] {
        let echoed = call(message, compression, "0").await.expect("a message");
        assert_eq!(echoed, "message");
    }
    let error = call(b"", None, "5").await.expect_err("a status").to_string();
    assert_eq!(error, format!("{}/grpc returned gRPC status 5", url.replace("h2c", "http")));
    assert!(call(b"not packed", Some("gzip"), "0").await.is_err());
}

#[tokio::test]
async fn alpn_selects_http2_unless_http1_is_forced() {
    let (server, tls) = Server::start_with_tls().await;
    let (address, tls) = (server.address, Some(tls));
    let url = format!("https://{address}");
    let options = HttpClientOptions { tls: tls.clone(), ..HttpClientOptions::default() };
    let expected = format!("HTTP/2.0 GET - https://{address}/ - -");
    check(&client(&url, options), "/", &expected).await;
    let options = HttpClientOptions {
        tls: tls.clone(),
        protocol: HttpVersionPolicy::Http1,
        ..HttpClientOptions::default()
    };
    check(&client(&url, options), "/", &format!("HTTP/1.1 GET {address} / - -")).await;
    let addresses = vec![address.ip()];
    let options = HttpClientOptions {
        tls,
        addresses,
        protocol: HttpVersionPolicy::Http1,
        ..HttpClientOptions::default()
    };
    let port = address.port();
    let client = client(&format!("tcp://shop.test:{port}"), options);
    check(&client, "/", &format!("HTTP/1.1 GET shop.test:{port} / - -")).await;
}

#[tokio::test]
async fn certificates_must_be_trusted() {
    let (server, tls) = Server::start_with_tls().await;
    let address = server.address;
    let url = format!("https://{address}");
    let untrusting = client(&url, HttpClientOptions::default());
    let expected = format!(
        "TLS handshake with {url} failed: the server's certificate is not signed by a trusted CA (UnknownIssuer)"
    );
    check_error(&untrusting, "/", &expected).await;
    assert!(untrusting.get("/").await.expect_err("no trust").is_untrusted_ca());
    let server_name = Some("other.test".to_owned());
    let misled = client(
        &url,
        HttpClientOptions { tls: Some(tls), server_name, ..HttpClientOptions::default() },
    );
    let error = misled.get("/").await.expect_err("the wrong name");
    assert!(matches!(error, HttpRequestError::Tls { .. }), "{error}");
}

#[tokio::test]
async fn connections_are_reused() {
    for is_http2 in [false, true] {
        let server = Server::start(is_http2).await;
        let protocol = if is_http2 { HttpVersionPolicy::Http2 } else { HttpVersionPolicy::Http1 };
        let url = format!("http://{}", server.address);
        let client = client(&url, HttpClientOptions { protocol, ..HttpClientOptions::default() });
        for _ in 0..20 {
            client.send(Request::post("/").body("x").expect("a request")).await.expect("an answer");
        }
        assert_eq!(server.connections(), 1);
    }
}

const GOOD: &str = "HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n";

#[tokio::test]
async fn get_is_retried_when_reused_connection_closes() {
    // Reads the second request, but does not answer.
    let server = Server::start_with_script(&[&[GOOD, ""], &[GOOD]]).await;
    let client = client(&format!("http://{}", server.address), HttpClientOptions::default());
    client.get("/").await.expect("an answer");
    client.get("/").await.expect("an answer");
    assert_eq!(server.connections(), 2);
}

#[tokio::test]
async fn post_is_not_retried_when_reused_connection_closes() {
    let server = Server::start_with_script(&[&[GOOD, ""], &[GOOD]]).await;
    let client = client(&format!("http://{}", server.address), HttpClientOptions::default());
    client.get("/").await.expect("an answer");
    let request = Request::post("/").body("").expect("a request");
    let error = client.send(request).await.expect_err("no answer");
    assert!(matches!(error, HttpRequestError::Exchange { .. }), "{error}");
    assert_eq!(server.connections(), 1);
}

#[tokio::test]
async fn oversized_response_head_or_body_is_rejected() {
    let endless_head = format!("HTTP/1.1 200 OK\r\nx: {}", "x".repeat(2_000_000));
    let server = Server::start_with_script(&[&[&endless_head]]).await;
    let url = format!("http://{}", server.address);
    let error = client(&url, HttpClientOptions::default()).get("/").await.expect_err("too much");
    assert!(error.to_string().contains("too large"), "{error}");
    let url = format!("http://{}", Server::start(false).await.address);
    let short =
        client(&url, HttpClientOptions { response_bytes_max: 3, ..HttpClientOptions::default() });
    check_error(&short, "/", &format!("{url}: response exceeds 3 bytes")).await;
}

#[tokio::test]
async fn streamed_body_is_split_into_size_limited_lines() {
    let url = format!("http://{}", Server::start(false).await.address);
    let ask = async |response_bytes_max| {
        let client =
            client(&url, HttpClientOptions { response_bytes_max, ..HttpClientOptions::default() });
        let request = Request::get("/lines").body("").expect("a request");
        client.stream(request).await.expect("a stream").error_for_status().await.expect("200")
    };
    let mut lines = ask(5).await;
    for expected in ["one", "two", "", "three"] {
        let line = lines.next_line().await.expect("no error").expect("a line");
        assert_eq!(String::from_utf8_lossy(&line), expected);
    }
    assert_eq!(lines.next_line().await.expect("no error"), None);
    let mut lines = ask(4).await;
    lines.next_line().await.expect("a line that is short enough");
    let error = lines.next_line().await.expect_err("a line that is too long").to_string();
    assert_eq!(error, format!("{url}/lines: response exceeds 4 bytes"));
}

#[tokio::test]
async fn status_error_includes_response_body() {
    let url = format!("http://{}", Server::start(false).await.address);
    let client = client(&url, HttpClientOptions::default());
    let expected = format!("{url}/refused returned 403 Forbidden: not you");
    let error =
        client.get("/refused").await.expect("an answer").error_for_status().expect_err("403");
    assert_eq!(error.to_string(), expected);
    let request = Request::get("/refused").body("").expect("a request");
    let stream = client.stream(request).await.expect("an answer");
    assert_eq!(stream.error_for_status().await.err().expect("403").to_string(), expected);
}

const SOON: Duration = Duration::from_millis(50);

#[tokio::test]
async fn response_and_tls_handshake_time_out() {
    let silent = Server::accept(|stream| async move {
        let _stream = stream;
        std::future::pending().await
    })
    .await;
    let address = silent.address;
    let url = format!("http://{address}");
    let impatient =
        client(&url, HttpClientOptions { timeout: SOON, ..HttpClientOptions::default() });
    check_error(&impatient, "/x", &format!("{url}: no response within 50ms")).await;
    // The handshake of TLS belongs to connecting.
    let url = format!("https://{address}");
    let impatient =
        client(&url, HttpClientOptions { connect_timeout: SOON, ..HttpClientOptions::default() });
    check_error(&impatient, "/", &format!("{url}: no connection within 50ms")).await;
}

#[tokio::test]
async fn stalled_stream_hits_idle_timeout() {
    let server = Server::accept(|mut stream| async move {
        let head = b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\none";
        stream.write_all(head).await.expect("a client");
        std::future::pending().await
    })
    .await;
    let url = format!("http://{}", server.address);
    let client = client(
        &url,
        HttpClientOptions { idle_timeout: Some(SOON), ..HttpClientOptions::default() },
    );
    let request = Request::get("/").body("").expect("a request");
    let mut stream = client.stream(request).await.expect("a stream");
    assert_eq!(stream.next_chunk().await.expect("no error").as_deref(), Some(&b"one"[..]));
    let error = stream.next_chunk().await.expect_err("silence").to_string();
    assert_eq!(error, format!("{url}: no data within 50ms"));
}

#[tokio::test]
async fn redirects_are_followed_only_when_enabled() {
    let address = Server::start(false).await.address;
    let url = format!("http://ann:secret@{address}");
    let follows_redirects = true;
    let following =
        client(&url, HttpClientOptions { follows_redirects, ..HttpClientOptions::default() });
    let expected = format!("HTTP/1.1 GET {address} /x Basic YW5uOnNlY3JldA== -");
    check(&following, "/redirect?x", &expected).await;
    check(&following, &format!("/redirect?http://{address}/x"), &expected).await;
    let expected = format!("http://{address}: stopped after 10 redirects");
    check_error(&following, "/redirect?", &expected).await;
    let expected = "\"unix:///run/x.sock\" has an unknown scheme";
    check_error(&following, "/redirect?unix:///run/x.sock", expected).await;
    let staying = client(&url, HttpClientOptions::default());
    assert_eq!(staying.get("/redirect?x").await.expect("an answer").status, 302);
}

#[tokio::test]
async fn redirects_do_not_carry_credentials_to_another_server() {
    let [first, second] = [Server::start(false).await.address, Server::start(false).await.address];
    let follows_redirects = true;
    let url = format!("http://ann:secret@{first}");
    let client =
        client(&url, HttpClientOptions { follows_redirects, ..HttpClientOptions::default() });
    let request = Request::post(format!("/redirect?http://{second}/x"))
        .header(HOST, "shop.test")
        .header(COOKIE, "secret")
        .header("authorization", "secret")
        .body("secret")
        .expect("a request");
    let answer = client.send(request).await.expect("an answer");
    assert_eq!(text(&answer).trim_end(), format!("HTTP/1.1 GET {second} /x - -"));
}

fn proxies(proxy: &str) -> Option<std::sync::Arc<ForwardProxySettings>> {
    Some(ForwardProxySettings::new(Some(proxy), Some(proxy), Some("near.test")).into())
}

#[tokio::test]
async fn plain_http_goes_to_forward_proxy_in_absolute_form() {
    let proxy = Server::start(false).await.address;
    let proxies = proxies(&format!("http://ann:secret@{proxy}"));
    let options =
        HttpClientOptions { proxies, addresses: vec![proxy.ip()], ..HttpClientOptions::default() };
    let expected = "HTTP/1.1 GET shop.test http://shop.test/x - Basic YW5uOnNlY3JldA==";
    check(&client("http://shop.test", options.clone()), "/x", expected).await;
    let near = format!("near.test:{}", proxy.port());
    let expected = format!("HTTP/1.1 GET {near} /x - -");
    check(&client(&format!("http://{near}"), options.clone()), "/x", &expected).await;
    let expected = format!("HTTP/1.1 GET {proxy} /x - -");
    check(&client(&format!("http://{proxy}"), options), "/x", &expected).await;
}

#[tokio::test]
async fn https_is_tunneled_through_forward_proxy() {
    let (proxy, tls) = Server::start_as_proxy().await;
    let proxies = proxies(&format!("http://ann:secret@{}", proxy.address));
    let options = HttpClientOptions { proxies, tls: Some(tls), ..HttpClientOptions::default() };
    let expected = "HTTP/2.0 GET - https://shop.test/x - -";
    check(&client("https://shop.test", options), "/x", expected).await;
}

#[tokio::test]
async fn forward_proxy_407_is_reported() {
    let refusal = "HTTP/1.1 407 No\r\ncontent-length: 0\r\n\r\n";
    let proxy = Server::start_with_script(&[&[refusal]]).await.address;
    let options =
        HttpClientOptions { proxies: proxies(&proxy.to_string()), ..HttpClientOptions::default() };
    let client = client("https://shop.test", options);
    let expected = format!("proxy http://{proxy} returned 407 Proxy Authentication Required");
    check_error(&client, "/", &expected).await;
}

#[tokio::test]
async fn errors_name_the_address_without_its_password() {
    let port = testkit::ports::ReservedPort::reserve().expect("a free port");
    let url = format!("http://ann:secret@127.0.0.1:{}/x?token=secret", port.number());
    let error =
        client(&url, HttpClientOptions::default()).get("/").await.expect_err("nobody").to_string();
    let expected = format!("cannot connect to http://127.0.0.1:{}/x: ", port.number());
    assert!(error.starts_with(&expected), "{error}");
}

#[test]
fn blocking_send_works_outside_a_runtime() {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let url = format!("http://{}", runtime.block_on(Server::start(false)).address);
    let request = Request::head("/").body("").expect("a request");
    let answer =
        client(&url, HttpClientOptions::default()).send_blocking(request).expect("an answer");
    assert_eq!((answer.status.as_u16(), &answer.body[..]), (200, &b""[..]));
}

#[test]
fn credentials_are_hidden_from_logs() {
    let shown: [HeaderValue; 2] = [basic("ann", "secret"), bearer("secret").expect("a token")];
    assert_eq!(format!("{shown:?}"), "[Sensitive, Sensitive]");
}

/// Looks for credentials with these variables and the metadata service at this address.
async fn machine_credentials(script: &[&[&str]]) -> Result<String, HttpRequestError> {
    let address = Server::start_with_script(script).await.address;
    let variable = |name: &str| {
        (name == "AWS_EC2_METADATA_SERVICE_ENDPOINT").then(|| format!("http://{address}"))
    };
    aws::AwsCredentialProvider::discover(variable)
        .credentials()
        .await
        .map(|credentials| credentials.access_key_id)
}

#[tokio::test]
async fn aws_metadata_client_falls_back_to_imdsv1() {
    let refusal = "HTTP/1.1 403 No\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";
    let role = "HTTP/1.1 200 OK\r\ncontent-length: 4\r\nconnection: close\r\n\r\nrole";
    let keys = r#"{"AccessKeyId":"own","SecretAccessKey":"secret","Token":"session"}"#;
    let keys = format!(
        "HTTP/1.1 200 OK\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{keys}",
        keys.len()
    );
    let found = machine_credentials(&[&[refusal], &[role], &[refusal], &[&keys]]).await;
    assert_eq!(found.expect("credentials"), "own");
    let wants_token = refusal.replace("403", "401");
    let error = machine_credentials(&[&[refusal], &[&wants_token]]).await.expect_err("no token");
    assert!(error.to_string().contains("HttpPutResponseHopLimit"), "{error}");
}

#[tokio::test]
async fn aws_role_is_assumed_with_source_profile_credentials() {
    let answer = "<AccessKeyId>taken</AccessKeyId><SecretAccessKey>secret</SecretAccessKey>";
    let answer = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{answer}", answer.len());
    let address = Server::start_with_script(&[&[&answer]]).await.address;
    let folder = TempDir::create("aws").expect("a folder");
    let (config, keys) = (folder.0.join("config"), folder.0.join("credentials"));
    let text = "[profile dns]\nrole_arn = arn:aws:iam::1:role/dns\nsource_profile = default\n";
    std::fs::write(&config, text).expect("a file");
    let text = "[default]\naws_access_key_id = own\naws_secret_access_key = secret\n";
    std::fs::write(&keys, text).expect("a file");
    let variable = |name: &str| match name {
        "AWS_PROFILE" => Some("dns".to_owned()),
        "AWS_CONFIG_FILE" => Some(config.display().to_string()),
        "AWS_SHARED_CREDENTIALS_FILE" => Some(keys.display().to_string()),
        "AWS_ENDPOINT_URL_STS" => Some(format!("http://{address}")),
        _ => None,
    };
    let found =
        aws::AwsCredentialProvider::discover(variable).credentials().await.expect("credentials");
    assert_eq!(found.access_key_id, "taken");
}

#[tokio::test]
async fn consul_blocking_query_never_uses_index_0() {
    let asked = Arc::new(Mutex::new(String::new()));
    let heads = Arc::clone(&asked);
    let server = Server::accept(move |mut stream| {
        let heads = Arc::clone(&heads);
        async move {
            *heads.lock().expect("no panic") = server::read_head(&mut stream).await;
            let answer = b"HTTP/1.1 200 OK\r\nX-Consul-Index: 7\r\nContent-Length: 0\r\n\r\n";
            stream.write_all(answer).await.expect("a client");
        }
    });
    let endpoints = [server.await.address.to_string()];
    let access =
        consul::ConsulSettings { endpoints: &endpoints, ..consul::ConsulSettings::default() };
    let consul = consul::ConsulClient::new(&access).expect("good settings");
    let answer = consul.wait_for_change("/v1/kv/x", "?recurse", 0).await.expect("an answer");
    assert_eq!(answer.index, 7);
    let asked = asked.lock().expect("no panic");
    assert!(asked.starts_with("GET /v1/kv/x?recurse&index=1&"), "{asked}");
}

#[tokio::test]
async fn etcd_client_falls_back_to_v3beta_paths() {
    let server = Server::accept(|mut stream| async move {
        loop {
            let head = server::read_head(&mut stream).await;
            let answer: &[u8] = match head.split(' ').nth(1) {
                Some("/v3beta/kv/range") => b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}",
                Some(_) => b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n",
                None => return,
            };
            // The request's body.
            let _ = stream.read_exact(&mut [0; 2]).await;
            stream.write_all(answer).await.expect("a client");
        }
    });
    let servers =
        vec![client(&format!("http://{}", server.await.address), HttpClientOptions::default())];
    let etcd = etcd::EtcdClient::new(FailoverEndpoints::new(servers), "", "");
    for _ in 0..2 {
        let found = etcd.call::<serde_json::Value>("/v3/kv/range", &serde_json::json!({})).await;
        assert!(found.expect("an answer").is_object());
    }
}
