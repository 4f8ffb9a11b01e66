//! The running program: the data plane, the control plane and what connects them.

mod reload;

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use acme::{AcmeProvider, OcspProvider, RemoteDesks, TailscaleProvider};
use anyhow::{Context, anyhow};
use cluster::{Cluster, Reload};
use config::static_config::StaticConfiguration;
use control::{Control, RemoteConfiguration, State, with_entry_points};
use node::data_node::{self, DataNode};
use node::{server_overrides, silent_nodes};
use provider::{EntryPoints, Provider};
use providers::RestProvider;
use proxy::{DataPlane, EntryPointSettings, Http3Sockets, OnDemand, OpenError, Transport};
use rustix::net::getsockname;
use tokio::sync::{mpsc, watch};

use crate::control_plane::{Publisher, facts, is_in_force};
use crate::descriptors::{self, Named};
use crate::hooks::Duty;
use crate::internal::ProcessState;
use crate::monitoring::Monitoring;
use crate::systemd::HeldPort;
use crate::upgrade::TakenOver;
use crate::{entry_points, hooks, internal, systemd};

/// Everything that runs.
pub(crate) struct Server {
    data_plane: Arc<DataPlane>,
    control: Control,
    /// Those that no configuration names.
    own_providers: Vec<Arc<dyn Provider>>,
    /// The settings of the entry points that are open.
    entry_points: BTreeMap<String, EntryPointSettings>,
    configuration: Arc<StaticConfiguration>,
    /// Entry points of providers that are open, or should be.
    asked: Arc<EntryPoints>,
    lasting: ProcessState,
    monitoring: Monitoring,
    duty: Arc<Duty>,
    /// Ports that systemd has opened.
    held: Vec<HeldPort>,
}

impl Server {
    /// Starts both planes and opens the entry points, once there is something to serve.
    ///
    /// # Errors
    /// When an entry point cannot be opened.
    pub(crate) async fn start(
        configuration: StaticConfiguration,
        own_providers: Vec<Arc<dyn Provider>>,
        taken_over: Option<TakenOver>,
    ) -> anyhow::Result<Self> {
        let configuration = Arc::new(configuration);
        let mut lasting = ProcessState::begin();
        lasting.cluster =
            node::start(&configuration, crate::version::VERSION, lasting.terminating.drained())
                .await?;
        if let Some(cluster) = &lasting.cluster {
            let own = follow_cluster(cluster, &configuration, &lasting).await;
            (lasting.given, lasting.remote_demand) = own.unzip();
            if configuration.cluster.is_some() {
                tokio::spawn(silent_nodes::tell(cluster.clone(), lasting.notices.clone()));
            }
        }
        let drained = lasting.terminating.drained();
        // Whoever served before has told the user's commands.
        let goes_on = taken_over.as_ref().is_some_and(|it| !it.sockets.is_empty());
        let duty = Arc::new(Duty::new(goes_on && !drained.load(Ordering::Relaxed)));
        if let Some(hooks) = configuration.hooks.clone() {
            tokio::spawn(hooks::follow_drain(hooks, Arc::clone(&duty), drained));
        }
        let entry_points: BTreeMap<_, _> = wanted(&configuration, &lasting)
            .map(|(name, settings)| match settings {
                Ok(settings) => Ok((name, settings)),
                Err(problem) => Err(anyhow!("entry point {name:?}: {problem}")),
            })
            .collect::<Result<_, _>>()?;
        // Follows the affinity of the process.
        let workers = std::thread::available_parallelism().unwrap_or(NonZeroUsize::MIN);
        lasting.keep_records(&configuration);
        lasting.let_edit(&configuration).await;
        let mut monitoring = Monitoring::new(&configuration, &lasting);
        let data_plane = DataPlane::start_observed(workers, |_| monitoring.of_worker())
            .context("the data plane cannot be started")?;
        let data_plane = Arc::new(data_plane);
        if let Some(cluster) = &lasting.cluster {
            cluster.share(Arc::new(node::Limits(Arc::downgrade(&data_plane))));
        }
        let settings =
            control_settings(&configuration, &own_providers, &lasting, &monitoring, &data_plane);
        let publisher = Arc::new(Publisher(Arc::clone(&data_plane)));
        let control = Control::start(settings, publisher, lasting.state.clone());
        // Traefik: answers 404 until its providers have delivered.
        if !is_in_force(&configuration, lasting.state.subscribe()).await {
            tracing::warn!("no configuration was delivered yet, requests are answered with 404");
        }
        if let Some(taken_over) = &taken_over {
            taken_over.await_routes(lasting.state.subscribe()).await?;
        }
        let held = inherit_sockets(&data_plane, &entry_points);
        let mut sockets = taken_over.map(|it| it.sockets).unwrap_or_default();
        for (entry_point, http3) in descriptors::take_http3(&mut sockets) {
            if entry_points.get(&entry_point).is_some_and(|it| it.http3.is_some()) {
                data_plane.inherit_http3(entry_point.into(), http3);
            }
        }
        for (name, socket) in sockets {
            let Some(listener) = descriptors::listener(&name, &socket) else { continue };
            let is_wanted = entry_points.values().any(|it| it.listener() == listener);
            match systemd::has_opened(&name) {
                true => data_plane.give(listener, socket),
                false if is_wanted => data_plane.inherit(listener, socket),
                // Clients shall be refused, not wait for nobody.
                false => {}
            }
        }
        for settings in entry_points.values() {
            let opened = data_plane.open(settings.clone());
            opened.map_err(|error| anyhow!(explain(&error, settings)))?;
        }
        held.iter().for_each(|held| held.tell_if_idle(&ports(&entry_points)));
        monitoring.attach(&data_plane);
        Ok(Self {
            data_plane,
            control,
            own_providers,
            entry_points,
            configuration,
            asked: Arc::default(),
            lasting,
            monitoring,
            duty,
            held,
        })
    }

