//! UDP proxying. A session covers all datagrams between one client address and its server, and has
//! its own upstream socket.

mod client_socket;
mod session;
mod session_table;

use std::cell::RefCell;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use routing::layer4::UdpRoute;
use system::ReceivedDatagram;

use self::client_socket::ClientSocket;
use self::session::Session;
use self::session_table::SessionTable;
use crate::listener::{EntryPoint, ListenerJob};
use crate::worker::Worker;

/// The state that the sessions of an entry point share.
struct UdpListener {
    worker: Rc<Worker>,
    entry_point: Arc<EntryPoint>,
    client_socket: ClientSocket,
    sessions: RefCell<SessionTable>,
    /// A receive buffer that all sessions use in turn.
    buffer: RefCell<Box<[u8]>>,
}

/// The maximum UDP datagram size.
const DATAGRAM_MAX: usize = 65_535;
/// Datagrams read before yielding.
const DATAGRAMS_PER_TURN: usize = 64;

/// Receives datagrams until stopped. On graceful shutdown, sessions continue until they are idle.
/// One worker owns all sessions of an entry point.
pub(crate) async fn serve(job: ListenerJob, worker: Rc<Worker>) -> io::Result<()> {
    let ListenerJob { socket, entry_point, mut stop_signal, .. } = job;
    let listener = Rc::new(UdpListener {
        worker,
        entry_point,
        client_socket: ClientSocket::new(socket.into())?,
        sessions: RefCell::default(),
        buffer: RefCell::new(vec![0; DATAGRAM_MAX].into()),
    });
    loop {
        tokio::select! {
            biased;
            stopped = stop_signal.changed() => match stopped {
                Ok(()) => break,
                Err(_) => return Ok(()),
            },
            ready = listener.receive_batch(true) => ready?,
        }
    }
    drop(stop_signal);
    loop {
        listener.receive_batch(false).await?;
    }
}

impl UdpListener {
    /// Waits for datagrams and dispatches them to their sessions.
    async fn receive_batch(self: &Rc<Self>, is_accepting: bool) -> io::Result<()> {
        self.client_socket.readable().await?;
        self.worker.clock.resume();
        for _ in 0..DATAGRAMS_PER_TURN {
            let mut buffer = self.buffer.borrow_mut();
            let Ok(ReceivedDatagram { length, source, destination }) =
                self.client_socket.receive(&mut buffer)
            else {
                break;
            };
            let datagram = &buffer[..length];
            let existing = self.find_or_evict_session(source);
            let session = match existing {
                Some(session) => session,
                None if is_accepting => match self.start_session(source, destination) {
                    Some(session) => session,
                    None => continue,
                },
                None => continue,
            };
            session.send(datagram, self.worker.clock.now());
        }
        tokio::task::yield_now().await;
        Ok(())
    }

    /// Returns a client's session. Ends it instead if its server's address has left the entry
    /// point's service, because a client that keeps sending would never reach another server.
    fn find_or_evict_session(&self, client: SocketAddr) -> Option<Rc<Session>> {
        let session = self.sessions.borrow().find(client)?;
        if let Some(server) = session.take_due_server_check(self.worker.clock.now())
            && !self.route().is_some_and(|route| route.service.has_address(server))
        {
            self.sessions.borrow_mut().remove(&session);
            session.eviction_signal.notify_one();
            return None;
        }
        Some(session)
    }

    fn route(&self) -> Option<Arc<UdpRoute>> {
        let name = &self.entry_point.settings.load().name;
        self.worker.snapshot().udp_routes.get(name).cloned()
    }

    /// Starts a session. Returns `None` if the entry point has no router, or is full.
    fn start_session(
        self: &Rc<Self>,
        client: SocketAddr,
        local: Option<std::net::IpAddr>,
    ) -> Option<Rc<Session>> {
        let route = self.route()?;
        // A session takes its slot only when its task starts.
        if !self.entry_point.limit.admits_beside(self.sessions.borrow().len()) {
            return None;
        }
        let session = Rc::new(Session::new(client, local, self.worker.clock.now()));
        let running = session::run(Rc::clone(self), Rc::clone(&session), route);
        let task = tokio::task::spawn_local(running).abort_handle();
        if self.sessions.borrow_mut().insert(&session, task) {
            self.entry_point.record_evicted_session();
        }
        Some(session)
    }
}

impl Drop for UdpListener {
    fn drop(&mut self) {
        self.sessions.borrow_mut().abort_all();
    }
}
