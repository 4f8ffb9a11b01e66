//! Runs the real nginx.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use testkit::proxy_process::ProxyProcess;

/// Starts nginx with `servers` in its `http` block, and waits until they listen on `address`.
pub(crate) fn start_nginx(
    program: &Path,
    directory: &Path,
    address: SocketAddr,
    servers: &str,
) -> ProxyProcess {
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|it| format!("{it}_temp_path tmp;"));
    let text = format!(
        "daemon off; master_process off; pid pid; error_log stderr; events {{}}
        http {{ access_log off; {}\n{servers}\n}}",
        temporary.concat(),
    );
    fs::write(directory.join("nginx.conf"), text).expect("a file");
    let mut command = Command::new(program);
    command.arg("-p").arg(directory).args(["-c", "nginx.conf"]);
    let mut nginx = ProxyProcess::spawn(&mut command, directory).expect("nginx starts");
    let is_ready = || TcpStream::connect(address).is_ok();
    nginx.await_ready(Duration::from_secs(30), is_ready).expect("nginx listens");
    nginx
}