    /// The addresses that the entry points got, by name.
    pub(crate) fn addresses(&self) -> Vec<(String, SocketAddr)> {
        let addresses = self.data_plane.addresses();
        let mut addresses: Vec<_> =
            addresses.into_iter().map(|(name, address)| (name.to_string(), address)).collect();
        addresses.sort();
        addresses
    }

    /// What is served, and how its providers fare.
    pub(crate) fn state(&self) -> Arc<State> {
        Arc::clone(&self.lasting.state.borrow())
    }

    /// Runs the user's command for a node that serves.
    pub(crate) async fn announce(&self) {
        if !self.lasting.terminating.drained().load(Ordering::Relaxed) {
            self.duty.take_up(self.configuration.hooks.as_ref()).await;
        }
    }

    /// Says what listens where, and what is served.
    pub(crate) fn log_facts(&self) {
        for (name, address) in self.addresses() {
            tracing::info!("entry point {name:?} listens on {address}");
        }
        tracing::info!("serving {}", facts(&self.lasting.state.borrow().runtime));
    }

    /// The wishes of commands to read everything again.
    pub(crate) fn reloads(&self) -> mpsc::Receiver<Reload> {
        let cluster = self.lasting.cluster.as_ref();
        cluster.map_or_else(|| mpsc::channel(1).1, Cluster::reloads)
    }

    /// Takes another static configuration. What cannot be done stays as it was, is logged, and given back.
    pub(crate) async fn reload(&mut self, configuration: StaticConfiguration) -> Vec<String> {
        let configuration = Arc::new(configuration);
        if configuration.cluster != self.configuration.cluster {
            tracing::warn!("a change of cluster counts after a restart");
        }
        let refused =
            self.reload_entry_points(&with_entry_points(&configuration, &self.asked)).await;
        self.monitoring.change(&configuration, &self.lasting, &self.data_plane).await;
        self.lasting.keep_records(&configuration);
        self.lasting.let_edit(&configuration).await;
        self.control.apply(control_settings(
            &configuration,
            &self.own_providers,
            &self.lasting,
            &self.monitoring,
            &self.data_plane,
        ));
        is_in_force(&configuration, self.lasting.state.subscribe()).await;
        self.configuration = configuration;
        refused
    }

    /// Waits until providers ask for other entry points than before.
    pub(crate) async fn others_asked(&self) {
        let mut state = self.lasting.state.subscribe();
        if state.wait_for(|state| state.asked != self.asked).await.is_err() {
            std::future::pending().await
        }
    }

    /// Opens the entry points that providers ask for, and closes those that they do not need any more.
    pub(crate) async fn open_asked(&mut self) {
        self.asked = Arc::clone(&self.state().asked);
        self.reload_entry_points(&with_entry_points(&self.configuration, &self.asked)).await;
    }

    /// Lets the providers read everything again.
    pub(crate) fn reload_providers(&self) {
        self.control.reload();
    }

    /// Opens files again that were rotated.
    pub(crate) fn reopen_files(&self) {
        self.monitoring.reopen_files();
    }

