//! The soak test's configuration, its changes, and the expected responses.
//!
//! Ten files hold a thousand routers each, and an eleventh holds the services and middlewares.
//! Besides its plain routers, every file has a *marker* router, whose response identifies the
//! active version of the file, a *victim* router, which invalid changes target, and sometimes
//! *extra* routers.

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use testkit::client::{CompleteResponse, RawClientConnection};
use testkit::proxy_process::ProxyProcess;
use testkit::upstream::{MockReply, MockUpstream, RequestLog, UpstreamSpec};

use crate::proxy_fixture;

/// Number of plain routers.
pub(super) const ROUTER_COUNT: usize = ROUTERS_PER_FILE * SERVICES_FILE_INDEX;
/// Files in the directory of the file provider.
pub(super) const FILE_COUNT: usize = SERVICES_FILE_INDEX + 1;
/// The number of the file that holds services and middlewares.
pub(super) const SERVICES_FILE_INDEX: usize = 10;
/// Number of services. Each has its own servers.
pub(super) const SERVICE_COUNT: usize = 4;
/// Number of routers that [`FileState::has_extra_routers`] adds.
pub(super) const EXTRA_ROUTERS: usize = 10;
/// The path that gets an immediate response.
pub(super) const PATH: &str = "/soak";
/// The path on the first plain router whose response is delayed by [`SLOW_RESPONSE_DELAY`].
pub(super) const SLOW_PATH: &str = "/slow";
pub(super) const SLOW_RESPONSE_DELAY: Duration = Duration::from_millis(700);

/// The proxy's configuration on disk and the upstream servers behind it.
pub(super) struct SoakFixture {
    services: Vec<Vec<MockUpstream>>,
    servers_started: usize,
    pub(super) files: Vec<FileState>,
    /// Shared with the threads that check responses.
    pub(super) checker: Arc<ResponseChecker>,
    proxy_fixture: proxy_fixture::ProxyFixture,
}

/// The contents of a file.
#[derive(Clone, Debug)]
pub(super) struct FileState {
    /// Incremented with each valid change.
    pub(super) version: u32,
    pub(super) has_extra_routers: bool,
    pub(super) victim: VictimState,
}

/// The state of a file's victim router.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum VictimState {
    Sound,
    UnknownKey,
    BadRule,
    DanglingService,
}

/// The currently valid responses, shared by all client threads.
#[derive(Debug)]
pub(super) struct ResponseChecker {
    versions: Vec<Versions>,
}

/// The versions of a file. While they differ, either may be active.
#[derive(Debug)]
struct Versions {
    /// The version confirmed as active. Older ones must no longer respond.
    active: AtomicU32,
    /// The version on disk.
    on_disk: AtomicU32,
}

/// The router that a request targets.
#[derive(Clone, Copy, Debug)]
pub(super) enum TargetRouter {
    Plain(usize),
    Marker(usize),
    Victim(usize),
    Extra(usize, usize),
}

impl SoakFixture {
    /// Starts the upstream servers and writes all files.
    pub(super) fn create() -> anyhow::Result<Self> {
        let file = FileState { version: 1, has_extra_routers: false, victim: VictimState::Sound };
        let versions = || Versions { active: AtomicU32::new(1), on_disk: AtomicU32::new(1) };
        let mut site = Self {
            services: (0..SERVICE_COUNT).map(|_| Vec::new()).collect(),
            servers_started: 0,
            files: vec![file; FILE_COUNT],
            checker: Arc::new(ResponseChecker {
                versions: (0..FILE_COUNT).map(|_| versions()).collect(),
            }),
            proxy_fixture: proxy_fixture::ProxyFixture::create("soak")?,
        };
        for service in 0..SERVICE_COUNT {
            for _ in 0..INITIAL_SERVERS {
                site.add_server(service)?;
            }
        }
        site.write_static("")?;
        for file in 0..FILE_COUNT {
            site.write_dynamic(file, &site.render_file(file))?;
        }
        Ok(site)
    }

    /// Starts a proxy and waits until it serves all files.
    pub(super) fn start(&self, binary: &Path) -> anyhow::Result<ProxyProcess> {
        self.proxy_fixture.start(binary, || {
            (0..FILE_COUNT).all(|file| self.is_file_active(file).is_ok_and(|it| it))
        })
    }

    /// The entry point of all routers.
    pub(super) fn web_address(&self) -> SocketAddr {
        self.proxy_fixture.web_address()
    }

    /// Writes the static file, with extra entry points as YAML mapping entries.
    pub(super) fn write_static(&self, entry_points: &str) -> anyhow::Result<()> {
        let web = self.web_address();
        self.proxy_fixture
            .write_static(&format!("  web: {{address: \"{web}\"}}\n{entry_points}"), "")
    }

    /// Checks on a new connection whether a file is active.
    fn is_file_active(&self, file: usize) -> anyhow::Result<bool> {
        let response = RawClientConnection::connect(self.web_address())?
            .get(&TargetRouter::Marker(file).host(), PATH)?;
        Ok(parse_version(&response).is_some())
    }

