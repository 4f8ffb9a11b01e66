//! The chain of revisions that data nodes serve.
//!
//! A revision is a hash tree of content-addressed objects. Each object has its own version and
//! history, so forks merge per object, and a revision descends from another if merging the two
//! changes nothing. No clock takes part in that order, and neither does `cluster.store`.
//!
//! - Without I/O: `tree.rs`, `merge.rs`, `delta.rs`; `checkout.rs` and `commit.rs` decide what a
//!   control node's providers change, and `agreement.rs` what wins by the nodes' votes (`vote.rs`)
//! - What a difference between nodes holds back: `disputes.rs`, `dependencies.rs`, `certificates.rs`
//! - On disk and on the wire: `log_file.rs`, `transfer.rs`, `seal.rs`
//! - In the replicated store: `access_rules.rs`
//! - Control nodes: `head.rs`, `peer_sync.rs`. Data nodes: `follower.rs`
//! - Differences that need an operator: `lag/`

pub(crate) mod access_rules;
mod agreement;
mod certificates;
mod checkout;
mod commit;
mod delta;
mod dependencies;
mod disputes;
pub(crate) mod follower;
pub(crate) mod head;
pub(crate) mod lag;
mod log_file;
mod merge;
pub(crate) mod output;
pub(crate) mod peer_sync;
mod seal;
#[cfg(test)]
mod tests;
pub(crate) mod transfer;
pub(crate) mod tree;
mod vote;
