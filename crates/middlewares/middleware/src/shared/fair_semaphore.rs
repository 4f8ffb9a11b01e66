//! A semaphore whose waiters take turns: first by site, and within a site by client.
//!
//! A flood on one site therefore delays another site by one job per turn, and a flood from one
//! client does the same to the other clients of its site.

use std::collections::VecDeque;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Mutex, MutexGuard, PoisonError};

use exchange::Exchange;
use tokio::sync::oneshot;

/// A semaphore with a bounded, round-robin queue.
pub(crate) struct FairSemaphore {
    state: Mutex<State>,
    queue_capacity: usize,
}

/// The site and the client on whose behalf a job runs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Requester {
    /// A site is a router. Hostnames would not do, because clients can invent them for a wildcard.
    router_id: usize,
    client: IpAddr,
}

/// Permits of a semaphore, which return to it on drop.
pub(crate) struct Turn {
    semaphore: &'static FairSemaphore,
    permits: usize,
}

struct State {
    free_permits: usize,
    /// In the order of their turns. None is empty.
    sites: VecDeque<SiteQueue>,
    waiter_count: usize,
    next_waiter_id: u64,
}

struct SiteQueue {
    router_id: usize,
    /// In the order of their turns. None is empty.
    clients: VecDeque<ClientQueue>,
    waiter_count: usize,
}

struct ClientQueue {
    client: IpAddr,
    /// Oldest first.
    waiters: VecDeque<Waiter>,
}

struct Waiter {
    id: u64,
    permits: usize,
    /// Dropping it refuses the waiter.
    sender: oneshot::Sender<Turn>,
}

/// Leaves the queue on drop, as when the client disconnects.
struct QueueGuard {
    semaphore: &'static FairSemaphore,
    requester: Requester,
    waiter_id: u64,
}

impl Requester {
    pub(crate) fn of(exchange: &Exchange) -> Self {
        Self { router_id: exchange.record.router_id, client: exchange.connection.peer.ip() }
    }

    /// Counts an IPv6 network as one client, because a subscriber has at least a /64.
    fn with_client_network(self) -> Self {
        let client = match self.client.to_canonical() {
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
            address => address,
        };
        Self { client, ..self }
    }
}

impl FairSemaphore {
    pub(crate) const fn new(permits: usize, queue_capacity: usize) -> Self {
        let state = State {
            free_permits: permits,
            sites: VecDeque::new(),
            waiter_count: 0,
            next_waiter_id: 0,
        };
        Self { state: Mutex::new(state), queue_capacity }
    }

    /// Waits for permits. Returns `None` if the queue is or becomes full, and the requester holds
    /// most of it.
    pub(crate) async fn acquire(
        &'static self,
        requester: Requester,
        permits: usize,
    ) -> Option<Turn> {
        self.wait(requester, permits, self.queue_capacity).await
    }

    /// Waits for the next turn of work that has had one. A full queue takes it back, so that new
    /// work does not waste the turns so far.
    pub(crate) async fn acquire_again(&'static self, requester: Requester) -> Option<Turn> {
        self.wait(requester, 1, usize::MAX).await
    }

    async fn wait(
        &'static self,
        requester: Requester,
        permits: usize,
        queue_capacity: usize,
    ) -> Option<Turn> {
        let requester = requester.with_client_network();
        let (sender, receiver) = oneshot::channel();
        let _guard = {
            let mut state = self.lock();
            if state.waiter_count >= queue_capacity {
                state.refuse_one_in_favor_of(requester)?;
            }
            state.next_waiter_id += 1;
            let waiter_id = state.next_waiter_id;
            state.push(requester, Waiter { id: waiter_id, permits, sender });
            self.grant_turns(state);
            QueueGuard { semaphore: self, requester, waiter_id }
        };
        receiver.await.ok()
    }

