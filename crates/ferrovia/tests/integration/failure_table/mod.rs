//! One table of failures, run over every client protocol, upstream protocol and kind of service.
//!
//! A row states what a failure means. A cell that differs needs an entry in [`EXCEPTIONS`].

mod clients;
mod http;
mod layer4;
mod servers;

use self::servers::Upstream;

/// What a server or a client does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Failure {
    RefusesConnection,
    ResetsBeforeReading,
    ClosesWithoutResponse,
    RefusesStream,
    ResetsStream,
    Stalls,
    RespondsEarly,
    ClientLeaves,
    ClientStalls,
}

/// What Ferrovia makes of a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Verdict {
    fault: Fault,
    resend: Resend,
    sticky: Sticky,
}

/// Only the server's own fault counts against it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Server,
    Client,
    Nobody,
}

/// Which requests may go to another server. `server_pool/resending.rs` tests servers that go away.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Resend {
    Any,
    Never,
}

/// After one failure. `server_pool/retries.rs` tests a series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sticky {
    Stays,
    Moves,
}

const TABLE: [(Failure, Verdict); 9] = [
    (Failure::RefusesConnection, verdict(Fault::Server, Resend::Any, Sticky::Moves)),
    (Failure::ResetsBeforeReading, verdict(Fault::Server, Resend::Never, Sticky::Stays)),
    (Failure::ClosesWithoutResponse, verdict(Fault::Server, Resend::Never, Sticky::Stays)),
    (Failure::RefusesStream, verdict(Fault::Server, Resend::Any, Sticky::Stays)),
    (Failure::ResetsStream, verdict(Fault::Server, Resend::Never, Sticky::Stays)),
    (Failure::Stalls, verdict(Fault::Server, Resend::Never, Sticky::Stays)),
    (Failure::RespondsEarly, verdict(Fault::Nobody, Resend::Never, Sticky::Stays)),
    (Failure::ClientLeaves, verdict(Fault::Client, Resend::Never, Sticky::Stays)),
    (Failure::ClientStalls, verdict(Fault::Client, Resend::Never, Sticky::Stays)),
];

/// Cells that differ from their row.
struct Exception {
    failures: &'static [Failure],
    upstreams: &'static [Upstream],
    /// `None` if the failure cannot occur.
    verdict: Option<Verdict>,
    reason: &'static str,
}

const EXCEPTIONS: [Exception; 5] = [
    Exception {
        failures: &[Failure::ResetsBeforeReading],
        upstreams: &[Upstream::H2c],
        verdict: Some(verdict(Fault::Server, Resend::Any, Sticky::Moves)),
        reason: "no request is sent before the server's SETTINGS, so the connection has failed",
    },
    Exception {
        failures: &[Failure::RefusesStream, Failure::ResetsStream],
        upstreams: &[Upstream::Http1, Upstream::FastCgi, Upstream::Tcp],
        verdict: None,
        reason: "only HTTP/2 has streams",
    },
    Exception {
        failures: &[Failure::ResetsBeforeReading, Failure::ClosesWithoutResponse, Failure::Stalls],
        upstreams: &[Upstream::Tcp],
        verdict: Some(verdict(Fault::Nobody, Resend::Never, Sticky::Stays)),
        reason: "a TCP router does not know the protocol, in which this may be correct",
    },
    Exception {
        failures: &[Failure::RespondsEarly, Failure::ClientStalls],
        upstreams: &[Upstream::Tcp],
        verdict: None,
        reason: "a TCP connection has no request that could be incomplete",
    },
    Exception {
        failures: &[Failure::RespondsEarly],
        upstreams: &[Upstream::FastCgi],
        verdict: None,
        reason: "the script starts only when Ferrovia has buffered the body",
    },
];

const fn verdict(fault: Fault, resend: Resend, sticky: Sticky) -> Verdict {
    Verdict { fault, resend, sticky }
}

/// Returns a cell's verdict and where it comes from, unless the failure cannot occur there.
fn expected(failure: Failure, upstream: Upstream) -> Option<(Verdict, &'static str)> {
    let applies =
        |it: &&Exception| it.failures.contains(&failure) && it.upstreams.contains(&upstream);
    match EXCEPTIONS.iter().find(applies) {
        Some(exception) => Some((exception.verdict?, exception.reason)),
        None => TABLE.iter().find(|(row, _)| *row == failure).map(|(_, it)| (*it, "the row")),
    }
}

#[test]
fn http_cells_match_their_rows() {
    let Some(python) = crate::http3::client::python() else { return };
    let differences = TABLE.map(|(failure, _)| http::run_row(failure, &python)).concat();
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn tcp_cells_match_their_rows() {
    let differences = TABLE.map(|(failure, _)| layer4::run_row(failure)).concat();
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
