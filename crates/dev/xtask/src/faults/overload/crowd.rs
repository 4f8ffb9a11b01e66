//! The clients of a site. Each tries until it has one whole response.
//!
//! Only a burst of them waits for admission at a time, so the proxy sets the pace. The load
//! therefore exhausts memory rather than the CPU, however slow the machine is.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use hyper::Request;
use hyper_util::rt::TokioIo;
use tokio::io::AsyncReadExt;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{sleep, timeout};

use super::case::{Case, Protocol, Traffic};
use super::transport::{ChannelBody, Connection, Dialer, drain, skip, text};
use super::upstream::{CLIENT_HEADER, Upstream};

pub(super) struct Crowd {
    host: &'static str,
    case: Case,
    dialer: Dialer,
    upstream: Arc<Upstream>,
    turns: Semaphore,
    /// HTTP/2 connections, by the position in the mix and the block of clients.
    connections: Mutex<HashMap<(usize, usize), SharedConnection>>,
    tally: Mutex<Tally>,
}

type SharedConnection = Arc<tokio::sync::Mutex<Option<Connection>>>;

#[derive(Clone, Default)]
pub(super) struct Tally {
    pub(super) clients: usize,
    /// Clients that have sent a request.
    pub(super) arrived: usize,
    /// Requests that have reached the upstream and not ended.
    pub(super) held: usize,
    /// All unfinished requests, including uploads that the server does not have yet.
    pub(super) open: usize,
    pub(super) refused: usize,
    /// Requests that failed after they had reached the upstream.
    pub(super) cut: usize,
    /// Requests that got neither admission nor a response.
    pub(super) unanswered: usize,
    pub(super) last_error: String,
    /// Error responses other than 503 with `Retry-After`, by status.
    pub(super) wrong_refusals: BTreeMap<u16, usize>,
    /// When each request that got its whole response was admitted.
    pub(super) completed: Vec<Instant>,
}

enum Reply {
    Complete,
    RetryAfter(Duration),
    OtherError(u16),
}

impl Crowd {
    pub(super) fn new(
        host: &'static str,
        case: &Case,
        dialer: &Dialer,
        upstream: &Arc<Upstream>,
    ) -> Arc<Self> {
        Arc::new(Self {
            host,
            case: case.clone(),
            dialer: dialer.clone(),
            upstream: Arc::clone(upstream),
            turns: Semaphore::new(CALM_BURST),
            connections: Mutex::default(),
            tally: Mutex::default(),
        })
    }

    pub(super) fn grow_to(self: &Arc<Self>, clients: usize) {
        let first = std::mem::replace(&mut self.tally().clients, clients);
        for client in first..clients {
            tokio::spawn(Arc::clone(self).run_client(client));
        }
    }

    pub(super) fn begin_surge(&self) {
        self.turns.add_permits(self.case.burst.saturating_sub(CALM_BURST));
    }

    /// Sends away the clients without a request. Connections close after their last response.
    pub(super) fn stop_arrivals(&self) {
        self.turns.close();
        self.connections.lock().expect("no task has panicked").clear();
    }

