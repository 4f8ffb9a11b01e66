//! Accepts connections and assigns them to workers.

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};

use crate::accept_pause::AcceptPause;
use crate::listener::{EntryPoint, ListenerJob, PortJob};
use crate::listener_id::ListenerProtocol;
use crate::worker::Worker;
use crate::worker_pool::{LoadGuard, WorkerCommand};
use crate::{accept, net, udp};

/// Starts a task for each port of a listener, until the listener is closed.
pub(crate) async fn run(job: ListenerJob, worker: Rc<Worker>) {
    let entry_point = Arc::clone(&job.entry_point);
    match job.transport {
        ListenerProtocol::Tcp => {
            let shortage = Rc::new(AcceptPause::new(Arc::clone(&worker.workers), entry_point));
            let serve = |port| accept_until_stopped(port, Rc::clone(&worker), Rc::clone(&shortage));
            spawn_ports(job, serve).await;
        }
        ListenerProtocol::Udp => {
            let listener = Rc::new(udp::UdpListener::new(worker, entry_point));
            spawn_ports(job, |port| udp::serve(port, Rc::clone(&listener))).await;
        }
    }
}

async fn spawn_ports<F>(mut job: ListenerJob, serve: impl Fn(PortJob) -> F)
where
    F: Future<Output = io::Result<()>> + 'static,
{
    let transport = job.transport;
    while let Some(port) = job.ports.recv().await {
        let name = Arc::clone(&job.entry_point.settings.load().name);
        let serving = Box::pin(serve(port));
        tokio::task::spawn_local(async move {
            if let Err(error) = serving.await {
                tracing::error!(%error, "failed to serve entry point {name:?} over {transport}");
            }
        });
    }
}

/// Accepts connections until it is stopped, then until the queue is empty.
async fn accept_until_stopped(
    job: PortJob,
    worker: Rc<Worker>,
    shortage: Rc<AcceptPause>,
) -> io::Result<()> {
    let PortJob { socket, mut stop_signal } = job;
    let entry_point = &shortage.entry_point;
    let dispatch = |stream, peer| assign_to_worker(&worker, stream, peer, entry_point);
    let listener = TcpListener::from_std(socket.into())?;
    let mut is_known_as_used = false;
    loop {
        // Check for a stop first, because connections may arrive faster than they are accepted.
        let accepted = tokio::select! {
            biased;
            _ = stop_signal.changed() => break,
            () = shortage.notice_pause() => None,
            accepted = entry_point.limit.accept(&listener) => Some(accepted),
        };
        let must_wait = match accepted {
            None => true,
            Some(Ok((stream, peer))) => {
                if !is_known_as_used {
                    let name = &entry_point.settings.load().name;
                    is_known_as_used = crate::visits::record_use(&worker, name);
                }
                let is_low_on_descriptors = net::is_reserved_descriptor(&stream);
                dispatch(stream, peer);
                (is_low_on_descriptors || shortage.is_short_of_memory())
                    && shortage.must_pause_accepting()
            }
            Some(Err(error)) if system::is_per_connection_error(&error) => false,
            Some(Err(error))
                if net::is_resource_exhaustion(&error) && shortage.must_pause_accepting() =>
            {
                true
            }
            Some(Err(error)) => {
                tracing::warn!(%error, "failed to accept a connection; retrying");
                tokio::time::sleep(ACCEPT_BACKOFF).await;
                false
            }
        };
        if must_wait {
            tokio::select! {
                biased;
                _ = stop_signal.changed() => break,
                () = shortage.evict_until_available() => {}
            }
        }
    }
    // Drain the backlog without tokio, which reports an empty queue before it has polled or once
    // this task's budget is exhausted.
    let listener = listener.into_std()?;
    for _ in (0..=net::LISTEN_BACKLOG).take_while(|_| entry_point.limit.admits_connection()) {
        let (stream, peer) = match listener.accept() {
            Ok(accepted) => accepted,
            Err(error) if system::is_per_connection_error(&error) => continue,
            Err(_) => break,
        };
        if stream.set_nonblocking(true).is_ok()
            && let Ok(stream) = TcpStream::from_std(stream)
        {
            dispatch(stream, peer);
        }
    }
    Ok(())
}

/// Assigns a connection to the worker with the fewest. `worker` is the one that accepted it.
fn assign_to_worker(
    worker: &Rc<Worker>,
    stream: TcpStream,
    peer: SocketAddr,
    entry_point: &Arc<EntryPoint>,
) {
    if net::configure_accepted(&stream).is_err() {
        return;
    }
    let workers = &worker.workers;
    let Some(index) =
        (0..workers.worker_count()).min_by_key(|index| workers.worker_connection_count(*index))
    else {
        return;
    };
    // Count it now, so that the next one goes elsewhere and a drain waits for this one.
    let guard = workers.track_connection(index, entry_point);
    if index == worker.index {
        spawn_connection(worker, stream, peer, Arc::clone(entry_point), guard);
        return;
    }
    match stream.into_std() {
        Ok(stream) => {
            let entry_point = Arc::clone(entry_point);
            workers.send_command(index, WorkerCommand::Serve { stream, peer, entry_point, guard });
        }
        Err(error) => tracing::debug!(%error, "failed to pass a connection to a worker"),
    }
}

/// Serves a connection on this worker.
pub(crate) fn spawn_connection(
    worker: &Rc<Worker>,
    stream: TcpStream,
    peer: SocketAddr,
    entry_point: Arc<EntryPoint>,
    guard: LoadGuard,
) {
    let worker = Rc::clone(worker);
    Rc::clone(&worker.handshake_share).spawn(accept::serve(
        worker,
        stream,
        peer,
        entry_point,
        guard,
    ));
}

/// Accept backoff after an error, such as a lack of memory.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
