//! Spawns tasks without a copy of the runtime's task code for each.
//!
//! Tokio compiles about a hundred functions for every type of future or closure that is spawned, and
//! for every scheduler. These functions pass it a trait object instead, at the price of an
//! allocation. The data plane spawns per connection and per stream, and so calls Tokio directly.

use std::any::Any;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::runtime::Handle;
use tokio::task::{JoinError, JoinHandle};

/// A future whose type names only its output.
pub type BoxedFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Does what [`tokio::spawn`] does.
pub fn spawn<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(boxed(future))
}

/// Erases the type of a future, for the `spawn` method of a `JoinSet` or a [`Handle`].
pub fn boxed<T>(future: impl Future<Output = T> + Send + 'static) -> BoxedFuture<T> {
    Box::pin(future)
}

/// Does what [`tokio::task::spawn_blocking`] does.
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> BlockingTask<T> {
    spawn_blocking_on(&Handle::current(), work)
}

/// Does what [`Handle::spawn_blocking`] does.
pub fn spawn_blocking_on<T: Send + 'static>(
    runtime: &Handle,
    work: impl FnOnce() -> T + Send + 'static,
) -> BlockingTask<T> {
    let handle = spawn_erased(runtime, Box::new(|| Box::new(work())));
    BlockingTask { handle, output: PhantomData }
}

/// The result of blocking work. The work goes on if this is dropped.
pub struct BlockingTask<T> {
    handle: JoinHandle<AnyOutput>,
    output: PhantomData<fn() -> T>,
}

impl<T: 'static> Future for BlockingTask<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let restore_type = |output: AnyOutput| *output.downcast().expect("the work returns a `T`");
        Pin::new(&mut self.handle).poll(context).map_ok(restore_type)
    }
}

type AnyOutput = Box<dyn Any + Send>;

fn spawn_erased(
    runtime: &Handle,
    work: Box<dyn FnOnce() -> AnyOutput + Send>,
) -> JoinHandle<AnyOutput> {
    runtime.spawn_blocking(work)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn a_task_returns_its_output() {
        assert_eq!(spawn(async { "done" }).await.expect("no panic"), "done");
        assert_eq!(spawn_blocking(|| vec![1, 2]).await.expect("no panic"), [1, 2]);
    }

    #[tokio::test]
    async fn blocking_work_runs_although_its_task_is_dropped() {
        let (sender, receiver) = mpsc::channel();
        drop(spawn_blocking(move || sender.send("done")));
        assert_eq!(receiver.recv(), Ok("done"));
    }

    #[tokio::test]
    async fn a_panic_in_blocking_work_becomes_an_error() {
        let outcome: Result<(), _> = spawn_blocking(|| panic!("on purpose")).await;
        assert!(outcome.is_err_and(|error| error.is_panic()));
    }
}