    pub(super) fn tally(&self) -> MutexGuard<'_, Tally> {
        self.tally.lock().expect("no task has panicked")
    }

    async fn run_client(self: Arc<Self>, client: usize) {
        let mut is_new = true;
        while let Ok(turn) = self.turns.acquire().await {
            self.tally().arrived += usize::from(std::mem::take(&mut is_new));
            self.tally().open += 1;
            // Boxed, because most clients only wait.
            let delay = Box::pin(self.attempt(client, turn)).await;
            self.tally().open -= 1;
            let Some(delay) = delay else { return };
            sleep(delay).await;
        }
    }

    /// Makes and records one attempt. Returns the delay before the next one, if it failed.
    async fn attempt(&self, client: usize, turn: SemaphorePermit<'_>) -> Option<Duration> {
        let (traffic, protocol) = self.case.mix[client % self.case.mix.len()];
        let arrival = self.upstream.expect_request(client, traffic);
        let mut exchange = std::pin::pin!(self.exchange(client, traffic, protocol));
        let mut admitted_at = None;
        let result = tokio::select! {
            biased;
            Ok(()) = arrival => {
                drop(turn);
                admitted_at = Some(Instant::now());
                self.tally().held += 1;
                let result = exchange.await;
                self.tally().held -= 1;
                result
            }
            result = timeout(self.case.scale(ADMISSION_TIMEOUT), &mut exchange) => {
                result.unwrap_or_else(|_| Err(anyhow!("timeout")))
            }
        };
        let mut tally = self.tally();
        let mut delay = RECONNECT_DELAY;
        match result {
            Ok(Reply::Complete) => {
                tally.completed.extend(admitted_at);
                return None;
            }
            Ok(Reply::RetryAfter(requested)) => {
                tally.refused += usize::from(admitted_at.is_none());
                delay = requested;
            }
            Ok(Reply::OtherError(status)) => *tally.wrong_refusals.entry(status).or_default() += 1,
            Err(error) => {
                tally.unanswered += usize::from(admitted_at.is_none());
                tally.last_error = error.root_cause().to_string();
            }
        }
        tally.cut += usize::from(admitted_at.is_some());
        Some(delay)
    }

    async fn exchange(&self, client: usize, traffic: Traffic, protocol: Protocol) -> Result<Reply> {
        let mut connection = self.connect(client, protocol).await?;
        let mut response = connection.send(self.host, self.request(client, traffic)?).await?;
        match response.status().as_u16() {
            101 => {
                TokioIo::new(hyper::upgrade::on(response).await?).read_u16().await?;
            }
            200 => {
                if traffic == Traffic::Download {
                    if self.case.has_default_socket_buffers {
                        skip(response.body_mut(), FAST_START_BYTES).await?;
                    }
                    self.upstream.wait_for_release().await;
                }
                drain(response.body_mut()).await?;
            }
            status => {
                let _ = drain(response.body_mut()).await;
                let header = response.headers().get("retry-after").filter(|_| status == 503);
                let seconds = header.and_then(|value| value.to_str().ok()?.parse().ok());
                let delay = seconds.map(Duration::from_secs);
                return Ok(delay.map_or(Reply::OtherError(status), Reply::RetryAfter));
            }
        }
        Ok(Reply::Complete)
    }

    async fn connect(&self, client: usize, protocol: Protocol) -> Result<Connection> {
        if !protocol.is_http2() {
            return self.dialer.connect(protocol, self.host).await;
        }
        let kinds = self.case.mix.len();
        let key = (client % kinds, client / kinds / STREAMS_PER_CONNECTION);
        let slot = Arc::clone(
            self.connections.lock().expect("no task has panicked").entry(key).or_default(),
        );
        let mut slot = slot.lock().await;
        if let Some(connection) = slot.as_ref().and_then(Connection::share) {
            return Ok(connection);
        }
        let connection = self.dialer.connect(protocol, self.host).await?;
        *slot = connection.share();
        Ok(connection)
    }

    fn request(&self, client: usize, traffic: Traffic) -> Result<Request<ChannelBody>> {
        let mut request = Request::get(format!("/{traffic:?}"))
            .header(CLIENT_HEADER, client)
            .header("accept-encoding", &self.case.encoding);
        if traffic == Traffic::WebSocket {
            request = request.header("connection", "upgrade").header("upgrade", "websocket");
        }
        if !traffic.is_upload() {
            return Ok(request.body(ChannelBody::default())?);
        }
        let (sender, body) = ChannelBody::open();
        let chunk = text(64);
        let chunk_count = self.case.upload_kib.div_ceil(64);
        tokio::spawn(async move {
            sleep(UPLOAD_DELAY).await;
            for _ in 0..chunk_count {
                sender.send(chunk).await?;
            }
            anyhow::Ok(())
        });
        Ok(request.method("PUT").header("content-length", chunk_count * chunk.len()).body(body)?)
    }
}

impl Tally {
    pub(super) fn failures(&self) -> usize {
        self.refused + self.cut + self.unanswered + self.wrong_refusals.values().sum::<usize>()
    }

    pub(super) fn describe_failures(&self) -> String {
        let Self { refused, cut, unanswered, last_error, wrong_refusals, .. } = self;
        let mut text = format!("{refused} refused, {cut} cut, {unanswered} unanswered");
        if !last_error.is_empty() {
            text += &format!(" ({last_error})");
        }
        for (status, count) in wrong_refusals {
            text += &format!(", {count} got {status}");
        }
        text
    }
}

/// The burst before and after the surge.
const CALM_BURST: usize = 16;
/// The kernel enlarges the socket buffers of a download that starts fast.
const FAST_START_BYTES: usize = 1 << 20;
const STREAMS_PER_CONNECTION: usize = 100;
/// The time between a head and its body. An upload costs little at the moment of its admission.
const UPLOAD_DELAY: Duration = Duration::from_millis(30);
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(30);
const RECONNECT_DELAY: Duration = Duration::from_secs(3);
