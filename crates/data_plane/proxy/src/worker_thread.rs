//! A worker's thread: its runtime and its command loop.

use std::io;
use std::num::NonZeroUsize;
use std::rc::Rc;
use std::sync::Arc;

use telemetry::RequestObserver;
use tokio::net::TcpStream;
use tokio::runtime::{Builder, LocalOptions};
use tokio::sync::mpsc::UnboundedReceiver;

use crate::http::{Subrequests, site_check};
use crate::overload::in_flight;
use crate::worker::Worker;
use crate::worker_pool::{WorkerCommand, WorkerPool};
use crate::{accept_loop, quic, scheduler, tick_loop};

/// Starts the workers. `observers` creates each worker's observers from its index.
pub(crate) fn start_all(
    count: NonZeroUsize,
    mut observers: impl FnMut(usize) -> Vec<Box<dyn RequestObserver + Send>>,
) -> io::Result<Arc<WorkerPool>> {
    let (workers, receivers) = WorkerPool::new(count);
    for (index, commands) in receivers.into_iter().enumerate() {
        spawn(index, Arc::clone(&workers), commands, observers(index))?;
    }
    Ok(workers)
}

/// Starts a worker's thread.
fn spawn(
    number: usize,
    workers: Arc<WorkerPool>,
    commands: UnboundedReceiver<WorkerCommand>,
    observers: Vec<Box<dyn RequestObserver + Send>>,
) -> io::Result<()> {
    std::thread::Builder::new().name(format!("worker-{number}")).spawn(move || {
        tls::init_thread_rng();
        let mut builder = Builder::new_current_thread();
        builder.enable_all().on_thread_unpark(scheduler::record_idle);
        match builder.build_local(LocalOptions::default()) {
            Ok(runtime) => runtime.block_on(run(number, workers, commands, observers)),
            Err(error) => tracing::error!(%error, "failed to start a worker"),
        }
    })?;
    Ok(())
}

/// Runs a worker until the plane is dropped.
async fn run(
    number: usize,
    workers: Arc<WorkerPool>,
    mut commands: UnboundedReceiver<WorkerCommand>,
    observers: Vec<Box<dyn RequestObserver + Send>>,
) {
    let _ = workers.runtimes[number].set(tokio::runtime::Handle::current().metrics());
    let worker = Worker::new(number, workers, observers, |worker, is_unobserved| {
        Rc::new(Subrequests { worker, is_unobserved, parent_span: None })
    });
    let ticking = Rc::clone(&worker);
    tokio::task::spawn_local(async move { tick_loop::run(&ticking).await });
    let scheduler = Rc::clone(&worker.scheduler);
    tokio::task::spawn_local(async move { scheduler.run().await });
    let observers = Rc::clone(&worker.observers);
    tokio::task::spawn_local(async move { observers.run().await });
    while let Some(command) = commands.recv().await {
        match command {
            WorkerCommand::Serve { stream, peer, entry_point, guard } => {
                match TcpStream::from_std(stream) {
                    Ok(stream) => {
                        accept_loop::spawn_connection(&worker, stream, peer, entry_point, guard)
                    }
                    Err(error) => {
                        tracing::debug!(%error, "failed to register a connection with the worker")
                    }
                }
            }
            WorkerCommand::Listen(job) => {
                tokio::task::spawn_local(accept_loop::run(job, Rc::clone(&worker)));
            }
            WorkerCommand::Quic(job) => {
                let worker = Rc::clone(&worker);
                worker.scheduler.new_infrastructure_share().spawn(async move {
                    if let Err(error) = quic::serve(job, worker).await {
                        tracing::error!(%error, "failed to serve http/3");
                    }
                });
            }
            WorkerCommand::Tick => worker.clock.resume(),
            WorkerCommand::Drain => worker.clock.wake_all(),
            WorkerCommand::EvictIdle => worker.clock.evict_idle(),
            WorkerCommand::AbortLargest(orders) => in_flight::abort_largest(&worker.clock, &orders),
            WorkerCommand::ListOldest(reply) => {
                let _ = reply.send(in_flight::oldest_requests(&worker.clock));
            }
            WorkerCommand::Cut => worker.clock.abort_all(),
            WorkerCommand::CutEntryPoint(name) => worker.clock.abort_entry_point(name),
            WorkerCommand::Flush(flushed) => {
                worker.observers.flush();
                let _ = flushed.send(());
            }
            WorkerCommand::Observe(observers, replaced) => {
                worker.observers.replace(observers);
                let _ = replaced.send(());
            }
            WorkerCommand::Check(job) => {
                tokio::task::spawn_local(site_check::run(Rc::clone(&worker), *job));
            }
            WorkerCommand::End => {
                worker.observers.close();
                return;
            }
        }
    }
}