    /// Ends gracefully: ping says so at once, new requests are taken for the time that the life
    /// cycle allows, and those under way are finished. Gives the number of connections that were
    /// still open at the end.
    pub(crate) async fn end(mut self) -> usize {
        self.lasting.terminating.begin();
        let hooks = self.configuration.hooks.clone();
        self.duty.give_up(hooks.as_ref()).await;
        if let Some(cluster) = &self.lasting.cluster {
            cluster.end();
        }
        let life_cycles =
            || self.configuration.entry_points.values().map(|entry| &entry.transport.life_cycle);
        let accept = life_cycles().map(|cycle| cycle.request_accept_grace_timeout.as_std()).max();
        let grace = life_cycles().map(|cycle| cycle.grace_time_out.as_std()).max();
        let accept = accept.unwrap_or_default();
        if !accept.is_zero() {
            tracing::info!("new requests are accepted for {accept:?}");
            tokio::time::sleep(accept).await;
        }
        // Streams of events would never end by themselves.
        self.lasting.journal.close();
        let left = self.data_plane.drain(grace.unwrap_or_default()).await;
        if left > 0 {
            self.data_plane.cut().await;
        }
        self.control.end().await;
        self.monitoring.end().await;
        hooks::run(hooks.as_ref(), "postDrain", |hooks| &hooks.post_drain).await;
        left
    }

    /// The listening sockets, by the names that other processes know.
    pub(crate) fn sockets(&self) -> io::Result<Vec<Named>> {
        self.with_http3(self.data_plane.http3_sockets()?)
    }

    /// The same for a process that takes over.
    pub(crate) fn sockets_for_next(&self) -> io::Result<Vec<Named>> {
        self.with_http3(self.data_plane.http3_sockets_for_next()?)
    }

    fn with_http3(&self, http3: Vec<(Arc<str>, Http3Sockets)>) -> io::Result<Vec<Named>> {
        let sockets = self.data_plane.sockets()?.into_iter();
        let sockets = sockets.map(|(listener, socket)| (descriptors::name(&listener), socket));
        let http3 =
            http3.into_iter().flat_map(|(it, sockets)| descriptors::name_http3(&it, sockets));
        Ok(sockets.chain(http3).collect())
    }

    /// Ends what is under way after another process has taken over.
    pub(crate) async fn retire(mut self) {
        if let Some(cluster) = &self.lasting.cluster {
            cluster.leave();
        }
        self.lasting.journal.close();
        self.control.rest();
        // The other process reads the datagrams of all clients. What servers send still goes out from here.
        let is_udp = |it: &&EntryPointSettings| it.listener().transport == Transport::Udp;
        self.entry_points.values().filter(is_udp).for_each(|it| self.data_plane.close(&it.name));
        self.data_plane.hand_on_http3();
        let left = self.data_plane.drain(RETIRE_TIME).await;
        // Long downloads and websockets need no providers.
        self.control.end().await;
        if left > 0 {
            self.data_plane.drain(RETIRE_TIME_MAX).await;
        }
        self.monitoring.end().await;
    }
}

/// Gives a control node's configuration to data nodes, or gets that of a data node.
async fn follow_cluster(
    cluster: &Cluster,
    configuration: &StaticConfiguration,
    lasting: &ProcessState,
) -> Option<(watch::Receiver<Arc<Vec<RemoteConfiguration>>>, Arc<RemoteDesks>)> {
    let (state, challenges) = (lasting.state.subscribe(), &lasting.challenges);
    if !cluster.is_data() {
        if cluster.has_peers() {
            tokio::spawn(server_overrides::share(cluster.clone(), state.clone()));
            tokio::spawn(data_node::offer(cluster.clone(), state, Arc::clone(challenges)));
            let desks = Arc::clone(&lasting.on_demand);
            cluster.hand_out(Arc::new(move |question: String| {
                let desks = Arc::clone(&desks);
                Box::pin(async move { desks.hand_out(&question).await })
            }));
        }
        return None;
    }
    let state_directory = std::env::var("STATE_DIRECTORY").ok();
    let data_dir = configuration.effective_data_dir(state_directory.as_deref());
    let own = DataNode::start(cluster, &data_dir, challenges).await;
    let given = (own.given(), own.desks());
    tokio::spawn(own.follow(state));
    Some(given)
}

