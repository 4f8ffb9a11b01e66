//! The bounded queue of visits from the workers to the control plane.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};

use super::sampler::VisitSampler;
use super::used_sites::UsedSites;
use super::visit::Visit;

pub struct VisitFeed {
    pub used_sites: UsedSites,
    sender: Sender<Arc<Visit>>,
    /// Workers never take this lock.
    receiver: Mutex<Receiver<Arc<Visit>>>,
    length: AtomicUsize,
    wake_reader: Box<dyn Fn() + Send + Sync>,
    /// By the hash of the host, so that a scanner hides the visitors of few sites.
    unrouted_samplers: [Arc<VisitSampler>; 16],
}

impl VisitFeed {
    /// `wake_reader` is called for the first visit after each [`Self::take_all`].
    pub fn new(wake_reader: impl Fn() + Send + Sync + 'static) -> Self {
        let (sender, receiver) = channel();
        Self {
            used_sites: UsedSites::default(),
            sender,
            receiver: Mutex::new(receiver),
            length: AtomicUsize::new(0),
            wake_reader: Box::new(wake_reader),
            unrouted_samplers: Default::default(),
        }
    }

    pub fn unrouted_sampler(&self, host: u32) -> &Arc<VisitSampler> {
        &self.unrouted_samplers[host as usize % self.unrouted_samplers.len()]
    }

    pub fn is_full(&self) -> bool {
        self.length.load(Relaxed) >= LENGTH_MAX
    }

    pub fn take_all(&self) -> Vec<Arc<Visit>> {
        self.length.store(0, Relaxed);
        self.receiver.lock().unwrap_or_else(PoisonError::into_inner).try_iter().collect()
    }

    pub(super) fn push(&self, visit: &Arc<Visit>) {
        // The feed owns the receiver, so this cannot fail.
        let _ = self.sender.send(Arc::clone(visit));
        if self.length.fetch_add(1, Relaxed) == 0 {
            (self.wake_reader)();
        }
    }
}

const LENGTH_MAX: usize = 4096;
