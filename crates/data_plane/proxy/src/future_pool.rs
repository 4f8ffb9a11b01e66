//! hot path
//!
//! A pool of reusable futures that run one job after another in the same allocation.
//!
//! An exchange future takes several KiB. An idle connection should not hold one, and a new stream
//! should not allocate and copy one. Both borrow a runner for the duration of the exchange.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::rc::Rc;
use std::task::Poll;

/// Idle runners kept per worker and kind of job.
const IDLE_RUNNERS_MAX: usize = 64;

/// Work that a runner does.
pub(crate) trait Job: 'static {
    type Output: 'static;

    /// Does the work.
    async fn run(self) -> Self::Output;
}

/// A worker's runners for all kinds of jobs.
#[derive(Default)]
pub(crate) struct RunnerPools(RefCell<Vec<Rc<dyn Any>>>);

impl RunnerPools {
    /// Returns the pool for one kind of job. A connection looks it up once, not per request.
    pub(crate) fn for_job<J: Job>(&self) -> Rc<RunnerPool<J>> {
        let mut pools = self.0.borrow_mut();
        let existing = pools.iter().find_map(|pool| Rc::clone(pool).downcast().ok());
        existing.unwrap_or_else(|| {
            let pool = Rc::<RunnerPool<J>>::default();
            pools.push(pool.clone());
            pool
        })
    }
}

/// A worker's runners for one kind of job.
pub(crate) struct RunnerPool<J: Job>(RefCell<Vec<JobRunner<J>>>);

/// A reusable future that does jobs.
pub(crate) struct JobRunner<J: Job> {
    /// Never completes; it waits for the next job.
    future: Pin<Box<dyn Future<Output = ()>>>,
    slot: Rc<Slot<J>>,
}

/// Passes a job in and its output out.
struct Slot<J: Job> {
    job: Cell<Option<J>>,
    output: Cell<Option<J::Output>>,
}

impl<J: Job> Default for RunnerPool<J> {
    fn default() -> Self {
        Self(RefCell::default())
    }
}

impl<J: Job> RunnerPool<J> {
    /// Assigns a job to a runner, which runs it in [`Self::run`]. The two are separate so that
    /// the latter's future needs no room for the job.
    pub(crate) fn assign(&self, job: J) -> JobRunner<J> {
        let idle = self.0.borrow_mut().pop();
        let runner = idle.unwrap_or_else(JobRunner::new);
        runner.slot.job.set(Some(job));
        runner
    }

    /// Runs the job in the caller's task. Dropping this future cancels the job.
    pub(crate) async fn run(&self, mut runner: JobRunner<J>) -> J::Output {
        let output = poll_fn(|context| {
            let _ = runner.future.as_mut().poll(context);
            match runner.slot.output.take() {
                Some(output) => Poll::Ready(output),
                None => Poll::Pending,
            }
        })
        .await;
        let mut idle = self.0.borrow_mut();
        if idle.len() < IDLE_RUNNERS_MAX {
            idle.push(runner);
        }
        output
    }
}

impl<J: Job> JobRunner<J> {
    fn new() -> Self {
        let slot = Rc::new(Slot::<J> { job: Cell::new(None), output: Cell::new(None) });
        let runner_slot = Rc::clone(&slot);
        let future = Box::pin(async move {
            loop {
                let job =
                    poll_fn(|_| runner_slot.job.take().map_or(Poll::Pending, Poll::Ready)).await;
                runner_slot.output.set(Some(job.run().await));
            }
        });
        Self { future, slot }
    }
}

/// Returns the bytes that a runner allocates for its future.
#[cfg(test)]
pub(crate) fn future_size<J: Job>() -> usize {
    size_of_val(&*JobRunner::<J>::new().future)
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Waker};

    use super::*;

    struct Count {
        seen: Rc<Cell<u32>>,
        waits: u32,
    }

    impl Job for Count {
        type Output = u32;

        async fn run(self) -> u32 {
            let mut left = self.waits;
            poll_fn(|_| match left {
                0 => Poll::Ready(()),
                _ => {
                    left -= 1;
                    Poll::Pending
                }
            })
            .await;
            self.seen.set(self.seen.get() + 1);
            self.seen.get()
        }
    }

    fn check(runners: &RunnerPool<Count>, job: Count, expected: &[Option<u32>]) {
        let mut context = Context::from_waker(Waker::noop());
        let mut run = Box::pin(runners.run(runners.assign(job)));
        for expected in expected {
            let polled = run.as_mut().poll(&mut context);
            assert_eq!(polled, expected.map_or(Poll::Pending, Poll::Ready));
        }
    }

    #[test]
    fn same_job_type_gets_same_future_pool() {
        let pools = RunnerPools::default();
        assert!(Rc::ptr_eq(&pools.for_job::<Count>(), &pools.for_job()));
    }

    #[test]
    fn sequential_jobs_reuse_one_pooled_future() {
        let runners = RunnerPool::default();
        let seen = Rc::new(Cell::new(0));
        let job = |waits| Count { seen: Rc::clone(&seen), waits };
        check(&runners, job(0), &[Some(1)]);
        check(&runners, job(2), &[None, None, Some(2)]);
        assert_eq!(runners.0.borrow().len(), 1);
    }

    #[test]
    fn cancelled_job_is_dropped_and_its_future_is_not_returned_to_the_pool() {
        let runners = RunnerPool::default();
        let seen = Rc::new(Cell::new(0));
        let job = |waits| Count { seen: Rc::clone(&seen), waits };
        check(&runners, job(1), &[None]);
        assert_eq!(Rc::strong_count(&seen), 1);
        assert!(runners.0.borrow().is_empty());
        check(&runners, job(0), &[Some(1)]);
    }
}