    fn grant_turns(&'static self, mut state: MutexGuard<'_, State>) {
        let granted = Vec::from_iter(std::iter::from_fn(|| state.pop_next()));
        // A turn whose waiter has just left is dropped, which takes the lock.
        drop(state);
        for Waiter { permits, sender, .. } in granted {
            let _ = sender.send(Turn { semaphore: self, permits });
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn push(&mut self, Requester { router_id, client }: Requester, waiter: Waiter) {
        let index = self.find_site(router_id).unwrap_or_else(|| {
            self.sites.push_back(SiteQueue {
                router_id,
                clients: VecDeque::new(),
                waiter_count: 0,
            });
            self.sites.len() - 1
        });
        let site = &mut self.sites[index];
        match site.find_client(client) {
            Some(index) => site.clients[index].waiters.push_back(waiter),
            None => site.clients.push_back(ClientQueue { client, waiters: [waiter].into() }),
        }
        site.waiter_count += 1;
        self.waiter_count += 1;
    }

    /// Removes the waiter whose turn it is and takes its permits, if they are free.
    fn pop_next(&mut self) -> Option<Waiter> {
        let site = self.sites.front_mut()?;
        let permits = site.clients.front()?.waiters.front()?.permits;
        self.free_permits = self.free_permits.checked_sub(permits)?;
        site.clients.rotate_left(1);
        let client_index = site.clients.len() - 1;
        self.sites.rotate_left(1);
        self.remove(self.sites.len() - 1, client_index, 0)
    }

    /// Removes the newest waiter of the busiest client of the busiest site. Returns `None` if that
    /// would be the newcomer.
    fn refuse_one_in_favor_of(&mut self, newcomer: Requester) -> Option<Waiter> {
        let own_site = self.find_site(newcomer.router_id);
        let site_index = busiest(self.sites.iter().map(|it| it.waiter_count), own_site)?;
        let site = &self.sites[site_index];
        let lengths = site.clients.iter().map(|it| it.waiters.len());
        let client_index = match Some(site_index) == own_site {
            true => {
                let own_client = site.find_client(newcomer.client);
                busiest(lengths, own_client).filter(|index| Some(*index) != own_client)?
            }
            false => lengths.enumerate().max_by_key(|(_, length)| *length)?.0,
        };
        let newest = site.clients[client_index].waiters.len() - 1;
        self.remove(site_index, client_index, newest)
    }

    /// Returns `None` if the waiter is no longer in the queue.
    fn cancel(&mut self, requester: Requester, waiter_id: u64) -> Option<Waiter> {
        let site_index = self.find_site(requester.router_id)?;
        let site = &self.sites[site_index];
        let client_index = site.find_client(requester.client)?;
        let index = site.clients[client_index].waiters.iter().position(|it| it.id == waiter_id)?;
        self.remove(site_index, client_index, index)
    }

    fn remove(&mut self, site_index: usize, client_index: usize, index: usize) -> Option<Waiter> {
        let site = &mut self.sites[site_index];
        let waiter = site.clients[client_index].waiters.remove(index)?;
        site.waiter_count -= 1;
        self.waiter_count -= 1;
        if site.waiter_count == 0 {
            self.sites.remove(site_index);
        } else if site.clients[client_index].waiters.is_empty() {
            site.clients.remove(client_index);
        }
        Some(waiter)
    }

    fn find_site(&self, router_id: usize) -> Option<usize> {
        self.sites.iter().position(|site| site.router_id == router_id)
    }
}

impl SiteQueue {
    fn find_client(&self, client: IpAddr) -> Option<usize> {
        self.clients.iter().position(|queue| queue.client == client)
    }
}

/// Returns the index of the longest queue, counting a newcomer in the queue `own`. That queue
/// loses a tie. `None` stands for a newcomer's queue that does not exist yet.
fn busiest(lengths: impl Iterator<Item = usize> + Clone, own: Option<usize>) -> Option<usize> {
    let own_length = own.and_then(|index| lengths.clone().nth(index)).unwrap_or(0) + 1;
    let (index, length) = lengths.enumerate().max_by_key(|(_, length)| *length)?;
    if length > own_length { Some(index) } else { own }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut state = self.semaphore.lock();
        state.free_permits += self.permits;
        self.semaphore.grant_turns(state);
    }
}

impl Drop for QueueGuard {
    fn drop(&mut self) {
        let mut state = self.semaphore.lock();
        // The next waiter may need fewer permits.
        if state.cancel(self.requester, self.waiter_id).is_some() {
            self.semaphore.grant_turns(state);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;
    use std::task::{Context, Poll, Waker};

    use super::*;

    type Waiting = Pin<Box<dyn Future<Output = Option<Turn>>>>;

    fn poll(waiting: &mut Waiting) -> Poll<Option<Turn>> {
        waiting.as_mut().poll(&mut Context::from_waker(Waker::noop()))
    }

    fn leak(permits: usize, queue_capacity: usize) -> &'static FairSemaphore {
        Box::leak(Box::new(FairSemaphore::new(permits, queue_capacity)))
    }

    /// Parses a letter for the site, and a digit for the client's network. Each call has another
    /// address in that network.
    fn requester(job: &str, host: usize) -> Requester {
        let client = format!("2001:db8:0:{}::{host}", &job[1..]).parse().expect("an address");
        Requester { router_id: job.as_bytes()[0].into(), client }
    }

    /// Queues jobs while the only permit is taken. Expects the refused ones, and the order of the
    /// others.
    #[track_caller]
    fn check(queue_capacity: usize, jobs: &str, refused: &str, served: &str) {
        let semaphore = leak(1, queue_capacity);
        let acquire = |job, host| Box::pin(semaphore.acquire(requester(job, host), 1)) as Waiting;
        let mut running = Some(poll(&mut acquire("z0", 0)));
        let mut waiting =
            Vec::from_iter(jobs.split(' ').zip(0..).map(|(job, host)| (job, acquire(job, host))));
        let (mut found_refused, mut found_served) = (Vec::new(), Vec::new());
        while !waiting.is_empty() {
            waiting.retain_mut(|(job, waiting)| {
                match poll(waiting) {
                    Poll::Pending => return true,
                    Poll::Ready(None) => found_refused.push(*job),
                    Poll::Ready(Some(_)) => found_served.push(*job),
                }
                false
            });
            running.take();
        }
        assert_eq!([found_refused.join(" "), found_served.join(" ")], [refused, served]);
    }

    #[test]
    fn sites_take_turns_and_so_do_their_clients() {
        check(9, "a1 a1 a1 b1 c1 b1", "", "a1 b1 c1 a1 b1 a1");
        check(9, "a1 a1 a1 a2 b1 b1", "", "a1 b1 a2 b1 a1 a1");
    }

    #[test]
    fn full_queue_refuses_the_site_and_client_that_hold_most_of_it() {
        check(3, "a1 a1 a1 a1", "a1", "a1 a1 a1");
        check(3, "a1 a2 a3 b1", "a3", "a1 b1 a2");
        check(3, "a1 a1 a1 a2", "a1", "a1 a2 a1");
        check(4, "a1 a2 a2 b1 c1", "a2", "a1 b1 c1 a2");
        check(3, "a1 a1 b1 b2", "b2", "a1 b1 a1");
        check(2, "a1 b1 c1", "c1", "a1 b1");
    }

    #[test]
    fn full_queue_takes_back_work_that_has_begun() {
        let semaphore = leak(1, 0);
        let mut again: Waiting = Box::pin(semaphore.acquire_again(requester("a1", 0)));
        assert!(matches!(poll(&mut again), Poll::Ready(Some(_))));
    }

    #[test]
    fn waiter_that_leaves_frees_its_place_and_its_permits() {
        let semaphore = leak(2, 2);
        let acquire = |permits| Box::pin(semaphore.acquire(requester("a1", 0), permits)) as Waiting;
        let running = poll(&mut acquire(1));
        let (mut large, mut small) = (acquire(2), acquire(1));
        assert!(poll(&mut large).is_pending() && poll(&mut small).is_pending());
        drop(large);
        assert_eq!(semaphore.lock().free_permits, 0);
        drop((small, running));
        let state = semaphore.lock();
        assert_eq!((state.free_permits, state.waiter_count, state.sites.len()), (2, 0, 0));
    }
}
