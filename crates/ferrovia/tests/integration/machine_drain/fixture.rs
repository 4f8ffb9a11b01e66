//! An upstream machine, and a proxy with the command `ferrovia machine`.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use serde_json::{Value, json};
use testkit::proxy_builder::ProxyBuilder;
use testkit::running_proxy::RunningProxy;
use testkit::wait::eventually;

use crate::binary::{ferrovia, ferrovia_command};

/// Responds with its name, over HTTP and UDP on the same port.
pub(crate) struct Machine {
    pub(crate) address: String,
    pub(crate) is_failing: Arc<AtomicBool>,
}

impl Machine {
    pub(crate) fn start(name: &'static str) -> Self {
        let (listener, datagrams, address) = loop {
            let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
            let address = listener.local_addr().expect("an address");
            if let Ok(datagrams) = UdpSocket::bind(address) {
                break (listener, datagrams, address.to_string());
            }
        };
        let is_failing = Arc::<AtomicBool>::default();
        let flag = Arc::clone(&is_failing);
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let flag = Arc::clone(&flag);
                thread::spawn(move || serve(&stream, name, &flag));
            }
        });
        thread::spawn(move || {
            while let Ok((_, client)) = datagrams.recv_from(&mut [0; 16]) {
                let _ = datagrams.send_to(name.as_bytes(), client);
            }
        });
        Self { address, is_failing }
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.address)
    }
}

fn serve(mut stream: &TcpStream, name: &str, is_failing: &AtomicBool) -> io::Result<()> {
    let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
    while let Some(first) = lines.next() {
        let _ = lines.find(String::is_empty);
        let path = first.split(' ').nth(1).unwrap_or_default();
        if path == "/upload" {
            lines.next();
        }
        let status = if is_failing.load(Ordering::Relaxed) { "503 No" } else { "200 OK" };
        let head = match path {
            "/hang" if name == "one" => continue,
            "/stream" => "200 OK\r\n".to_owned(),
            "/tunnel" => format!("101 OK\r\n{UPGRADE}"),
            _ => format!("{status}\r\nContent-Length: 5\r\n"),
        };
        // With several writes, the proxy could divide the name into chunks.
        stream.write_all(format!("HTTP/1.1 {head}\r\n<{name}>").as_bytes())?;
    }
    Ok(())
}

pub(crate) const UPGRADE: &str = "Connection: Upgrade\r\nUpgrade: websocket\r\n";

/// Returns routes that prefer the first URL.
pub(crate) fn routes(urls: &[String], options: Value) -> Value {
    let mut balancer = options;
    balancer["strategy"] = json!("first");
    balancer["servers"] = urls.iter().map(|url| json!({"url": url})).collect();
    json!({"http": {
        "routers": {"r": {"rule": "Host(`a.test`)", "service": "s", "entryPoints": ["web"]}},
        "services": {"s": {"loadBalancer": balancer}},
    }})
}

pub(crate) fn proxy(routes: &Value) -> ProxyBuilder {
    ferrovia().with_data_dir().routes(&routes.to_string())
}

pub(crate) fn command(proxy: &RunningProxy, line: &str) -> Command {
    let mut command = ferrovia_command();
    command.args(line.split(' ')).arg("--configFile").arg(proxy.static_file());
    command
}

/// Runs `ferrovia machine`, and checks its exit code and a part of its output.
#[track_caller]
pub(crate) fn check(proxy: &RunningProxy, line: &str, code: i32, expected: &str) {
    await_listed(proxy, "");
    let timeout = if line.contains("--timeout") { "" } else { " --timeout=90s" };
    let output = command(proxy, &format!("machine {line}{timeout}")).output().expect("output");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.code() == Some(code) && text.contains(expected), "{line}: {text}");
}

pub(crate) fn await_listed(proxy: &RunningProxy, expected: &str) {
    eventually(&format!("the list has {expected:?}"), || {
        let output = command(proxy, "machine list").output().expect("output");
        output.status.success() && String::from_utf8_lossy(&output.stdout).contains(expected)
    });
}

pub(crate) fn send(address: SocketAddr, line: &str, headers: &str) -> TcpStream {
    let mut stream = testkit::client::connect(address).expect("a connection");
    write!(stream, "{line} HTTP/1.1\r\nHost: a.test\r\n{headers}\r\n").expect("a request");
    stream
}

/// Reads a response up to the name of its machine, and checks that name.
#[track_caller]
pub(crate) fn expect_from(stream: &TcpStream, name: &str) -> String {
    let mut bytes = Vec::new();
    let result = BufReader::new(stream).read_until(b'>', &mut bytes);
    let text = String::from_utf8_lossy(&bytes).into_owned();
    assert!(text.ends_with(&format!("<{name}>")), "{result:?}: {text}");
    text
}

/// Checks that the connection ends without a final chunk.
#[track_caller]
pub(crate) fn expect_cut(mut stream: TcpStream) {
    let mut rest = Vec::new();
    let result = stream.read_to_end(&mut rest).map_err(|error| error.kind());
    assert!(matches!(result, Ok(_) | Err(io::ErrorKind::ConnectionReset)), "{result:?}");
    assert!(!rest.ends_with(b"0\r\n\r\n"));
}