/// What the control plane does under a configuration.
fn control_settings(
    configuration: &Arc<StaticConfiguration>,
    own_providers: &[Arc<dyn Provider>],
    lasting: &ProcessState,
    monitoring: &Monitoring,
    data_plane: &Arc<DataPlane>,
) -> control::Settings {
    let mut providers = own_providers.to_vec();
    if lasting.given.is_none() {
        providers.extend(providers::from_static(configuration));
    }
    if configuration.providers.rest.is_some() {
        providers.push(Arc::new(RestProvider::new(lasting.put.subscribe())));
    }
    if let Some(provider) = AcmeProvider::new(configuration, lasting.acme_links()) {
        providers.push(Arc::new(provider));
    }
    if let Some(provider) = TailscaleProvider::new(configuration, lasting.state.subscribe()) {
        providers.push(Arc::new(provider));
    }
    if let Some(provider) = OcspProvider::new(configuration, lasting.state.subscribe()) {
        providers.push(Arc::new(provider));
    }
    control::Settings {
        static_configuration: Arc::clone(configuration),
        built_in: internal::built_in(configuration, lasting, monitoring.metering(), data_plane),
        providers,
        given: lasting.given.clone(),
        notices: Some(lasting.notices.subscribe()),
    }
}

/// The entry points of a configuration that can be served.
fn wanted(
    configuration: &StaticConfiguration,
    lasting: &ProcessState,
) -> impl Iterator<Item = (String, Result<EntryPointSettings, String>)> {
    configuration.entry_points.iter().map(|(name, entry_point)| {
        let mut settings = entry_points::settings(name, entry_point, &configuration.global);
        if let Ok(settings) = &mut settings
            && entry_points::has_challenges(name, configuration)
        {
            settings.http.challenges = Some(Arc::clone(&lasting.challenges));
        }
        if let Ok(settings) = &mut settings
            && entry_points::has_on_demand(configuration)
        {
            settings.on_demand = Some(OnDemand(lasting.on_demand.clone()));
        }
        if let (Ok(settings), Some(desks)) = (&mut settings, &lasting.remote_demand) {
            settings.on_demand = Some(OnDemand(desks.clone()));
        }
        (name.clone(), settings)
    })
}

/// Gives the sockets that systemd has opened to the entry points of their names, or else of their ports. Gives the ports.
fn inherit_sockets(
    data_plane: &DataPlane,
    entry_points: &BTreeMap<String, EntryPointSettings>,
) -> Vec<HeldPort> {
    let sockets = systemd::sockets();
    let names: Vec<String> = sockets.iter().map(|(name, _)| name.clone()).collect();
    let mut held = Vec::new();
    for (name, socket) in sockets {
        let Some(opened) = descriptors::listener(&name, &socket) else { continue };
        let address = getsockname(&socket).ok().and_then(|it| SocketAddr::try_from(it).ok());
        let port = address.map(|address| address.port());
        let fitting =
            || entry_points.values().filter(|it| it.listener().transport == opened.transport);
        let by_port = || fitting().find(|it| Some(it.address.port()) == port);
        let by_name = || fitting().find(|it| *it.name == *name);
        // All sockets of a unit have its name.
        let is_own_name = names.iter().filter(|other| **other == name).count() == 1;
        let found =
            if is_own_name { by_name().or_else(by_port) } else { by_port().or_else(by_name) };
        if let Some(entry_point) = found {
            // Whoever names an entry point means it wherever it listens.
            match *entry_point.name == *name {
                true => data_plane.give(entry_point.listener(), socket),
                false => data_plane.lend(entry_point.listener(), socket),
            }
            tracing::info!("entry point {:?} uses the socket of systemd", entry_point.name);
        }
        held.extend(
            port.filter(|_| opened.transport == Transport::Tcp).map(|port| HeldPort { name, port }),
        );
    }
    held
}

/// The ports of entry points for TCP, and their names.
fn ports(entry_points: &BTreeMap<String, EntryPointSettings>) -> Vec<(&str, u16)> {
    let tcp = entry_points.values().filter(|it| it.listener().transport == Transport::Tcp);
    tcp.map(|it| (&*it.name, it.address.port())).collect()
}

/// What went wrong, and what may help.
fn explain(error: &OpenError, settings: &EntryPointSettings) -> String {
    let hint = match error.source.kind() {
        io::ErrorKind::AddrInUse => {
            let is_udp = error.transport == Transport::Udp;
            let holder =
                system::holder_of_port(settings.address, is_udp).unwrap_or_else(|command| {
                    format!("another program listens there; this shows which: {command}")
                });
            return format!("{error} ({holder})");
        }
        io::ErrorKind::PermissionDenied if error.address.port() < 1024 => {
            " (ports below 1024 need root or the capability CAP_NET_BIND_SERVICE)"
        }
        io::ErrorKind::AddrNotAvailable => " (no interface of this machine has that address)",
        _ => "",
    };
    format!("{error}{hint}")
}

/// Requests under way have the providers' names looked up for so long.
const RETIRE_TIME: Duration = Duration::from_secs(10);
const RETIRE_TIME_MAX: Duration = Duration::from_secs(24 * 60 * 60);
