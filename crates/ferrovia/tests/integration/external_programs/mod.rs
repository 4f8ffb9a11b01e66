//! Fixture: locates and runs third-party programs. `scripts/test --all` installs them.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use serde_json::json;
use testkit::client::RawClientConnection;
use testkit::ports::ReservedPort;
use testkit::wait::wait_for;

/// Time for whatever is awaited.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(40);

/// A program that ends with the test.
pub(crate) struct Program {
    child: Child,
}

impl Program {
    /// Starts a program and waits until it listens.
    pub(crate) fn start(command: &mut Command, address: SocketAddr) -> Self {
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let mut program = Self { child: command.spawn().expect("the program starts") };
        let listens = || {
            anyhow::ensure!(program.child.try_wait()?.is_none(), "the program ended");
            Ok(TcpStream::connect(address).ok())
        };
        wait_for("a listening program", TIMEOUT, listens).expect("it listens");
        program
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

pub(crate) fn reserve_port() -> (ReservedPort, SocketAddr) {
    let port = ReservedPort::reserve().expect("a free port");
    let address = port.address();
    (port, address)
}

/// Starts an etcd of its own that keeps what it has in a folder.
pub(crate) fn start_etcd(etcd: &Path, folder: &Path, [client, peer]: [SocketAddr; 2]) -> Program {
    let mut command = Command::new(etcd);
    command.arg("--data-dir").arg(folder.join("data"));
    command.args(["--listen-client-urls", &format!("http://{client}")]);
    command.args(["--advertise-client-urls", &format!("http://{client}")]);
    command.args(["--listen-peer-urls", &format!("http://{peer}")]);
    command.args(["--initial-advertise-peer-urls", &format!("http://{peer}")]);
    command.args(["--initial-cluster", &format!("default=http://{peer}")]);
    let program = Program::start(&mut command, client);
    let is_well = || {
        let mut connection = RawClientConnection::connect(client)?;
        let answer = connection.get("x", "/health").ok();
        Ok(answer.filter(|it| it.body.contains("true")))
    };
    wait_for("a leader", TIMEOUT, is_well).expect("etcd works");
    program
}

/// Starts an agent of Consul that keeps what it has in a folder.
pub(crate) fn start_consul(consul: &Path, folder: &Path, ports: [SocketAddr; 4]) -> Program {
    let [http, serf, server, wide] = ports.map(|address| address.port());
    let off = -1;
    let settings = json!({
        "disable_update_check": true, "server": true, "bootstrap_expect": 1,
        "bind_addr": "127.0.0.1", "client_addr": "127.0.0.1", "data_dir": folder.join("data"),
        "connect": {"enabled": true},
        "performance": {"raft_multiplier": 1},
        "ports": {
            "http": http, "serf_lan": serf, "server": server, "serf_wan": wide, "dns": off, "grpc": off,
        },
    });
    let file = folder.join("consul.json");
    fs::write(&file, settings.to_string()).expect("a file");
    let mut command = Command::new(consul);
    command.arg("agent").arg("-config-file").arg(&file);
    let program = Program::start(&mut command, ports[0]);
    let is_well = || {
        let mut connection = RawClientConnection::connect(ports[0])?;
        let answer = connection.get("x", "/v1/catalog/services").ok();
        Ok(answer.filter(|it| it.body.contains("consul")))
    };
    wait_for("a leader", TIMEOUT, is_well).expect("Consul works");
    program
}

pub(crate) fn has_zookeeper() -> bool {
    let jar = Path::new("/usr/share/java/zookeeper.jar");
    testkit::require_program("java").is_some()
        && testkit::require_condition("ZooKeeper", jar.exists())
}

/// Starts a ZooKeeper that keeps its data in a folder.
pub(crate) fn start_zookeeper(folder: &Path, address: SocketAddr) -> Program {
    let file = folder.join("zoo.cfg");
    let text = format!(
        "dataDir={}\nclientPort={}\nclientPortAddress=127.0.0.1\nadmin.enableServer=false\n",
        folder.join("data").display(),
        address.port()
    );
    fs::write(&file, text).expect("a file");
    let mut command = Command::new(testkit::find_program("java").expect("Java"));
    command.args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", "/usr/share/java/*"]);
    command.arg("org.apache.zookeeper.server.quorum.QuorumPeerMain").arg(file);
    Program::start(&mut command, address)
}
