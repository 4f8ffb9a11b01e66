//! A multi-step health check follows the primary of a real Redis pair.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use testkit::ports::ReservedPort;
use testkit::redis::RedisProcess;
use testkit::wait::eventually;

use crate::binary::start_proxy;

#[test]
fn writes_follow_the_primary_when_the_roles_swap() {
    if testkit::require_program("redis-server").is_none() {
        return;
    }
    let ports = [(); 2].map(|()| ReservedPort::reserve().expect("a free port"));
    let options =
        ["--requirepass", PASSWORD, "--masterauth", PASSWORD, "--repl-diskless-sync", "no"];
    let nodes =
        ports.each_ref().map(|it| RedisProcess::start(it.number(), &options).expect("Redis"));
    let [a, b] = nodes.each_ref().map(|it| it.address);
    set_roles(a, b);
    let mut site = start_proxy(&format!(
        "tcp:
  routers: {{r: {{entryPoints: [web], rule: 'HostSNI(`*`)', service: s}}}}
  services:
    s:
      loadBalancer:
        servers: [{{address: '{a}'}}, {{address: '{b}'}}]
        closeConnectionsWhenDown: true
        healthCheck:
          interval: 50ms
          steps:
            - {{sendLine: AUTH {PASSWORD}, expect: {{prefix: \"+OK\\r\\n\"}}}}
            - {{sendLine: INFO replication, expect: {{regex: 'role:\\w+\\r'}}}}
            - expect: {{string: 'role:master', minBytes: 1}}
"
    ));
    let mut writes = 0;
    for (primary, replica) in [(a, b), (b, a), (a, b)] {
        let states = [format!("\"{primary}\":\"UP\""), format!("\"{replica}\":\"DOWN\"")];
        site.wait_for_config(&[&states[0], &states[1]], &[PASSWORD]);
        for _ in 0..6 {
            writes += 1;
            assert_eq!(query(site.web(), "RPUSH list x"), format!(":{writes}"));
        }
        eventually("replication", || query(replica, "LLEN list") == format!(":{writes}"));
        let mut client = log_in(site.web());
        set_roles(replica, primary);
        let end = client.read_line(&mut String::new()).map_err(|error| error.kind());
        assert_eq!(end, Err(io::ErrorKind::ConnectionReset));
    }
    eventually("the failed step is logged", || site.log().contains("step 3: "));
    let log = site.log();
    assert!(log.contains("step 3: ") && !log.contains(PASSWORD), "{log}");
}

fn set_roles(primary: SocketAddr, replica: SocketAddr) {
    assert_eq!(query(primary, "REPLICAOF NO ONE"), "+OK");
    assert_eq!(query(replica, &format!("REPLICAOF 127.0.0.1 {}", primary.port())), "+OK");
}

fn query(address: SocketAddr, command: &str) -> String {
    send(&mut log_in(address), command)
}

fn log_in(address: SocketAddr) -> BufReader<TcpStream> {
    let stream = TcpStream::connect(address).expect("a connection");
    stream.set_read_timeout(Some(Duration::from_secs(15))).expect("a socket option");
    let mut client = BufReader::new(stream);
    assert_eq!(send(&mut client, &format!("AUTH {PASSWORD}")), "+OK");
    client
}

fn send(client: &mut BufReader<TcpStream>, command: &str) -> String {
    client.get_mut().write_all(format!("{command}\r\n").as_bytes()).expect("an open connection");
    client.lines().next().and_then(Result::ok).expect("a response")
}

const PASSWORD: &str = "s3cret";
