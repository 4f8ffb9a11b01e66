//! A test case: a healthy site, its clients, and harmless faults.
//!
//! A field with a default is optional. The shrinker tries to remove it, and printing omits it.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::bandwidth::BandwidthLimit;
use crate::lossy_link::LinkProfile;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Case {
    pub(super) site: Site,
    pub(super) faults: Vec<Fault>,
    pub(super) clients: Vec<Client>,
}

/// The proxy's settings, its servers, and the network.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Site {
    /// Workers besides the first.
    pub(super) extra_workers: usize,
    pub(super) middlewares: Vec<Middleware>,
    pub(super) bandwidth_limit: Option<BandwidthLimit>,
    /// Primary servers besides the first.
    pub(super) extra_servers: usize,
    /// How far the list of primaries is rotated. A strategy may prefer a position in it.
    pub(super) rotation: usize,
    /// How many primaries, from the first, share the proxy's zone with the standby. 0: no zones.
    pub(super) local_servers: usize,
    pub(super) strategy: Option<String>,
    pub(super) max_connections: Option<usize>,
    /// Affinity by cookie for HTTP, and by source address for TCP.
    pub(super) is_sticky: bool,
    pub(super) standby: Option<Standby>,
    pub(super) has_health_check: bool,
    /// Whether all upstream timeouts are set, to ample values.
    pub(super) has_timeouts: bool,
    pub(super) has_http2_servers: bool,
    /// Whether HTTP/1.1 servers close the connection after each response.
    pub(super) closes_connections: bool,
    /// The listen backlog of the first server.
    pub(super) backlog: Option<u32>,
    /// Whether the clients' sockets buffer 128 KiB, instead of the kernel's default.
    pub(super) has_small_buffers: bool,
    /// The link that all clients share.
    pub(super) client_link: Option<LinkProfile>,
    /// The link to the first server.
    pub(super) server_link: Option<LinkProfile>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Middleware {
    Compress,
    Buffering,
    Headers,
}

/// How the site configures a server that must stay unused.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Standby {
    BackupServer,
    FailoverService,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Fault {
    pub(super) kind: FaultKind,
    pub(super) start_ms: u64,
    pub(super) duration_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum FaultKind {
    /// The first server neither accepts, reads nor writes. Its kernel keeps running.
    ServerPause,
    /// The link to the first server delivers its packets only afterwards.
    ServerStall,
    /// The link to the first server loses all packets.
    ServerBlackout,
    ClientStall,
    ClientBlackout,
}

/// A user agent. Its lanes share a cookie and, over HTTP/2 and HTTP/3, a connection.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Client {
    pub(super) protocol: Protocol,
    /// The content coding that it accepts.
    #[serde(default)]
    pub(super) encoding: Option<String>,
    /// Whether a stream's receive window is 64 KiB instead of a browser's 6 MiB.
    #[serde(default)]
    pub(super) has_small_window: bool,
    pub(super) lanes: Vec<Lane>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Protocol {
    Http1,
    Http1Tls,
    Http2,
    Http3,
    /// The servers' own protocol, through a TCP router.
    Tcp,
}

/// A sequence of requests. Each waits for the previous response.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Lane {
    pub(super) action: Action,
    /// How many such lanes run concurrently.
    pub(super) copies: usize,
    /// How often each repeats the action.
    pub(super) rounds: usize,
    #[serde(default)]
    pub(super) start_ms: u64,
    /// The time between two rounds.
    #[serde(default)]
    pub(super) gap_ms: u64,
    #[serde(default)]
    pub(super) upload_bytes: usize,
    #[serde(default)]
    pub(super) download_bytes: usize,
    /// Whether bodies lack a `Content-Length`.
    #[serde(default)]
    pub(super) is_chunked: bool,
    /// The `Priority` header.
    #[serde(default)]
    pub(super) priority: Option<String>,
    /// The `Sec-Fetch-Dest` header.
    #[serde(default)]
    pub(super) destination: Option<String>,
    #[serde(default)]
    pub(super) pace: Option<Pace>,
    /// Whether the client removes `W/` from an ETag before it returns it.
    #[serde(default)]
    pub(super) drops_weak_prefix: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) enum Action {
    #[default]
    Get,
    Post,
    /// Takes turns with DELETE, PUT, POST and PATCH.
    Write,
    /// Reads and revalidates a document, and writes it with this precondition.
    Edit(Precondition),
    /// Downloads a document, and then its second half with this precondition.
    Resume(Precondition),
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Precondition {
    IfMatch,
    IfNoneMatch,
    IfRange,
    WebDavIf,
}

/// The party that takes its time with a body.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Pace {
    ClientWritesSlowly,
    ClientReadsSlowly,
    ServerWritesSlowly,
    ServerReadsSlowly,
    /// The server repeats the body as an event stream, with a pause before each repetition.
    ServerRepeats {
        times: usize,
        pause_ms: u64,
    },
    /// The client reads nothing until all lanes that do not wait have finished.
    ClientWaits,
    /// The same for the server.
    ServerWaits,
}

