//! A random sample of each router's requests, for the status of sites.
//!
//! It needs no observer. A worker announces a sampled request when it begins, so the control plane
//! also sees requests that never end. Hosts, URLs and clients are kept only as hashes.

mod feed;
mod request;
mod sampler;
mod used_sites;
mod visit;

pub use self::feed::VisitFeed;
pub use self::request::{VisitRequest, hash_host};
pub use self::sampler::{ActiveVisit, SampleKind, VisitSampler};
pub use self::used_sites::UsedSites;
pub use self::visit::{Visit, VisitResult, VisitSubject};
