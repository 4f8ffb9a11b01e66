//! Panic isolation: a panic aborts one piece of work, but not its caller.

use std::any::Any;
use std::future::{Future, poll_fn};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::task::Poll;

/// Runs a closure and catches panics. After a panic, state that it was changing may be
/// inconsistent.
///
/// # Errors
/// Returns the panic message if the closure panics.
pub fn catch_panic<T>(work: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(work)).map_err(|panic| panic_message(&*panic))
}

/// Like [`catch_panic`], for a future.
pub async fn catch_panic_async<T>(work: impl Future<Output = T>) -> Result<T, String> {
    let mut work = pin!(work);
    poll_fn(|context| match catch_panic(|| work.as_mut().poll(context)) {
        Ok(Poll::Pending) => Poll::Pending,
        Ok(Poll::Ready(done)) => Poll::Ready(Ok(done)),
        Err(panic) => Poll::Ready(Err(panic)),
    })
    .await
}

/// Returns the message of a panic payload.
pub fn panic_message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().copied();
    let text = text.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    text.unwrap_or("panic without a message").to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn panic_becomes_an_error_with_its_message() {
        let number = 7;
        assert_eq!(catch_panic(|| number), Ok(7));
        assert_eq!(catch_panic::<()>(|| panic!("no {number}")), Err("no 7".to_owned()));
        assert_eq!(catch_panic_async(async { number }).await, Ok(7));
        let late = async {
            tokio::task::yield_now().await;
            panic!("late");
        };
        assert_eq!(catch_panic_async::<()>(late).await, Err("late".to_owned()));
    }
}
