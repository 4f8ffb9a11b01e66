//! `prometheus@internal`: the Prometheus scrape endpoint.
//!
//! Collecting and encoding takes milliseconds with thousands of routers, so both run on a blocking
//! thread. The output is streamed and never held in memory as a whole.

mod protobuf;
mod scrapes;

use std::future::Future;
use std::io::Write;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use exchange::{
    Body, BodyError, BodyFrame, BodyStream, Exchange, InternalService, LocalFuture, Response,
};
use flate2::Compression;
use flate2::write::GzEncoder;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use http::{HeaderValue, StatusCode};
use telemetry::metrics::{MetricsCollector, PrometheusExposition};
use tokio::task::{JoinHandle, spawn_blocking};

use self::protobuf::FamilyEncoder;
use self::scrapes::{Collection, ParkedScrape, Scrapes};

/// Serves the metrics on every path, as Traefik does.
pub struct PrometheusService {
    scrapes: Scrapes<Box<Writer>>,
    has_native_histograms: bool,
}

impl PrometheusService {
    /// Creates the service. With `has_native_histograms`, scrapers that prefer native histograms
    /// receive them.
    pub fn new(collector: MetricsCollector, has_native_histograms: bool) -> Self {
        Self { scrapes: Scrapes::new(collector), has_native_histograms }
    }

    async fn respond(&self, format: ExpositionFormat, is_gzip: bool) -> Response {
        let Some(collection) = self.scrapes.collect().await else {
            return Response::new(StatusCode::INTERNAL_SERVER_ERROR);
        };
        let made =
            spawn_blocking(move || Writer::new(collection, format, is_gzip).encode_step()).await;
        let Ok(Step { writer, chunk }) = made else {
            return Response::new(StatusCode::INTERNAL_SERVER_ERROR);
        };
        let mut response = Response::new(StatusCode::OK);
        let headers = &mut response.headers;
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(format.content_type()));
        if is_gzip {
            headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        }
        response.body = match writer {
            None => Body::Full(chunk),
            Some(writer) => Body::Stream(Box::new(ScrapeBody {
                first_chunk: Some(chunk),
                scrape: self.scrapes.register(writer),
                state: State::Idle,
            })),
        };
        response
    }
}

impl InternalService for PrometheusService {
    fn respond<'a>(&'a self, exchange: &'a mut Exchange) -> LocalFuture<'a, Response> {
        let headers = &exchange.request.headers;
        let format = match self.has_native_histograms && protobuf::is_preferred(headers) {
            true => ExpositionFormat::Protobuf,
            false => ExpositionFormat::Text,
        };
        Box::pin(self.respond(format, headers.accepts_encoding("gzip")))
    }
}

/// Exposition format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ExpositionFormat {
    Text,
    Protobuf,
}

impl ExpositionFormat {
    fn content_type(self) -> &'static str {
        match self {
            Self::Text => TEXT_CONTENT_TYPE,
            Self::Protobuf => protobuf::CONTENT_TYPE,
        }
    }
}

/// Encodes the metrics in chunks.
struct Writer {
    exposition: PrometheusExposition,
    format: ExpositionFormat,
    /// The protobuf message that has begun.
    family: Option<FamilyEncoder>,
    gzip: Option<GzEncoder<Vec<u8>>>,
    _collection: Arc<Collection>,
}

/// A chunk, and the writer for the next one unless this is the last.
struct Step {
    writer: Option<Box<Writer>>,
    chunk: Bytes,
}

impl Writer {
    fn new(collection: Arc<Collection>, format: ExpositionFormat, is_gzip: bool) -> Box<Self> {
        let gzip = is_gzip.then(|| GzEncoder::new(Vec::new(), Compression::fast()));
        let exposition = collection.exposition.clone();
        Box::new(Self { exposition, format, family: None, gzip, _collection: collection })
    }

    /// Returns about one chunk of output.
    fn next_chunk(&mut self) -> Option<Vec<u8>> {
        match self.format {
            ExpositionFormat::Text => {
                self.exposition.next_chunk(CHUNK_BYTES).map(String::into_bytes)
            }
            ExpositionFormat::Protobuf => {
                let mut chunk = Vec::new();
                let mut family = self
                    .family
                    .take()
                    .or_else(|| FamilyEncoder::start(&self.exposition, &mut chunk))?;
                while chunk.len() < CHUNK_BYTES {
                    let Some(sample) = self.exposition.next_sample() else {
                        self.exposition.advance_family();
                        return Some(chunk);
                    };
                    family.encode(sample, &mut chunk);
                }
                self.family = Some(family);
                Some(chunk)
            }
        }
    }

    /// Encodes until a chunk is full or the output ends.
    fn encode_step(mut self: Box<Self>) -> Step {
        let mut plain = Vec::new();
        loop {
            let next = self.next_chunk();
            let Some(gzip) = &mut self.gzip else {
                let is_last = next.is_none();
                plain.extend_from_slice(&next.unwrap_or_default());
                if !is_last && plain.len() < CHUNK_BYTES {
                    continue;
                }
                return Step { writer: (!is_last).then_some(self), chunk: plain.into() };
            };
            // Writing to memory cannot fail.
            match next {
                Some(text) => {
                    let _ = gzip.write_all(&text);
                    if gzip.get_ref().len() >= CHUNK_BYTES {
                        let chunk = std::mem::take(gzip.get_mut()).into();
                        return Step { writer: Some(self), chunk };
                    }
                }
                None => {
                    let gzip = self.gzip.take();
                    let rest = gzip.and_then(|gzip| gzip.finish().ok()).unwrap_or_default();
                    return Step { writer: None, chunk: rest.into() };
                }
            }
        }
    }
}

