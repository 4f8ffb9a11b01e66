//! The proxy of a case: its configuration and its container.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use anyhow::Result;
use serde_json::json;
use testkit::proxy_process::ProxyProcess;

use super::case::{Case, TmpDir, Traffic};
use crate::external_programs::run_shell;
use crate::namespaces;
use crate::proxy_fixture::{ProxyFixture, START_TIMEOUT};

pub(super) const BUSY_HOST: &str = "busy.example.org";
pub(super) const INNOCENT_HOST: &str = "innocent.example.org";
pub(super) const QUIET_HOST: &str = "quiet.example.org";

pub(super) struct Site {
    pub(super) fixture: ProxyFixture,
    pub(super) busy_server: SocketAddr,
    pub(super) innocent_server: SocketAddr,
    /// Also receives the mirrored requests.
    pub(super) quiet_server: SocketAddr,
}

/// Prepares this process's network namespace.
pub(super) fn set_up_network(case: &Case) -> Result<()> {
    namespaces::ensure_isolated()?;
    run_shell(
        "ip link set lo mtu 8000 up
         echo 0 > /proc/sys/net/ipv4/tcp_max_tw_buckets",
    )?;
    if !case.has_default_socket_buffers {
        for name in ["tcp_rmem", "tcp_wmem"] {
            fs::write(format!("/proc/sys/net/ipv4/{name}"), "4096 32768 32768")?;
        }
    }
    Ok(())
}

impl Site {
    pub(super) fn start_proxy(
        &self,
        binary: &Path,
        case: &Case,
        cgroup: &Path,
    ) -> Result<ProxyProcess> {
        self.write_routes(case, 0)?;
        let mount = match case.tmpdir {
            TmpDir::Disk => "",
            TmpDir::Tmpfs => "mount -t tmpfs tmpfs spool",
            TmpDir::ReadOnly => "mount --bind -o ro spool spool",
        };
        let script = format!(
            r#"mkdir spool ballast
               {mount}
               mount -t tmpfs tmpfs ballast
               echo $$ > "$1/cgroup.procs"
               head -c {}M /dev/zero > ballast/file
               ulimit -n {}
               TMPDIR=$PWD/spool exec "$2" --configFile="$3""#,
            case.ballast_mib, case.descriptors
        );
        let mut command = Command::new("sh");
        command.args(["-ec", &script, "sh"]).args([cgroup, binary, &self.fixture.static_file()]);
        let mut proxy = ProxyProcess::spawn(&mut command, self.fixture.directory())?;
        proxy.await_ready(START_TIMEOUT, || self.fixture.fetch_status("/marker/0") == Ok(418))?;
        Ok(proxy)
    }

    /// Writes the routes. The paths from `/marker/0` to `/marker/{last_marker}` return 418.
    pub(super) fn write_routes(&self, case: &Case, last_marker: usize) -> Result<()> {
        // The busy site is one service, so that shedding does not change its mix.
        let is_mirrored = case.mix.iter().any(|(traffic, _)| *traffic == Traffic::MirroredUpload);
        let service = if is_mirrored { "mirrored" } else { "busy" };
        let mut routers = json!({
            "busy": {"rule": format!("Host(`{BUSY_HOST}`)"), "service": service},
            "quiet": {"rule": format!("Host(`{QUIET_HOST}`)"), "service": "quiet"},
            "innocent": {"rule": format!("Host(`{INNOCENT_HOST}`)"), "service": "innocent"},
        });
        if matches!(case.innocent, Some((Traffic::CompressedEvents, _))) {
            routers["innocent"]["middlewares"] = json!(["compress"]);
        }
        for (path, middleware) in [
            ("Compressed", "compress"),
            ("Buffered", "buffering"),
            ("Retried", "retry"),
            ("Protected", "password"),
        ] {
            let rule = format!("Host(`{BUSY_HOST}`) && PathPrefix(`/{path}`)");
            routers[middleware] =
                json!({"rule": rule, "service": service, "middlewares": [middleware]});
        }
        for marker in 0..=last_marker {
            routers[format!("marker-{marker}")] =
                json!({"rule": format!("Path(`/marker/{marker}`)"), "service": "noop@internal"});
        }
        let balancer = |scheme: &str, server: SocketAddr| json!({"loadBalancer": {"servers": [{"url": format!("{scheme}://{server}")}]}});
        let scheme = if case.has_http2_upstream { "h2c" } else { "http" };
        let routes = json!({"http": {
            "routers": routers,
            "middlewares": {
                "compress": {"compress": {}},
                "buffering": {"buffering": {"maxRequestBodyBytes": 10_000_000}},
                "retry": {"retry": {"attempts": 2, "status": ["502"]}},
                "password": {"basicAuth": {"users": ["user:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g="]}},
            },
            "services": {
                "busy": balancer(scheme, self.busy_server),
                "quiet": balancer("http", self.quiet_server),
                "innocent": balancer("http", self.innocent_server),
                "mirror": balancer("http", self.quiet_server),
                "mirrored": {"mirroring": {
                    "service": "busy", "mirrors": [{"name": "mirror", "percent": 100}],
                }},
            },
        }});
        self.fixture.write_dynamic("routes.yml", &format!("{routes:#}"))
    }
}
