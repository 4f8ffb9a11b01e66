//! Three times an application's capacity, from clients that give up.

use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use anyhow::Result;
use testkit::http1_reader::Http1MessageReader;

use super::clients::{self, Counts, Method};

/// The application's workers, and so the proxy's limit of connections to it.
pub(super) const WORKERS: usize = 2;

const PAGE_TIME: Duration = Duration::from_millis(250);
const OVERLOAD_FACTOR: u32 = 3;
const CLIENT_TIMEOUT: Duration = Duration::from_secs(3);
/// Until then, even a queue in the order of arrival serves clients that are still there.
const WARM_UP: Duration = Duration::from_secs(7);
const MEASURED_TIME: Duration = Duration::from_secs(15);

/// Serves pages in the order of arrival, and finishes those whose client has left.
pub(super) struct BusyApplication {
    pub(super) address: SocketAddr,
    is_stopped: Arc<AtomicBool>,
}

/// When each worker has finished the pages that wait for it.
type Workers = Mutex<[Instant; WORKERS]>;

impl BusyApplication {
    pub(super) fn start() -> Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let application = Self { address: listener.local_addr()?, is_stopped: Arc::default() };
        let is_stopped = Arc::clone(&application.is_stopped);
        let workers = Arc::new(Mutex::new([Instant::now(); WORKERS]));
        thread::spawn(move || {
            let connections = listener.incoming().flatten();
            for connection in connections.take_while(|_| !is_stopped.load(Ordering::Acquire)) {
                let workers = Arc::clone(&workers);
                thread::spawn(move || serve(connection, &workers));
            }
        });
        Ok(application)
    }
}

impl Drop for BusyApplication {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::Release);
        // Wakes the accepting thread, which then sees the flag.
        let _ = TcpStream::connect(self.address);
    }
}

/// Sends the spike, and compares the pages that clients get with those that the workers can make.
pub(super) fn run(proxy: SocketAddr) -> Counts {
    let interval = PAGE_TIME / (WORKERS as u32 * OVERLOAD_FACTOR);
    let measured = WARM_UP..WARM_UP + MEASURED_TIME;
    let count = measured.end.div_duration_f64(interval) as usize;
    let start = Instant::now();
    let served_at = clients::send_on_schedule(count, interval, || {
        clients::time_request(proxy, Method::Get, CLIENT_TIMEOUT).map(|_| start.elapsed())
    });
    let served = served_at.iter().flatten().filter(|time| measured.contains(*time)).count();
    let capacity = WORKERS * MEASURED_TIME.div_duration_f64(PAGE_TIME) as usize;
    Counts { served_percent: 100 * served / capacity, ..Counts::default() }
}

fn serve(connection: TcpStream, workers: &Workers) {
    let mut reader = Http1MessageReader::new(connection);
    while let Ok(Some(_)) = reader.read_head() {
        sleep(reserve_worker(workers).saturating_duration_since(Instant::now()));
        if reader.stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").is_err() {
            return;
        }
    }
}

/// Gives a page to the worker that is free first, and returns when the page is finished.
fn reserve_worker(workers: &Workers) -> Instant {
    let mut free_at = workers.lock().unwrap_or_else(PoisonError::into_inner);
    free_at.sort_unstable();
    free_at[0] = free_at[0].max(Instant::now()) + PAGE_TIME;
    free_at[0]
}
