//! Checks that a proxy does the same work as the others before it is measured.

use std::collections::HashSet;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use testkit::client::RawClientConnection;

use super::Bench;
use super::everyday::rows::{ClientProtocol, Payload};
use super::upstream::{BODY_BYTES, ECHO_HEADERS_QUERY};
use super::workload::Workload;
use crate::compared_proxies::{
    BODY_PATH, BenchRequest, HOST, InstalledProxy, RoutingTable, RunningProxy,
};

impl Bench {
    /// Starts a proxy on its core.
    pub(super) fn start_unchecked(
        &self,
        installed: &InstalledProxy,
        routers: RoutingTable,
    ) -> Result<RunningProxy> {
        let name = installed.proxy_kind.name();
        let site = self.create_fixture(&format!("{name}-{routers:?}"), routers)?;
        let invocation = installed.proxy_kind.configure(&site)?;
        site.start(&installed.program, invocation, Some(self.cores.proxy), START_TIMEOUT)
    }

    /// Starts a proxy on its core and checks its responses.
    pub(super) fn start_proxy(
        &self,
        installed: &InstalledProxy,
        routers: RoutingTable,
    ) -> Result<RunningProxy> {
        let name = installed.proxy_kind.name();
        let proxy = self.start_unchecked(installed, routers)?;
        check_proxy(&proxy, routers).with_context(|| format!("{name} with {routers:?}"))?;
        if routers.router_count() == 1 {
            let mut connection = self.connect_tls(proxy.tls_address)?;
            let answer = routers.request(0).send(&mut connection, "");
            answer.with_context(|| format!("{name} over TLS"))?;
        }
        Ok(proxy)
    }

    /// Checks the responses of an everyday row. The upstreams check the length of each request
    /// body, and the WebSocket client checks each echo.
    pub(super) fn check_workload(&self, proxy: &RunningProxy, row: Workload) -> Result<()> {
        let Workload::Everyday(row) = row else { return Ok(()) };
        if row.protocol == ClientProtocol::WebSocket || row.request_body_bytes().is_some() {
            return Ok(());
        }
        if matches!(row.payload, Payload::Token | Payload::ForwardAuth) {
            let status = self.connect_tls(proxy.tls_address)?.get(HOST, row.path)?.status;
            ensure!(status == 401, "a request without credentials got status {status}");
        }
        let mut connection = self.connect_tls(proxy.tls_address)?;
        let headers = row.headers().join("\r\n");
        let request = format!("GET {} HTTP/1.1\r\nHost: {HOST}\r\n{headers}\r\n\r\n", row.path);
        connection.send(request.as_bytes());
        let response = connection.read_response()?;
        ensure!(response.status == 200, "the response's status is {}", response.status);
        let head = response.head;
        ensure!(head.header("Strict-Transport-Security").is_some(), "the response has no HSTS");
        let encoding = head.header("Content-Encoding");
        let is_compressed = matches!(row.payload, Payload::Compressed(_));
        ensure!(encoding.is_some() == is_compressed, "the response's encoding is {encoding:?}");
        if let Payload::Download(bytes) = row.payload {
            let length = head.header("Content-Length").unwrap_or_default();
            ensure!(length.parse() == Ok(bytes), "the response's length is {length:?}");
        }
        Ok(())
    }
}

/// Checks that the proxy responds, balances across both upstreams, and sets the forwarded headers.
fn check_proxy(proxy: &RunningProxy, routers: RoutingTable) -> Result<()> {
    let BenchRequest { host, path } = routers.request(routers.router_count() - 1);
    let mut connection = RawClientConnection::connect(proxy.plain_address)?;
    let report = BenchRequest { host: host.clone(), path: format!("{path}?{ECHO_HEADERS_QUERY}") };
    let mut upstreams = HashSet::new();
    for _ in 0..8 {
        let text = report.send(&mut connection, "")?.body;
        for (name, value) in text.lines().filter_map(|line| line.split_once(": ")) {
            match name {
                "upstream" => drop(upstreams.insert(value.to_owned())),
                "host" | "x-forwarded-host" if value != host => bail!("header {name} is {value:?}"),
                // Addresses may differ: Envoy replaces a loopback client address with its own.
                _ if value.is_empty() => bail!("header {name} is missing"),
                _ => {}
            }
        }
    }
    // A cache sends only one request upstream.
    let wanted = if routers == RoutingTable::OneCached { 1 } else { 2 };
    ensure!(
        upstreams.len() == wanted,
        "requests reach {} upstream servers, not {wanted}",
        upstreams.len()
    );
    if routers.router_count() == 1 {
        let request = BenchRequest { host, path: BODY_PATH.to_owned() };
        let length = request.send(&mut connection, "")?.body.len();
        ensure!(length == BODY_BYTES, "the large response has {length} bytes");
    }
    Ok(())
}

const START_TIMEOUT: Duration = Duration::from_secs(30);
