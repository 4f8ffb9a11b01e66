//! Common troubleshooting questions, each with the setup that causes it, from the files in
//! `questions/`. `ferrovia explain`, `ferrovia check` or the response's reason must identify the
//! cause.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use serde::Deserialize;
use socket2::{Domain, Socket, Type};
use testkit::certificates::TestPki;
use testkit::client::RawClientConnection;
use testkit::placeholders::Placeholders;
use testkit::temp_dir::TempDir;
use testkit::upstream::{MockUpstream, RequestLog, UpstreamSpec};

use crate::binary::{ferrovia, ferrovia_command};

/// One file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Case {
    /// In the words of who asked.
    question: String,
    /// The static configuration. Placeholders are those of scenarios.
    #[serde(rename = "static")]
    static_file: String,
    /// The dynamic configuration, `dynamic.yml`.
    dynamic: String,
    #[serde(default)]
    upstream: Vec<UpstreamSpec>,
    /// The name of a certificate that ended some days ago.
    expired: Option<String>,
    /// The name of an address that takes no connections and refuses none.
    silent: Option<String>,
    /// The cause is told by `ferrovia explain` with these arguments,
    explain: Option<Vec<String>>,
    /// or by `ferrovia check` with these, mostly none,
    check: Option<Vec<String>>,
    /// or by the header `X-Ferrovia-Reason` of the answer to this request.
    reason: Option<String>,
    /// What must be in the answer.
    says: Vec<String>,
}

#[test]
fn each_troubleshooting_case_reports_its_cause() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/questions");
    let files = fs::read_dir(directory).expect("the questions").map(|entry| entry.unwrap().path());
    let cases: Vec<PathBuf> = files.collect();
    assert!(cases.len() >= 20, "only {} questions", cases.len());
    let failures: Vec<String> = thread::scope(|scope| {
        let asked: Vec<_> =
            cases.iter().map(|file| scope.spawn(move || check(file).err())).collect();
        asked.into_iter().filter_map(|asked| asked.join().expect("no panic")).collect()
    });
    assert!(failures.is_empty(), "\n{}", failures.join("\n\n"));
}

fn check(file: &Path) -> Result<(), String> {
    let text = fs::read_to_string(file).expect("a readable file");
    let name = file.file_stem().expect("a name").to_string_lossy();
    let case: Case = toml::from_str(&text).map_err(|error| format!("{name}: {error}"))?;
    let folder = TempDir::new(&name);
    let mut placeholders = Placeholders::new(TestPki::new(&folder.0), &folder.0);
    if let Some(name) = &case.expired {
        placeholders.certificates_mut().issue_with_validity(name, -10, -2).expect("a certificate");
    }
    let log = RequestLog::default();
    let upstreams: Vec<MockUpstream> = case
        .upstream
        .iter()
        .map(|spec| {
            let upstream = MockUpstream::start(spec.clone(), placeholders.certificates_mut(), &log);
            let upstream = upstream.expect("an upstream");
            placeholders.add_upstream(&spec.name, upstream.address().port());
            upstream
        })
        .collect();
    let silent = case.silent.as_ref().map(|name| {
        let silent = Silent::start();
        placeholders.add_upstream(name, silent.address.port());
        silent
    });
    for (name, text) in [("static.yml", &case.static_file), ("dynamic.yml", &case.dynamic)] {
        let text = placeholders.expand(text).expect("known placeholders");
        folder.write(name, text);
    }
    let said = match (&case.explain, &case.check, &case.reason) {
        (Some(args), None, None) => run(&folder.0, "explain", args),
        (None, Some(args), None) => run(&folder.0, "check", args),
        (None, None, Some(request)) => {
            let port = placeholders.port("WEB").expect("the entry point");
            reason(&folder.0, SocketAddr::from(([127, 0, 0, 1], port)), request)
        }
        _ => return Err(format!("{name}: one of explain, check and reason is asked")),
    };
    drop((upstreams, silent));
    let missing: Vec<&String> = case.says.iter().filter(|words| !said.contains(*words)).collect();
    match missing.as_slice() {
        [] => Ok(()),
        _ => Err(format!("{name}: {}\nno {missing:?} in\n{said}", case.question)),
    }
}

/// What a command says, to whomever.
fn run(folder: &Path, command: &str, args: &[String]) -> String {
    let mut program = ferrovia_command();
    program.arg(command).args(args).arg("--configFile=static.yml").current_dir(folder).env_clear();
    let output = program.output().expect("the program runs");
    let [out, err] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    format!("{out}{err}")
}

/// Starts the program, sends a request and gives the head of the answer.
fn reason(folder: &Path, address: SocketAddr, request: &str) -> String {
    let mut proxy = ferrovia().config_file(folder.join("static.yml")).spawn_in(folder);
    proxy.wait_until("a listener", TIMEOUT, || TcpStream::connect(address).is_ok());
    let mut connection = RawClientConnection::connect(address).expect("a connection");
    connection.set_io_timeout(TIMEOUT).expect("a timeout");
    connection.send(request.replace('\n', "\r\n").as_bytes());
    let method = request.split(' ').next().unwrap_or_default();
    let Some(head) = connection.read_raw_response(method, &[], &[]).head else {
        return format!("no answer\n{}", proxy.log_tail());
    };
    let fields = head.headers.iter().map(|(name, value)| format!("\n{name}: {value}"));
    format!("{}{}", head.start_line, fields.collect::<String>())
}

/// An address that answers nothing, like one in a network that cannot be reached.
struct Silent {
    address: SocketAddr,
    _listener: Socket,
    /// They fill its queue.
    _waiting: Vec<TcpStream>,
}

impl Silent {
    fn start() -> Self {
        let listener = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
        listener.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).expect("a free port");
        listener.listen(0).expect("a listener");
        let address = listener.local_addr().ok().and_then(|address| address.as_socket());
        let address = address.expect("an address");
        let mut waiting = Vec::new();
        while let Ok(stream) = TcpStream::connect_timeout(&address, Duration::from_millis(200)) {
            waiting.push(stream);
        }
        Self { address, _listener: listener, _waiting: waiting }
    }
}

/// Far more than anything here takes.
const TIMEOUT: Duration = Duration::from_secs(60);
