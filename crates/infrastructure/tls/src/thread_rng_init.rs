//! RNG initialization for detached threads.

use aws_lc_rs::rand;

/// Makes it safe for the process to exit while this thread runs.
///
/// aws-lc aborts with SIGABRT if a thread first uses the RNG while exit handlers run. A thread that
/// has used it before is only halted. A thread that `main` does not join must call this first.
pub fn init_thread_rng() {
    // Callers that need random numbers will see the error.
    let _ = rand::fill(&mut [0]);
}
