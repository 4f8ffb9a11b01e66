//! Drives a real Firefox over WebDriver BiDi. It only navigates and runs scripts.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};

use crate::client::ClientStream;
use crate::temp_dir::TempDir;
use crate::wait::eventually_within;
use crate::websocket::{WebSocketClient, WebSocketFrame, WebSocketOpcode};

/// A browser with one page. It exits on drop.
pub struct Firefox {
    socket: WebSocketClient,
    page: Value,
    _process: ProcessGroup,
    _profile: TempDir,
}

struct ProcessGroup(Child);

impl Firefox {
    /// Starts Firefox with an empty profile, or skips the test.
    pub fn start() -> Option<Self> {
        let program = ["firefox-esr", "firefox"].into_iter().find_map(crate::find_program);
        let mut command = Command::new(crate::require_some("firefox-esr", program)?);
        let profile = TempDir::new("firefox");
        profile.write("user.js", PREFERENCES);
        command.args(["--headless", "--no-remote", "--remote-debugging-port=0", "--profile"]);
        command.arg(profile.path()).env("HOME", profile.path()).process_group(0);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let process = ProcessGroup(command.spawn().expect("Firefox starts"));
        let read_port = || {
            let text = fs::read_to_string(profile.join("WebDriverBiDiServer.json")).ok()?;
            u16::try_from(serde_json::from_str::<Value>(&text).ok()?["ws_port"].as_u64()?).ok()
        };
        eventually_within("Firefox listens", TIMEOUT, || read_port().is_some());
        let address = SocketAddr::from(([127, 0, 0, 1], read_port()?));
        let stream = TcpStream::connect(address).expect("a connection");
        stream.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
        let host = address.to_string();
        let socket = WebSocketClient::handshake(ClientStream::Plain(stream), &host, "/session");
        let socket = socket.expect("a WebSocket");
        let mut firefox = Self { socket, page: Value::Null, _process: process, _profile: profile };
        firefox.call("session.new", json!({"capabilities": {}}));
        firefox.page =
            firefox.call("browsingContext.create", json!({"type": "tab"}))["context"].take();
        Some(firefox)
    }

    /// Navigates to a URL and waits for the load event.
    pub fn navigate(&mut self, url: &str) {
        let parameters = json!({"context": self.page, "url": url, "wait": "complete"});
        self.call("browsingContext.navigate", parameters);
    }

    /// Runs a script, and awaits its value if that is a promise.
    #[track_caller]
    pub fn run(&mut self, script: &str) {
        let target = json!({"context": self.page});
        let serialization = json!({"maxObjectDepth": 0});
        let parameters = json!({
            "expression": script, "target": target, "awaitPromise": true,
            "serializationOptions": serialization,
        });
        let result = self.call("script.evaluate", parameters);
        assert_eq!(result["type"], "success", "{script}: {}", result["exceptionDetails"]["text"]);
    }

    /// No events are subscribed, so the next message is the response.
    fn call(&mut self, method: &str, parameters: Value) -> Value {
        let message = json!({"id": 1, "method": method, "params": parameters}).to_string();
        let frame = WebSocketFrame::new(WebSocketOpcode::Text, message.as_bytes());
        self.socket.send(&frame).expect("Firefox accepts commands");
        let payload = self.socket.receive().expect("Firefox responds").payload;
        let mut response: Value = serde_json::from_slice(&payload).expect("Firefox writes JSON");
        assert_eq!(response["type"], "success", "{method}: {response}");
        response["result"].take()
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        let _ = Command::new("kill").args(["-KILL", "--", &format!("-{}", self.0.id())]).status();
        let _ = self.0.wait();
    }
}

/// Sends all but loopback addresses to a proxy that refuses connections, without any DNS query.
const PREFERENCES: &str = r#"
user_pref("network.proxy.type", 1);
user_pref("network.proxy.socks", "127.0.0.1");
user_pref("network.proxy.socks_port", 1);
user_pref("network.proxy.socks_remote_dns", true);
user_pref("network.proxy.failover_direct", false);
user_pref("network.proxy.allow_bypass", false);
user_pref("network.dns.disabled", true);
"#;
/// Longer than a script waits, so that a failed wait can report the page's content.
const TIMEOUT: Duration = Duration::from_secs(120);
