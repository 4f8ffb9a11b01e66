//! Opens the ports of an entry point: all of them, or none.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::{Arc, PoisonError};

use socket2::SockRef;
use telemetry::metrics::GaugeGuard;
use tokio::sync::{mpsc, watch};

use super::{
    DataPlane, ListenError, OpenListener, OpenPort, close_listeners, local_address, with_alt_svc,
};
use crate::connection_limit::ConnectionLimit;
use crate::entry_point_settings::EntryPointSettings;
use crate::listener::{EntryPoint, ListenerJob, PortJob};
use crate::listener_id::ListenerProtocol;
use crate::net;
use crate::upstream::loop_detection;
use crate::worker_pool::WorkerCommand;

impl DataPlane {
    /// Opens an entry point and returns its first bound address, with the kernel-assigned port for
    /// port 0. A resized range keeps its remaining sockets, its UDP sessions and its counters. Any
    /// other previous listener of the entry point is closed.
    ///
    /// # Errors
    /// If binding a port fails. The previous listener is then unchanged.
    pub fn open_entry_point(
        &self,
        settings: EntryPointSettings,
    ) -> Result<SocketAddr, ListenError> {
        let listener = settings.listener_id();
        let transport = listener.transport;
        let listen_error = |address, transport, source| ListenError {
            name: Arc::clone(&listener.entry_point),
            address,
            transport,
            source,
        };
        self.check_descriptors(&settings)
            .map_err(|error| listen_error(settings.address, transport, error))?;

        let mut missing: Vec<u16> = settings.ports().collect();
        let mut kept_limit = None;
        if let Some(open) = self.lock_listeners().get(&listener)
            && open.entry_point.settings.load().can_resize_to(&settings)
        {
            missing.retain(|port| !open.ports.contains_key(port));
            kept_limit = Some(Arc::clone(&open.entry_point.limit));
        }
        let mut inherited = self.claim_inherited(&settings);
        let mut address = settings.address;
        let mut added = Vec::new();
        for port in missing {
            let socket = inherited.remove(&port).map_or_else(|| net::listen(&settings, port), Ok);
            let guard = settings.last_port.map(|_| self.workers.range_ports.increment_scoped());
            let (open_port, job) = socket
                .and_then(|socket| prepare_port(socket, guard))
                .map_err(|error| listen_error(settings.address_at(port), transport, error))?;
            if port == settings.address.port() {
                address = open_port.address;
            }
            added.push((open_port, job));
        }
        let is_resized = kept_limit.is_some();
        let limit = kept_limit.unwrap_or_else(|| ConnectionLimit::new(&settings));
        let http3 =
            settings.http3.map(|_| self.open_http3_group(&settings, address, &limit)).transpose();
        let http3 =
            http3.map_err(|error| listen_error(settings.address, ListenerProtocol::Udp, error))?;

        let settings = with_alt_svc(settings, http3.is_some(), address);
        limit.reconfigure(&settings);
        let mut listeners = self.lock_listeners();
        if !is_resized {
            close_listeners(&mut listeners, &settings.name);
        }
        let open = listeners
            .entry(listener)
            .or_insert_with(|| self.start_listener(&settings, address, limit));
        open.address = address;
        open.http3 = http3;
        open.entry_point.settings.store(Arc::new(settings));
        open.update_ports(added);
        Ok(address)
    }

    /// Fails if the port ranges would leave too few descriptors for clients and for an upgrade.
    fn check_descriptors(&self, settings: &EntryPointSettings) -> io::Result<()> {
        let mut port_count = settings.ports().len();
        if port_count == 1 {
            return Ok(());
        }
        for (listener, open) in self.lock_listeners().iter() {
            if listener.entry_point != settings.name && open.ports.len() > 1 {
                port_count += open.ports.len();
            }
        }
        let needed = port_count * DESCRIPTORS_PER_PORT;
        let limit = system::open_file_limit();
        if needed > limit {
            return Err(io::Error::other(format!(
                "port ranges with {port_count} ports need a limit of {needed} file descriptors, \
                 but it is {limit}; raise LimitNOFILE or ulimit -n"
            )));
        }
        Ok(())
    }

