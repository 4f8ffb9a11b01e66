//! Drives a real Chromium over the DevTools protocol.
//!
//! Messages use two pipes, so no port or WebSocket is needed. Waits run inside the page and poll
//! once per animation frame.

use std::collections::VecDeque;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::temp_dir::TempDir;

/// A browser with one page. It exits on drop.
pub struct Browser {
    process: Child,
    command_pipe: ChildStdin,
    messages: Receiver<Value>,
    last_id: u64,
    session_id: String,
    _profile: TempDir,
    events: VecDeque<Value>,
    /// The answer to `confirm`, and to the question whether to leave a page.
    pub accepts_dialogs: bool,
}

impl Browser {
    /// Starts Chromium with an empty profile, or skips the test.
    pub fn start() -> Option<Self> {
        let names = ["chromium", "chromium-browser", "google-chrome"];
        let program =
            crate::require_some("chromium", names.into_iter().find_map(crate::find_program))?;
        let profile = TempDir::new("browser");
        // Chromium reads commands from file descriptor 3 and writes to 4.
        let mut command = Command::new("sh");
        command.args(["-c", r#"exec "$0" "$@" 3<&0 4>&1 </dev/null >/dev/null"#]);
        command.arg(program).args(FLAGS).arg("--remote-debugging-pipe");
        command.arg(format!("--user-data-dir={}", profile.display()));
        if is_root() {
            // Chromium does not start as root otherwise.
            command.arg("--no-sandbox");
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut process = command.spawn().expect("a shell");
        let command_pipe = process.stdin.take().expect("piped");
        let answers = BufReader::new(process.stdout.take().expect("piped"));
        let (sender, messages) = mpsc::channel();
        thread::spawn(move || {
            for message in answers.split(0) {
                let Ok(message) = message else { return };
                let message = serde_json::from_slice(&message).expect("Chromium writes JSON");
                if sender.send(message).is_err() {
                    return;
                }
            }
        });
        let (session_id, events) = (String::new(), VecDeque::new());
        let mut browser = Self {
            process,
            command_pipe,
            messages,
            last_id: 0,
            session_id,
            _profile: profile,
            events,
            accepts_dialogs: true,
        };
        let target = browser.call("Target.createTarget", json!({"url": "about:blank"}));
        let params = json!({"targetId": target["targetId"], "flatten": true});
        let attached = browser.call("Target.attachToTarget", params);
        browser.session_id = attached["sessionId"].as_str().expect("a session").to_owned();
        for domain in ["Page", "Runtime", "Log", "Network"] {
            browser.call(&format!("{domain}.enable"), json!({}));
        }
        browser.resize(1440, 900);
        Some(browser)
    }

    /// Navigates to a URL and waits for the load event.
    #[track_caller]
    pub fn navigate(&mut self, url: &str) {
        let opened = self.call("Page.navigate", json!({"url": url}));
        assert!(opened["errorText"].is_null(), "{url}: {}", opened["errorText"]);
        // A change of only the fragment does not load a page.
        if opened["loaderId"].is_string() {
            self.wait_for_event("Page.loadEventFired");
        }
    }

    /// Sets the viewport size, in CSS pixels.
    pub fn resize(&mut self, width: u32, height: u32) {
        let mobile = width < 600;
        let size =
            json!({"width": width, "height": height, "deviceScaleFactor": 1, "mobile": mobile});
        self.call("Emulation.setDeviceMetricsOverride", size);
    }

    /// Emulates a preference for the `light` or `dark` color scheme.
    pub fn set_color_scheme(&mut self, scheme: &str) {
        let feature = json!({"name": "prefers-color-scheme", "value": scheme});
        self.call("Emulation.setEmulatedMedia", json!({"features": [feature]}));
    }

    /// Clicks an element once it exists. The page cannot replace it between the two steps.
    pub fn click_when_present(&mut self, selector: &str) {
        let element = format!("document.querySelector({})", json!(selector));
        self.wait_for(&format!("{element} && ({element}.click(), true)"));
    }

    /// Presses a key by its name in the DOM, such as `Enter`, `Tab`, or a character.
    pub fn press_key(&mut self, key: &str) {
        let code = match key {
            "Enter" => 13,
            "Tab" => 9,
            "Escape" => 27,
            "ArrowDown" => 40,
            "ArrowUp" => 38,
            _ => 0,
        };
        let text = match key {
            "Enter" => "\r",
            key if key.chars().count() == 1 => key,
            _ => "",
        };
        let event = |kind| {
            json!({
                "type": kind, "key": key, "code": key, "text": if kind == "keyDown" { text } else { "" },
                "windowsVirtualKeyCode": code,
            })
        };
        for kind in ["keyDown", "keyUp"] {
            self.call("Input.dispatchKeyEvent", event(kind));
        }
    }

    /// Types into the focused element.
    pub fn type_text(&mut self, text: &str) {
        self.call("Input.insertText", json!({"text": text}));
    }

    /// Returns the value of a JavaScript expression. Awaits it if it is a promise.
    #[track_caller]
    pub fn evaluate(&mut self, expression: &str) -> Value {
        let response = self.try_evaluate(expression);
        let response = response.unwrap_or_else(|error| panic!("{expression}: {error}"));
        let thrown = &response["exceptionDetails"];
        assert!(thrown.is_null(), "{expression}: {thrown}");
        response["result"]["value"].clone()
    }

    fn try_evaluate(&mut self, expression: &str) -> Result<Value, Value> {
        let params = json!({"expression": expression, "awaitPromise": true, "returnByValue": true});
        self.try_call("Runtime.evaluate", params)
    }

    /// Waits until an expression is truthy, and returns its value. Tolerates navigation while
    /// waiting.
    #[track_caller]
    pub fn wait_for(&mut self, expression: &str) -> Value {
        let milliseconds = TIMEOUT.as_millis();
        let waiting = format!(
            "new Promise((resolve) => {{
                const end = performance.now() + {milliseconds};
                const look = () => {{
                    const value = ({expression});
                    if (value || performance.now() > end) resolve(value);
                    else requestAnimationFrame(look);
                }};
                look();
            }})"
        );
        let is_replaced = |error: &Value| {
            let message = error["message"].as_str().unwrap_or_default();
            ["navigated", "context"].iter().any(|word| message.contains(word))
        };
        let response = loop {
            match self.try_evaluate(&waiting) {
                Err(error) if is_replaced(&error) => {}
                response => break response.unwrap_or_else(|error| panic!("{expression}: {error}")),
            }
        };
        assert!(response["exceptionDetails"].is_null(), "{expression}: {response}");
        let value = response["result"]["value"].clone();
        let is_so = !matches!(value, Value::Null | Value::Bool(false)) && value != "";
        if !is_so {
            let text = self.evaluate("document.body.innerText");
            panic!("timed out waiting for {expression}\n{}", text.as_str().unwrap_or_default());
        }
        value
    }