    /// Starts another server for a service, without writing the file yet.
    pub(super) fn add_server(&mut self, service: usize) -> anyhow::Result<String> {
        self.servers_started += 1;
        let name = format!("{}-{}", service_name(service), self.servers_started);
        let reply = MockReply { echo: true, quiet: true, ..MockReply::default() };
        let slow = MockReply {
            path: Some(format!("/p0{SLOW_PATH}")),
            delay_ms: SLOW_RESPONSE_DELAY.as_millis() as u64,
            ..reply.clone()
        };
        let spec =
            UpstreamSpec { name: name.clone(), reply: vec![slow, reply], ..Default::default() };
        self.services[service].push(MockUpstream::start_plaintext(spec, &RequestLog::default())?);
        Ok(name)
    }

    /// Removes the oldest server of a service, without writing the file yet.
    pub(super) fn take_server(&mut self, service: usize) -> anyhow::Result<MockUpstream> {
        let servers = &mut self.services[service];
        ensure!(servers.len() > 1, "service {service} would be left without servers");
        Ok(servers.remove(0))
    }

    pub(super) fn server_count(&self, service: usize) -> usize {
        self.services[service].len()
    }

    /// Writes the next version of a file and updates the expected responses.
    pub(super) fn publish(&mut self, file: usize) -> anyhow::Result<u32> {
        self.files[file].version += 1;
        let version = self.files[file].version;
        let text = self.render_file(file);
        self.checker.versions[file].on_disk.store(version, Ordering::SeqCst);
        self.write_dynamic(file, &text)?;
        Ok(version)
    }

    /// Marks the written version of a file as active.
    pub(super) fn mark_active(&self, file: usize) {
        let versions = &self.checker.versions[file];
        versions.active.store(versions.on_disk.load(Ordering::SeqCst), Ordering::SeqCst);
    }

    /// Returns the current content of a file.
    pub(super) fn render_file(&self, file: usize) -> String {
        let FileState { version, has_extra_routers, victim } = &self.files[file];
        let mut text = String::from("http:\n  routers:\n");
        let mut router = |target: TargetRouter, service: usize, middleware: &str| {
            let (name, host, service) = (target.name(), target.host(), service_name(service));
            let _ = writeln!(
                text,
                "    {name}: {{rule: \"Host(`{host}`)\", service: {service}, middlewares: [{middleware}]}}"
            );
        };
        if file != SERVICES_FILE_INDEX {
            for index in file * ROUTERS_PER_FILE..(file + 1) * ROUTERS_PER_FILE {
                router(
                    TargetRouter::Plain(index),
                    index % SERVICE_COUNT,
                    &format!("p{}", index % PREFIXES),
                );
            }
        }
        router(TargetRouter::Marker(file), file % SERVICE_COUNT, &format!("version-{file}"));
        if *has_extra_routers {
            for index in 0..EXTRA_ROUTERS {
                router(TargetRouter::Extra(file, index), index % SERVICE_COUNT, "extra");
            }
        }
        let host = TargetRouter::Victim(file).host();
        let members = match victim {
            VictimState::Sound => format!("rule: \"Host(`{host}`)\", service: a"),
            VictimState::UnknownKey => format!("rule: \"Host(`{host}`)\", service: a, servise: b"),
            VictimState::BadRule => format!("rule: \"Host(`{host}`) &&\", service: a"),
            VictimState::DanglingService => format!("rule: \"Host(`{host}`)\", service: nowhere"),
        };
        let name = TargetRouter::Victim(file).name();
        let _ = writeln!(text, "    {name}: {{{members}, middlewares: [victim]}}");
        let _ = writeln!(text, "  middlewares:");
        let mut prefix = |name: &str, prefix: &str| {
            let _ = writeln!(text, "    {name}: {{addPrefix: {{prefix: /{prefix}}}}}");
        };
        prefix(&format!("version-{file}"), &format!("v{version}"));
        if file == SERVICES_FILE_INDEX {
            for index in 0..PREFIXES {
                prefix(&format!("p{index}"), &format!("p{index}"));
            }
            prefix("victim", "victim");
            prefix("extra", "extra");
            let _ = writeln!(text, "  services:");
            for (index, servers) in self.services.iter().enumerate() {
                let name = service_name(index);
                let _ = writeln!(text, "    {name}:\n      loadBalancer:\n        servers:");
                for server in servers {
                    let _ = writeln!(text, "          - url: http://{}", server.address());
                }
            }
        }
        text
    }

    /// Replaces a file atomically, as editors and tools do.
    pub(super) fn write_dynamic(&self, file: usize, text: &str) -> anyhow::Result<()> {
        self.proxy_fixture.write_dynamic(&format!("file-{file}.yml"), text)
    }

    /// Overwrites a file in place, so readers may see partial content.
    pub(super) fn overwrite_in_place(&self, file: usize, text: &str) -> anyhow::Result<()> {
        self.proxy_fixture.overwrite_in_place(&format!("file-{file}.yml"), text)
    }
}

