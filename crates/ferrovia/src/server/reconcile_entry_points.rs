//! Reconciles the open entry points with a new configuration.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use config::static_config::StaticConfiguration;
use config::static_config::address::first_shared_port;
use proxy::{DataPlane, EntryPointSettings, ListenError, ListenerProtocol};

use crate::server::{ProxyServer, desired_entry_points, format_listen_error, tcp_ports};

type DesiredSettings = Result<EntryPointSettings, String>;

impl ProxyServer {
    /// Opens, reconfigures and closes entry points to match the configuration. Existing connections
    /// stay open. Returns the errors.
    pub(super) async fn reload_entry_points(
        &mut self,
        configuration: &StaticConfiguration,
    ) -> Vec<String> {
        let mut desired: BTreeMap<_, _> =
            desired_entry_points(configuration, &self.process).collect();
        let gone: Vec<_> =
            self.entry_points.keys().filter(|name| !desired.contains_key(*name)).cloned().collect();
        for name in gone {
            self.data_plane.close_entry_point(&name);
            self.entry_points.remove(&name);
            tracing::info!("entry point {name:?} closed");
        }
        let mut refused = Vec::new();
        while let Some((name, settings)) = self.take_next_change(&mut desired) {
            let outcome = match settings {
                Ok(settings) => self.reload_entry_point(&name, settings).await,
                Err(problem) => Err(format!(
                    "failed to update entry point {name:?}; keeping its previous settings: \
                     {problem}"
                )),
            };
            if let Err(problem) = outcome {
                tracing::error!("{problem}");
                refused.push(problem);
            }
        }
        self.systemd_ports
            .iter()
            .for_each(|held| held.warn_if_unused(&tcp_ports(&self.entry_points)));
        refused
    }

    /// Takes the next entry point to update. One that gives up ports precedes one that gets them.
    fn take_next_change(
        &self,
        pending: &mut BTreeMap<String, DesiredSettings>,
    ) -> Option<(String, DesiredSettings)> {
        let must_wait = |new: &EntryPointSettings| {
            self.entry_points.iter().any(|(name, open)| {
                shares_port(open, new)
                    && open.name != new.name
                    && matches!(pending.get(name), Some(Ok(next)) if next.ports() != open.ports())
            })
        };
        let ready = pending.iter().find(|(_, settings)| !settings.as_ref().is_ok_and(must_wait));
        let name = ready.or(pending.first_key_value())?.0.clone();
        pending.remove_entry(&name)
    }

    async fn reload_entry_point(
        &mut self,
        name: &str,
        mut settings: EntryPointSettings,
    ) -> Result<(), String> {
        match self.entry_points.get(name) {
            Some(open) if *open == settings => {}
            Some(open) if can_reuse_socket(open, &settings) => {
                let changed = self.data_plane.reconfigure_entry_point(settings.clone());
                let problem = changed
                    .err()
                    .map(|error| format!("{}{HTTP3_DISABLED_NOTE}", format_listen_error(&error)));
                if problem.is_some() {
                    settings.http3 = None;
                }
                self.entry_points.insert(name.to_owned(), settings);
                return problem.map_or(Ok(()), Err);
            }
            Some(open) => {
                let open = open.clone();
                return self.move_entry_point(name, &open, settings).await;
            }
            None => {
                let opened = open_with_retry(&self.data_plane, settings.clone()).await;
                let (address, opened) = opened.map_err(|error| format_listen_error(&error))?;
                let address = describe_bound(address, &opened);
                tracing::info!("entry point {name:?} listens on {address}");
                self.entry_points.insert(name.to_owned(), opened);
            }
        }
        Ok(())
    }

    /// Binds an entry point's new address before closing the old one, unless they overlap.
    async fn move_entry_point(
        &mut self,
        name: &str,
        old: &EntryPointSettings,
        new: EntryPointSettings,
    ) -> Result<(), String> {
        let opened = self.data_plane.open_entry_point(new.clone());
        let is_in_use = is_address_in_use(&opened);
        let is_own = is_in_use
            && !old.can_resize_to(&new)
            && opened.as_ref().is_err_and(|error| old.ports().contains(&error.address.port()));
        let mut opened = opened.map(|address| (address, new.clone()));
        if is_own {
            self.data_plane.close_entry_point(name);
            opened = open_with_retry(&self.data_plane, new.clone()).await;
            if opened.is_err() {
                match open_with_retry(&self.data_plane, old.clone()).await {
                    Ok((_, old)) => _ = self.entry_points.insert(name.to_owned(), old),
                    Err(error) => {
                        tracing::error!("{}", format_listen_error(&error));
                        self.entry_points.remove(name);
                    }
                }
            }
        } else if is_in_use && new.http3.is_none() {
            // Another entry point may just have given up the port.
            opened = open_with_retry(&self.data_plane, new.clone()).await;
        }
        let (address, opened) = opened.map_err(|error| {
            format!("{}; keeping the previous address", format_listen_error(&error))
        })?;
        let address = describe_bound(address, &opened);
        tracing::info!("entry point {name:?} listens on {address} now");
        self.entry_points.insert(name.to_owned(), opened);
        Ok(())
    }
}

/// Returns `true` if the open socket can be kept under the new settings.
fn can_reuse_socket(open: &EntryPointSettings, desired: &EntryPointSettings) -> bool {
    open.address == desired.address
        && open.last_port == desired.last_port
        && open.reuse_port == desired.reuse_port
        && open.listener_id() == desired.listener_id()
}

fn shares_port(one: &EntryPointSettings, other: &EntryPointSettings) -> bool {
    first_shared_port(&one.ports(), &other.ports()).is_some()
        && one.listener_id().transport == other.listener_id().transport
}

fn describe_bound(address: SocketAddr, settings: &EntryPointSettings) -> String {
    EntryPointSettings { address, ..settings.clone() }.describe_address()
}

fn is_address_in_use(opened: &Result<SocketAddr, ListenError>) -> bool {
    opened.as_ref().is_err_and(|error| error.source.kind() == io::ErrorKind::AddrInUse)
}

/// Opens an entry point, retrying while a closing one may still hold its address. If only the UDP
/// port is unavailable, opens it without HTTP/3. Returns the effective settings.
async fn open_with_retry(
    data_plane: &DataPlane,
    mut settings: EntryPointSettings,
) -> Result<(SocketAddr, EntryPointSettings), ListenError> {
    let mut opened = data_plane.open_entry_point(settings.clone());
    for _ in 0..OPEN_ATTEMPTS_MAX {
        if !is_address_in_use(&opened) {
            break;
        }
        tokio::time::sleep(OPEN_RETRY_DELAY).await;
        opened = data_plane.open_entry_point(settings.clone());
    }
    if let Err(error) = &opened
        && error.transport == ListenerProtocol::Udp
        && settings.http3.is_some()
    {
        tracing::error!("{}{HTTP3_DISABLED_NOTE}", format_listen_error(error));
        settings.http3 = None;
        opened = data_plane.open_entry_point(settings.clone());
    }
    opened.map(|address| (address, settings))
}

/// Such entry points are recorded without HTTP/3, so that the next reload tries again.
const HTTP3_DISABLED_NOTE: &str = "; HTTP/3 is disabled until a reload finds the address free";
const OPEN_ATTEMPTS_MAX: u32 = 50;
const OPEN_RETRY_DELAY: Duration = Duration::from_millis(20);