    /// Waits until the page contains a string.
    #[track_caller]
    pub fn wait_for_text(&mut self, text: &str) {
        self.wait_for(&format!("document.body.innerText.includes({})", json!(text)));
    }

    /// Waits for a page that contains a string when it has loaded, across any redirects. Works with
    /// scripts disabled.
    #[track_caller]
    pub fn wait_for_page(&mut self, text: &str) {
        let params = json!({"expression": "document.body?.innerText", "returnByValue": true});
        let deadline = Instant::now() + TIMEOUT;
        loop {
            // Evaluation fails during navigation, and polling through one can crash Chromium.
            let response = self.try_call("Runtime.evaluate", params.clone()).unwrap_or_default();
            let page_text = response["result"]["value"].as_str().unwrap_or_default();
            if page_text.contains(text) {
                return;
            }
            eprintln!("waiting for {text:?}; the page has {page_text:?}");
            assert!(Instant::now() < deadline, "timed out waiting for {text}");
            self.wait_for_event("Page.loadEventFired");
        }
    }

    /// Returns the page's errors since the last call: exceptions, failed requests and
    /// Content-Security-Policy violations.
    pub fn take_page_errors(&mut self) -> Vec<String> {
        // A response arrives after all earlier events, so this flushes them.
        self.evaluate("0");
        let found = self.events.iter().filter_map(page_error).collect();
        self.events.retain(|event| page_error(event).is_none());
        found
    }

    /// Waits until the page has opened a dialog of the browser, and got its answer.
    #[track_caller]
    pub fn wait_for_dialog(&mut self) {
        self.wait_for_event("Page.javascriptDialogClosed");
    }