impl ResponseChecker {
    /// Returns the active version of a file, to be read before the request is sent; see
    /// [`ResponseChecker::check`].
    pub(super) fn active_version(&self, target: TargetRouter) -> u32 {
        match target {
            TargetRouter::Marker(file) => self.versions[file].active.load(Ordering::SeqCst),
            _ => 0,
        }
    }

    /// Checks a response. `active_version` is the version that was active before the request.
    pub(super) fn check(
        &self,
        target: TargetRouter,
        active_version: u32,
        response: &CompleteResponse,
    ) -> anyhow::Result<()> {
        let wrong = || format!("{target:?}: {} {:?}", response.status, response.body);
        ensure!(response.status == 200, wrong());
        let (service, prefix) = match target {
            TargetRouter::Plain(index) => (index % SERVICE_COUNT, format!("p{}", index % PREFIXES)),
            TargetRouter::Victim(_) => (0, "victim".to_owned()),
            TargetRouter::Extra(_, index) => (index % SERVICE_COUNT, "extra".to_owned()),
            TargetRouter::Marker(file) => {
                let Some(version) = parse_version(response) else { bail!(wrong()) };
                let written = self.versions[file].on_disk.load(Ordering::SeqCst);
                if !(active_version..=written).contains(&version) {
                    bail!("{}: not of version {active_version} to {written}", wrong());
                }
                (file % SERVICE_COUNT, format!("v{version}"))
            }
        };
        let rest = format!(" {} /{prefix}{PATH} 0", target.host());
        let server = response.body.strip_suffix(&rest).with_context(wrong)?;
        let is_of_service = server.split_once('-').is_some_and(|(s, _)| s == service_name(service));
        ensure!(is_of_service, "{}: not of service {}", wrong(), service_name(service));
        Ok(())
    }
}

impl TargetRouter {
    /// Returns the target of a request number. One in twenty is a marker, and one a victim.
    pub(super) fn for_request(number: u64) -> Self {
        let number = number as usize;
        match number % 20 {
            7 => Self::Marker(number / 20 % FILE_COUNT),
            17 => Self::Victim(number / 20 % FILE_COUNT),
            // A coprime stride visits every router.
            _ => Self::Plain(number.wrapping_mul(7919) % ROUTER_COUNT),
        }
    }

    /// Returns the hostname that matches the router.
    pub(super) fn host(self) -> String {
        format!("{}.soak.test", self.name())
    }

    fn name(self) -> String {
        match self {
            Self::Plain(index) => format!("plain-{index}"),
            Self::Marker(file) => format!("marker-{file}"),
            Self::Victim(file) => format!("victim-{file}"),
            Self::Extra(file, index) => format!("extra-{file}-{index}"),
        }
    }
}

/// Parses the version from a marker's response.
pub(super) fn parse_version(response: &CompleteResponse) -> Option<u32> {
    let path = response.body.split(' ').nth(2)?;
    path.strip_prefix("/v")?.strip_suffix(PATH)?.parse().ok()
}

fn service_name(service: usize) -> &'static str {
    ["a", "b", "c", "d"][service]
}

const ROUTERS_PER_FILE: usize = 1000;
const PREFIXES: usize = 100;
const INITIAL_SERVERS: usize = 2;

#[cfg(test)]
mod tests {
    use testkit::http1_reader::MessageHead;

    use super::*;

    fn check(target: TargetRouter, live: u32, body: &str, is_right: bool) {
        let versions = || Versions { active: AtomicU32::new(0), on_disk: AtomicU32::new(5) };
        let expected = ResponseChecker { versions: (0..FILE_COUNT).map(|_| versions()).collect() };
        let response = CompleteResponse {
            status: 200,
            head: MessageHead::default(),
            body: body.to_owned(),
            closes_connection: false,
        };
        assert_eq!(expected.check(target, live, &response).is_ok(), is_right, "{body}");
    }

    #[test]
    fn response_must_come_from_the_requested_router_and_its_service() {
        check(TargetRouter::Plain(205), 0, "b-17 plain-205.soak.test /p5/soak 0", true);
        check(TargetRouter::Plain(205), 0, "a-17 plain-205.soak.test /p5/soak 0", false);
        check(TargetRouter::Plain(205), 0, "b-17 plain-205.soak.test /p6/soak 0", false);
        check(TargetRouter::Plain(205), 0, "b-17 plain-204.soak.test /p5/soak 0", false);
    }

    #[test]
    fn response_with_a_stale_or_unwritten_config_version_is_rejected() {
        check(TargetRouter::Marker(3), 4, "d-1 marker-3.soak.test /v3/soak 0", false);
        check(TargetRouter::Marker(3), 4, "d-1 marker-3.soak.test /v4/soak 0", true);
        check(TargetRouter::Marker(3), 4, "d-1 marker-3.soak.test /v5/soak 0", true);
        check(TargetRouter::Marker(3), 4, "d-1 marker-3.soak.test /v6/soak 0", false);
    }
}