impl Case {
    /// Returns the link to the first server. A fault on that path needs one.
    pub(super) fn server_link(&self) -> Option<LinkProfile> {
        let kinds = [FaultKind::ServerStall, FaultKind::ServerBlackout];
        self.site.server_link.or(self.has_fault(&kinds).then_some(LAN))
    }

    /// Returns the clients' link. A fault on that path needs one.
    pub(super) fn client_link(&self) -> Option<LinkProfile> {
        let kinds = [FaultKind::ClientStall, FaultKind::ClientBlackout];
        self.site.client_link.or(self.has_fault(&kinds).then_some(LAN))
    }

    fn has_fault(&self, kinds: &[FaultKind]) -> bool {
        self.faults.iter().any(|fault| kinds.contains(&fault.kind))
    }

    /// Returns the case as JSON, without default values.
    pub(super) fn to_json(&self) -> Value {
        let mut json = serde_json::to_value(self).expect("all keys are strings");
        remove_defaults(&mut json);
        json
    }
}

impl fmt::Display for Case {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        self.to_json().fmt(formatter)
    }
}

impl Site {
    /// Returns the number of primary servers, which is also the standby's index.
    pub(super) fn primaries(&self) -> usize {
        1 + self.extra_servers
    }
}

impl Fault {
    pub(super) fn period(&self) -> Range<Duration> {
        let start = Duration::from_millis(self.start_ms);
        start..start + Duration::from_millis(self.duration_ms)
    }
}

impl Protocol {
    /// Returns `true` if the proxy multiplexes a client's lanes on one connection.
    pub(super) fn is_multiplexed(self) -> bool {
        matches!(self, Self::Http2 | Self::Http3)
    }
}

impl Lane {
    /// The priority with which browsers follow a link to a file.
    pub(super) const DOWNLOAD_PRIORITY: &str = "u=0, i";

    pub(super) fn is_download(&self) -> bool {
        self.priority.as_deref() == Some(Self::DOWNLOAD_PRIORITY)
    }

    /// Returns how many copies of the document a response has.
    pub(super) fn body_copies(&self) -> usize {
        match self.pace {
            Some(Pace::ServerRepeats { times, .. }) => 1 + times,
            _ => 1,
        }
    }

    pub(super) fn waits_for_others(&self) -> bool {
        matches!(self.pace, Some(Pace::ClientWaits | Pace::ServerWaits))
    }
}

fn remove_defaults(json: &mut Value) {
    match json {
        Value::Array(items) => items.iter_mut().for_each(remove_defaults),
        Value::Object(fields) => fields.retain(|_, value| {
            remove_defaults(value);
            let is_empty = value.as_array().is_some_and(Vec::is_empty);
            !(is_empty || value.is_null() || *value == false || *value == 0)
        }),
        _ => {}
    }
}

const LAN: LinkProfile = LinkProfile { megabits: 200.0, round_trip_ms: 6, loss_percent: 0 };