    /// Returns the bytes transferred and the number of requests since the start.
    pub fn transfer_stats(&mut self) -> (u64, usize) {
        self.evaluate("0");
        let is = |event: &&Value, method| event["method"] == method;
        let finished = self.events.iter().filter(|event| is(event, "Network.loadingFinished"));
        let lengths = finished.map(|event| event["params"]["encodedDataLength"].as_f64());
        let bytes = lengths.map(|length| length.unwrap_or_default() as u64).sum();
        let sent = self.events.iter().filter(|event| is(event, "Network.requestWillBeSent"));
        (bytes, sent.count())
    }

    /// Calls a DevTools method and returns its result.
    #[track_caller]
    pub fn call(&mut self, method: &str, parameters: Value) -> Value {
        let response = self.try_call(method, parameters);
        response.unwrap_or_else(|error| panic!("{method}: {error}"))
    }

    fn try_call(&mut self, method: &str, parameters: Value) -> Result<Value, Value> {
        self.last_id += 1;
        let id = self.last_id;
        self.send(method, parameters, id);
        loop {
            let mut message = self.next_message();
            if message["id"] == id {
                return match message["error"].take() {
                    Value::Null => Ok(message["result"].take()),
                    error => Err(error),
                };
            }
            self.events.push_back(message);
        }
    }

    fn send(&mut self, method: &str, parameters: Value, id: u64) {
        let mut message = json!({"id": id, "method": method, "params": parameters});
        if !self.session_id.is_empty() {
            message["sessionId"] = self.session_id.as_str().into();
        }
        let mut bytes = message.to_string().into_bytes();
        bytes.push(0);
        self.command_pipe.write_all(&bytes).expect("Chromium accepts commands");
    }

    #[track_caller]
    fn wait_for_event(&mut self, method: &str) {
        if let Some(at) = self.events.iter().position(|event| event["method"] == method) {
            self.events.remove(at);
            return;
        }
        loop {
            let message = self.next_message();
            if message["method"] == method {
                return;
            }
            self.events.push_back(message);
        }
    }

    #[track_caller]
    fn next_message(&mut self) -> Value {
        // Longer than the in-page timeout, so that a failed wait can report the page's content.
        let message = self.messages.recv_timeout(TIMEOUT * 2).expect("Chromium responds");
        // A dialog blocks the page, and with it the call that is waiting.
        if message["method"] == "Page.javascriptDialogOpening" {
            self.send("Page.handleJavaScriptDialog", json!({"accept": self.accepts_dialogs}), 0);
        }
        message
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // Child processes exit only if the browser shuts down cleanly.
        let _ = self.command_pipe.write_all(b"{\"id\":0,\"method\":\"Browser.close\"}\0");
        let end = Instant::now() + Duration::from_secs(5);
        while Instant::now() < end && self.messages.recv_timeout(Duration::from_secs(1)).is_ok() {}
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn page_error(event: &Value) -> Option<String> {
    let parameters = &event["params"];
    match event["method"].as_str()? {
        "Runtime.exceptionThrown" => Some(parameters["exceptionDetails"].to_string()),
        "Runtime.consoleAPICalled" if parameters["type"] == "error" => {
            Some(parameters["args"].to_string())
        }
        "Log.entryAdded" if parameters["entry"]["level"] == "error" => {
            Some(parameters["entry"].to_string())
        }
        _ => None,
    }
}

fn is_root() -> bool {
    let output = Command::new("id").arg("-u").output();
    output.is_ok_and(|output| output.stdout.trim_ascii() == b"0")
}

/// Returns the source of axe-core, or skips the test.
pub fn require_axe_core() -> Option<String> {
    let source = fs::read_to_string(crate::tools_dir().join("node_modules/axe-core/axe.min.js"));
    crate::require_some("axe-core", source.ok())
}

const TIMEOUT: Duration = Duration::from_secs(60);
const FLAGS: [&str; 10] = [
    "--headless",
    "--disable-gpu",
    "--disable-quic",
    "--disable-sync",
    "--disable-background-networking",
    "--disable-component-update",
    "--no-first-run",
    "--hide-scrollbars",
    // Chromium's own pages, for a new tab and for the address bar, would take most of its startup.
    "--no-startup-window",
    "--disable-features=WebUIOmniboxPopup,WebUIOmniboxAimPopup",
];
