//! UDP proxying. A session covers all datagrams between one client address and one address and
//! port of the entry point, and has its own upstream socket.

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
use self::session::{Session, SessionKey};
use self::session_table::SessionTable;
use crate::listener::{EntryPoint, PortJob};
use crate::worker::Worker;

/// The state that the ports and sessions of an entry point share.
pub(crate) struct UdpListener {
    worker: Rc<Worker>,
    entry_point: Arc<EntryPoint>,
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
pub(crate) async fn serve(job: PortJob, listener: Rc<UdpListener>) -> io::Result<()> {
    let PortJob { socket, mut stop_signal } = job;
    let socket = Rc::new(ClientSocket::new(socket.into())?);
    loop {
        tokio::select! {
            biased;
            stopped = stop_signal.changed() => match stopped {
                Ok(()) => break,
                Err(_) => return Ok(()),
            },
            ready = listener.receive_batch(&socket, true) => ready?,
        }
    }
    drop(stop_signal);
    loop {
        listener.receive_batch(&socket, false).await?;
    }
}

impl UdpListener {
    pub(crate) fn new(worker: Rc<Worker>, entry_point: Arc<EntryPoint>) -> Self {
        let buffer = RefCell::new(vec![0; DATAGRAM_MAX].into_boxed_slice());
        Self { worker, entry_point, sessions: RefCell::default(), buffer }
    }

    /// Waits for datagrams and dispatches them to their sessions.
    async fn receive_batch(
        self: &Rc<Self>,
        socket: &Rc<ClientSocket>,
        is_accepting: bool,
    ) -> io::Result<()> {
        socket.readable().await?;
        self.worker.clock.resume();
        for _ in 0..DATAGRAMS_PER_TURN {
            let mut buffer = self.buffer.borrow_mut();
            let Ok(ReceivedDatagram { length, source, destination }) = socket.receive(&mut buffer)
            else {
                break;
            };
            let datagram = &buffer[..length];
            let existing = self.find_or_evict_session((source, destination, socket.port));
            let is_ahead_of_session = existing.as_ref().is_some_and(|it| it.is_connecting());
            let session = match existing {
                Some(session) => session,
                None if is_accepting => match self.start_session(socket, source, destination) {
                    Some(session) => session,
                    None => continue,
                },
                None => continue,
            };
            session.send(datagram, self.worker.clock.now());
            // The rest of a burst waits in the kernel while the session's task opens its socket.
            if is_ahead_of_session {
                break;
            }
        }
        tokio::task::yield_now().await;
        Ok(())
    }

    /// Returns a client's session. Ends it instead if its server's address has left the entry
    /// point's service, because a client that keeps sending would never reach another server.
    fn find_or_evict_session(&self, key: SessionKey) -> Option<Rc<Session>> {
        let session = self.sessions.borrow().find(key)?;
        if let Some(server) = session.take_due_server_check(self.worker.clock.now())
            && !self.route().is_some_and(|route| route.service.has_address(server, session.port))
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
        socket: &Rc<ClientSocket>,
        client: SocketAddr,
        local: Option<std::net::IpAddr>,
    ) -> Option<Rc<Session>> {
        let route = self.route()?;
        // A session takes its slot only when its task starts.
        if !self.entry_point.limit.admits_beside(self.sessions.borrow().len()) {
            return None;
        }
        let session = Rc::new(Session::new(client, local, socket.port, self.worker.clock.now()));
        let running = session::run(Rc::clone(self), Rc::clone(socket), Rc::clone(&session), route);
        let task = tokio::task::spawn_local(running).abort_handle();
        let range_ports = self.worker.workers.range_ports.value();
        if self.sessions.borrow_mut().insert(&session, task, range_ports) {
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