    /// Returns the inherited sockets of an entry point, by the configured port that they serve.
    fn claim_inherited(&self, settings: &EntryPointSettings) -> BTreeMap<u16, OwnedFd> {
        let listener = settings.listener_id();
        let mut inherited = self.inherited_sockets.lock().unwrap_or_else(PoisonError::into_inner);
        let mut claimed = BTreeMap::new();
        let Some(candidates) = inherited.get_mut(&listener) else { return claimed };
        let first_port = settings.address.port();
        for candidate in candidates.iter() {
            let Ok((port, socket)) = reuse_socket(&candidate.socket, listener.transport) else {
                continue;
            };
            if settings.ports().contains(&port) {
                claimed.insert(port, socket);
            } else if settings.last_port.is_none()
                && (candidate.matches_any_port || first_port == 0)
            {
                claimed.entry(first_port).or_insert(socket);
            }
        }
        // Otherwise clients would queue on them after the entry point closes.
        candidates.retain(|candidate| candidate.stays_open);
        claimed
    }

    /// Starts a listener without ports.
    fn start_listener(
        &self,
        settings: &EntryPointSettings,
        address: SocketAddr,
        limit: Arc<ConnectionLimit>,
    ) -> OpenListener {
        let transport = settings.listener_id().transport;
        let worker = match transport {
            // One worker accepts for all and distributes the connections, including to itself.
            ListenerProtocol::Tcp => 0,
            // Several entry points are spread over the workers.
            ListenerProtocol::Udp => usize::from(address.port()),
        };
        let entry_point = EntryPoint::new(settings.clone(), limit);
        let (port_jobs, ports) = mpsc::unbounded_channel();
        let job = ListenerJob { transport, entry_point: Arc::clone(&entry_point), ports };
        self.workers.send_command(worker, WorkerCommand::Listen(job));
        OpenListener { entry_point, address, ports: BTreeMap::new(), port_jobs, http3: None }
    }
}

impl OpenListener {
    /// Closes the ports outside the configured range, and serves the added ones.
    fn update_ports(&mut self, added: Vec<(OpenPort, PortJob)>) {
        let settings = self.entry_point.settings.load_full();
        let is_tcp = settings.listener_id().transport == ListenerProtocol::Tcp;
        self.ports.retain(|number, port| {
            let is_kept = settings.ports().contains(number);
            if is_tcp && !is_kept {
                loop_detection::unregister_listener(port.address);
            }
            is_kept
        });
        for (port, job) in added {
            if is_tcp {
                loop_detection::register_listener(port.address, &settings.name);
            }
            self.ports.insert(port.address.port(), port);
            let _ = self.port_jobs.send(job);
        }
    }
}

fn prepare_port(socket: OwnedFd, guard: Option<GaugeGuard>) -> io::Result<(OpenPort, PortJob)> {
    let (stop_signal, stopped) = watch::channel(());
    let port = OpenPort {
        address: local_address(&socket)?,
        socket: socket.try_clone()?,
        stop_signal,
        _range_guard: guard,
    };
    Ok((port, PortJob { socket, stop_signal: stopped }))
}

/// Returns the port of an inherited socket, and a duplicate with this release's options.
fn reuse_socket(socket: &OwnedFd, transport: ListenerProtocol) -> io::Result<(u16, OwnedFd)> {
    SockRef::from(socket).set_nonblocking(true)?;
    if transport == ListenerProtocol::Tcp {
        net::configure_listener(&SockRef::from(socket))?;
    }
    Ok((local_address(socket)?.port(), socket.try_clone()?))
}

/// A port holds two, and a third while it is passed to another process. The fourth is for clients.
const DESCRIPTORS_PER_PORT: usize = 4;
