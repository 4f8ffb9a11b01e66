//! systemd integration: readiness notification (`Type=notify`) and socket activation.

use std::os::fd::OwnedFd;

use sd_notify::NotifyState;

use crate::socket_passing::NamedSocket;

/// A port that systemd has bound for this service, whether or not it is used.
pub struct SystemdPort {
    /// The socket's `FileDescriptorName=`, or its unit name.
    pub name: String,
    pub port: u16,
}

impl SystemdPort {
    /// Warns if no entry point uses the port. `entry_points` holds names and ports.
    pub fn warn_if_unused(&self, entry_points: &[(&str, u16)]) {
        if let Some(problem) = self.unused_warning(entry_points) {
            tracing::warn!("{problem} ({UNUSED_PORT_HINT})");
        }
    }

    /// Returns a message if no entry point uses the port.
    pub fn unused_warning(&self, entry_points: &[(&str, u16)]) -> Option<String> {
        let Self { name, port } = self;
        let is_used = entry_points.iter().any(|(own, its)| own == name || its == port);
        (!is_used).then(|| {
            format!(
                "systemd listens on port {port}, but no entry point uses it, so connections to \
                 it hang"
            )
        })
    }
}

/// The hint for an unused systemd port.
pub const UNUSED_PORT_HINT: &str = "match the socket unit to the ports in ferrovia.yml: \
     systemctl edit --full ferrovia.socket; then: systemctl stop ferrovia.socket ferrovia && \
     systemctl start ferrovia.socket ferrovia";

/// Notifies systemd that the service is ready.
pub fn notify_ready() {
    send_notification(&[NotifyState::Ready]);
}

/// Notifies systemd that a reload has begun; [`notify_ready`] reports its completion.
pub fn notify_reloading() {
    let mut states = vec![NotifyState::Reloading];
    states.extend(NotifyState::monotonic_usec_now().ok());
    send_notification(&states);
}

/// Notifies systemd that shutdown has begun.
pub fn notify_stopping() {
    send_notification(&[NotifyState::Stopping]);
}

/// Notifies systemd that the service is alive.
pub(crate) fn notify_watchdog() {
    send_notification(&[NotifyState::Watchdog]);
}

/// Takes the sockets passed by socket activation, named by `FileDescriptorName=`.
pub fn take_activated_sockets() -> Vec<NamedSocket> {
    let names = listen_fd_names();
    let mut names = names.split(':').map(str::to_owned);
    let mut sockets = listenfd::ListenFd::from_env();
    let sockets = (0..sockets.len()).filter_map(|index| {
        let name = names.next().unwrap_or_default();
        let socket = match sockets.take_udp_socket(index) {
            Ok(socket) => Ok(socket.map(OwnedFd::from)),
            Err(_) => sockets.take_tcp_listener(index).map(|socket| socket.map(OwnedFd::from)),
        };
        match socket {
            Ok(socket) => Some((name, socket?)),
            Err(error) => {
                tracing::warn!(%error, "ignoring socket {name:?} from systemd");
                None
            }
        }
    });
    sockets.collect()
}

/// Returns `true` if systemd passed a socket with this name to this process or a predecessor.
pub fn has_activated_socket(name: &str) -> bool {
    listen_fd_names().split(':').any(|opened| opened == name)
}

fn listen_fd_names() -> String {
    std::env::var("LISTEN_FDNAMES").unwrap_or_default()
}

fn send_notification(states: &[NotifyState<'_>]) {
    let socket = std::env::var("NOTIFY_SOCKET").unwrap_or_default();
    let result = match socket.strip_prefix('@') {
        // An abstract socket address.
        Some(name) => {
            let text: String = states.iter().map(|state| format!("{state}\n")).collect();
            system::send_to_abstract_socket(name, text.as_bytes())
        }
        None => sd_notify::notify(states),
    };
    if let Err(error) = result {
        tracing::debug!(%error, "failed to notify systemd");
    }
}