/// Streaming response body of a scrape.
struct ScrapeBody {
    first_chunk: Option<Bytes>,
    scrape: Arc<ParkedScrape<Box<Writer>>>,
    state: State,
}

enum State {
    Idle,
    Writing(JoinHandle<Step>),
    Over,
}

impl BodyStream for ScrapeBody {
    fn poll_frame(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<BodyFrame, BodyError>>> {
        if let Some(first) = self.first_chunk.take() {
            return Poll::Ready(Some(Ok(BodyFrame::Data(first))));
        }
        loop {
            match std::mem::replace(&mut self.state, State::Over) {
                State::Idle => {
                    let Some(writer) = self.scrape.resume() else {
                        return Poll::Ready(Some(Err(BodyError::Cut)));
                    };
                    self.state = State::Writing(spawn_blocking(move || writer.encode_step()));
                }
                State::Writing(mut writing) => match Pin::new(&mut writing).poll(context) {
                    Poll::Pending => {
                        self.state = State::Writing(writing);
                        return Poll::Pending;
                    }
                    Poll::Ready(Err(_)) => return Poll::Ready(Some(Err(BodyError::Cut))),
                    Poll::Ready(Ok(Step { writer, chunk })) => {
                        if let Some(writer) = writer {
                            self.scrape.park(writer);
                            self.state = State::Idle;
                        }
                        if !chunk.is_empty() {
                            return Poll::Ready(Some(Ok(BodyFrame::Data(chunk))));
                        }
                    }
                },
                State::Over => return Poll::Ready(None),
            }
        }
    }

    fn remaining(&self) -> Option<u64> {
        None
    }

    fn poll_upload(&mut self, _context: &mut Context<'_>) {}
}

/// Traefik's `Content-Type`.
const TEXT_CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8; escaping=underscores";
const CHUNK_BYTES: usize = 64 * 1024;

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::sync::atomic::AtomicUsize;
    use std::sync::atomic::Ordering::Relaxed;

    use telemetry::metrics::{MetricFamilySnapshot, MetricKind};

    use super::*;

    fn page(samples: usize) -> PrometheusExposition {
        let mut family = MetricFamilySnapshot::new("a", "A number.", MetricKind::Gauge);
        for number in 0..samples {
            family.push_sample(&[("number", &format!("{number:09}"))], number as f64);
        }
        PrometheusExposition::new(None, vec![family], &[], &[])
    }

    async fn read(samples: usize, is_gzip: bool) -> (usize, Vec<u8>) {
        let service = PrometheusService::new(Arc::new(move || page(samples)), false);
        let mut body = service.respond(ExpositionFormat::Text, is_gzip).await.body;
        let (mut pieces, mut bytes) = (0, Vec::new());
        while let Some(frame) = body.next_frame().await {
            let Ok(BodyFrame::Data(data)) = frame else { panic!("only data, no errors") };
            pieces += 1;
            bytes.extend_from_slice(&data);
        }
        (pieces, bytes)
    }

    fn check(samples: usize, is_gzip: bool, pieces_at_least: usize) {
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
        let (pieces, bytes) = runtime.block_on(read(samples, is_gzip));
        let mut text = String::new();
        if is_gzip {
            let read = flate2::read::GzDecoder::new(&*bytes).read_to_string(&mut text);
            read.expect("gzip of text");
        } else {
            text = String::from_utf8(bytes).expect("text");
        }
        assert!(pieces >= pieces_at_least, "{pieces} pieces");
        assert_eq!(text, page(samples).into_text());
    }

    #[test]
    fn chunked_metrics_page_is_complete_with_and_without_gzip() {
        check(2, false, 1);
        check(2, true, 1);
        check(50_000, false, 4);
        check(120_000, true, 2);
    }

    async fn is_complete(body: &mut Body) -> bool {
        while let Some(frame) = body.next_frame().await {
            if frame.is_err() {
                return false;
            }
        }
        true
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_scrapes_share_a_collection_and_cut_off_only_stalled_scrapers() {
        let count = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&count);
        let collector = move || {
            counter.fetch_add(1, Relaxed);
            page(20_000)
        };
        let service = PrometheusService::new(Arc::new(collector), false);
        let scrape = async || service.respond(ExpositionFormat::Text, false).await.body;
        let mut bodies = Vec::new();
        for _ in 0..scrapes::COLLECTIONS_MAX {
            bodies.push(scrape().await);
        }
        let read_slowly = async {
            tokio::time::sleep(scrapes::STALL_TIMEOUT / 2).await;
            assert_eq!(count.load(Relaxed), scrapes::COLLECTIONS_MAX);
            for _ in 0..2 {
                assert!(matches!(bodies[0].next_frame().await, Some(Ok(_))));
            }
        };
        let (one, other, ()) = tokio::join!(scrape(), scrape(), read_slowly);
        assert_eq!(count.load(Relaxed), scrapes::COLLECTIONS_MAX + 1);
        let mut outcomes = Vec::new();
        for mut body in bodies.into_iter().chain([one, other]) {
            outcomes.push(is_complete(&mut body).await);
        }
        assert_eq!(outcomes, [true, false, false, false, true, true]);
    }
}
