//! Reads a control node's active configuration after each change, and commits it for data nodes.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use cluster::{
    Cluster, ConfigObject, LoadedFiles, ProviderOutput, Revision, SourceKind, split_object_key,
};
use control::{ControlPlaneState, FragmentExporter, WireFormatVersion, fragment_keys};
use exchange::AcmeHttpChallenges;
use serde_json::{Value, json};
use tasks::spawn_blocking;
use tokio::sync::watch;

use super::{FILE_CHECK_INTERVAL, objects};
use crate::peer_catalogs;

/// Runs for the life of the process. It also runs without data nodes, because the first one needs
/// to know which control node has missed a change. `lacks_own_files` returns `true` if the editor
/// has supplied all files. `local_roots` returns [`ProviderOutput::local_roots`].
pub async fn run_publisher(
    cluster: Cluster,
    mut state: watch::Receiver<Arc<ControlPlaneState>>,
    challenges: Arc<AcmeHttpChallenges>,
    lacks_own_files: impl Fn(&ControlPlaneState) -> bool,
    local_roots: impl Fn() -> BTreeMap<String, bool>,
) {
    let mut last = None::<Read>;
    let mut abstentions = None;
    loop {
        let current = Arc::clone(&state.borrow_and_update());
        // The objects of a provider that has not delivered would count as deleted.
        let is_complete = current.generation > 0
            && current.readiness.is_configured()
            && silent_providers(&current).next().is_none();
        let inputs = Inputs::new(&current, &challenges, local_roots());
        if is_complete && !last.as_ref().is_some_and(|it| it.is_current(&inputs)) {
            let lacks_files = lacks_own_files(&current);
            let (current, head) = (Arc::clone(&current), cluster.head_revision());
            last = spawn_blocking(move || {
                last.unwrap_or_default().repeat(&current, &head, inputs, lacks_files)
            })
            .await
            .ok();
            if let Some(read) = &last {
                cluster.commit_output(Arc::clone(&read.output)).await;
            }
        } else if last.is_none() && current.generation > 0 {
            let providers: BTreeSet<_> =
                silent_providers(&current).chain(inputs.failing_providers).collect();
            if abstentions.replace(providers.clone()).as_ref() != Some(&providers) {
                cluster.abstain(providers).await;
            }
        }
        peer_catalogs::announce(&cluster, &current, is_complete);
        tokio::select! {
            changed = state.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(FILE_CHECK_INTERVAL) => {}
        }
    }
}

fn silent_providers(state: &ControlPlaneState) -> impl Iterator<Item = String> {
    let names = state.providers.iter().map(|provider| &provider.name);
    let silent =
        names.filter(|name| !state.updates.iter().any(|update| update.is_delivery_of(name)));
    silent.map(ToString::to_string)
}

/// What a read depends on, apart from files.
#[derive(Default, PartialEq)]
struct Inputs {
    generation: u64,
    address_lists_version: u64,
    thumbprints: BTreeMap<String, Arc<str>>,
    seeds: Vec<[u8; 32]>,
    failing_providers: BTreeSet<String>,
    failed_files: BTreeSet<String>,
    unseen_hosts: BTreeSet<String>,
    outdated_keys: BTreeSet<String>,
    local_roots: BTreeMap<String, bool>,
}

impl Inputs {
    fn new(
        state: &ControlPlaneState,
        challenges: &AcmeHttpChallenges,
        local_roots: BTreeMap<String, bool>,
    ) -> Self {
        let failing = state.providers.iter().filter(|it| it.error().is_some()).map(|it| &it.name);
        // In a catalog, one invalid service must not hold back the others.
        let partial = state.updates.iter().filter(|update| {
            SourceKind::of(&update.provider) != SourceKind::Catalog
                && update.source_failures().next().is_some()
        });
        let files = state.updates.iter().filter(|update| &*update.provider == "file");
        let failed_files = files.flat_map(|update| update.source_failures()).map(|failure| {
            failure.place.as_ref().map_or(&*failure.message, |place| &place.file).to_owned()
        });
        let outdated = state.updates.iter().flat_map(|update| {
            let sources = update.outdated_sources.iter();
            sources.flat_map(|source| fragment_keys(&update.provider, &source.configuration))
        });
        Self {
            unseen_hosts: state.updates.iter().flat_map(|it| it.unseen_hosts.clone()).collect(),
            outdated_keys: outdated.collect(),
            local_roots,
            failed_files: failed_files.collect(),
            generation: state.generation,
            address_lists_version: state.address_lists.export_version(),
            thumbprints: challenges
                .thumbprints()
                .iter()
                .map(|(host, it)| (host.clone(), Arc::clone(it)))
                .collect(),
            seeds: tls::shared_ticket_seeds(),
            failing_providers: failing
                .chain(partial.map(|it| &it.provider))
                .map(ToString::to_string)
                .collect(),
        }
    }
}

#[derive(Default)]
struct Read {
    inputs: Inputs,
    exporter: FragmentExporter,
    /// The referenced files that this process has read at any time.
    read_files: BTreeSet<String>,
    /// The same for the files of address lists, if they had entries.
    read_lists: BTreeSet<String>,
    output: Arc<ProviderOutput>,
}

impl Read {
    fn is_current(&self, inputs: &Inputs) -> bool {
        self.inputs == *inputs && self.exporter.file_versions.are_current()
    }

    /// Blocks on file reads.
    fn repeat(
        mut self,
        state: &ControlPlaneState,
        head: &Revision,
        inputs: Inputs,
        lacks_files: bool,
    ) -> Self {
        self.exporter.update(state);
        let mut settings = json!({
            "format": WireFormatVersion::CURRENT,
            "seeds": inputs.seeds,
            "on_demand": state.on_demand_resolvers(),
        });
        let address_lists = state.address_lists.export();
        // Control nodes vote on the hash of these settings, whose format omits an empty section.
        if !address_lists.is_empty() {
            settings[ADDRESS_LISTS] = json!(address_lists);
        }
        let mut objects =
            objects::collect(&self.exporter, &settings, &inputs.thumbprints, self.output.objects());
        remove_borrowed(&mut objects, state);
        let accounts: BTreeSet<_> = inputs.thumbprints.values().collect();
        let names =
            state.runtime.certificates.as_ref().map(|it| it.challenge_names()).unwrap_or_default();
        let mut output = ProviderOutput::new(objects);
        output.ready_challenges = json!({"accounts": accounts, "names": names});
        let providers = state.providers.iter().map(|provider| provider.name.to_string());
        output.configured_providers = providers.collect();
        output.borrowed_providers =
            state.borrowed_configs.iter().map(|copy| copy.provider.clone()).collect();
        output.failing_providers = &inputs.failing_providers | &output.borrowed_providers;
        output.unseen_hosts.clone_from(&inputs.unseen_hosts);
        output.outdated_keys.clone_from(&inputs.outdated_keys);
        output.unread_keys = self.find_unread_keys(state, head);
        output.local_roots.clone_from(&inputs.local_roots);
        output.read_at = util::unix_seconds(SystemTime::now()).cast_signed();
        output.files = self.load_files(state, &inputs, lacks_files);
        Self { inputs, output: Arc::new(output), ..self }
    }

    /// Returns [`ProviderOutput::unread_keys`]. A file that vanishes later is a revocation.
    fn find_unread_keys(&mut self, state: &ControlPlaneState, head: &Revision) -> BTreeSet<String> {
        let mut missing = Vec::from_iter(self.exporter.missing_files.iter().cloned());
        let files = self.exporter.file_versions.existing_files();
        let mut files = BTreeSet::from_iter(files.map(|it| it.to_string_lossy().into_owned()));
        missing.iter().for_each(|(file, _)| _ = files.remove(file));
        self.read_files.extend(files);
        missing.retain(|(file, _)| !self.read_files.contains(file));

        let lists = self.find_unread_lists(state, head).into_iter();
        missing.extend(lists.map(|file| (file, objects::envelope_key(ADDRESS_LISTS))));

        let is_first_read = self.inputs.generation == 0;
        for file in BTreeSet::from_iter(missing.iter().filter(|_| is_first_read).map(|it| &it.0)) {
            tracing::warn!(
                file,
                "this node abstains for a file that it has started without; data nodes keep their \
                 copy while another control node has it"
            );
        }
        missing.into_iter().flat_map(|(file, key)| [objects::file_key(&file), key]).collect()
    }

    /// Returns the files of address lists for which this node abstains. All lists are one object, so
    /// a node with any other difference from the head does not abstain: that could be a revocation.
    fn find_unread_lists(&mut self, state: &ControlPlaneState, head: &Revision) -> Vec<String> {
        let lists = &state.address_lists;
        self.read_lists.extend(lists.usable_files());
        let mut unread = lists.missing_files();
        unread.retain(|file| !self.read_lists.contains(file));
        if unread.is_empty() {
            return unread;
        }
        let committed = head.object(&objects::envelope_key(ADDRESS_LISTS));
        let committed = committed.and_then(|it| serde_json::from_slice::<Value>(it.content()).ok());
        let differs = |it: Value| !lists.differs_only_in(&it[ADDRESS_LISTS], &unread);
        if committed.is_some_and(differs) { Vec::new() } else { unread }
    }

    fn load_files(
        &self,
        state: &ControlPlaneState,
        inputs: &Inputs,
        has_only_edited_files: bool,
    ) -> LoadedFiles {
        let mut files = LoadedFiles::default();
        let Some(update) = state.updates.iter().find(|update| &*update.provider == "file") else {
            return files;
        };
        let root = update.local_sources.as_ref().map_or(Path::new(""), |local| &local.root);
        for source in update.locations.resolved_sources().filter(|source| !source.file().is_empty())
        {
            let path = Path::new(&**source.file());
            files.add(
                &path.strip_prefix(root).unwrap_or(path).to_string_lossy(),
                source.text().map_or("", |text| text),
                fragment_keys(&update.provider, &source.configuration),
            );
        }
        files.failed.clone_from(&inputs.failed_files);
        files.has_none_deployed = has_only_edited_files || files.is_empty();
        // The editor deletes its own last file on purpose.
        let was_emptied = files.is_empty() && !self.output.files.has_none_deployed;
        let is_first_read = self.inputs.generation == 0;
        files.may_have_vanished = was_emptied || is_first_read && files.has_none_deployed;
        files
    }
}

/// A borrowed object is never committed: the cluster may have replaced it meanwhile.
fn remove_borrowed(objects: &mut HashMap<String, ConfigObject>, state: &ControlPlaneState) {
    for update in state.updates.iter() {
        if state.borrowed_configs.iter().all(|copy| *copy.provider != *update.provider) {
            continue;
        }
        objects.retain(|key, _| split_object_key(key).0 != &*update.provider);
        let [options, store] = ProviderOutput::DEFAULT_TLS_KEYS;
        if update.configuration.tls.options.contains_key("default") {
            objects.remove(options);
        }
        if update.configuration.tls.stores.contains_key("default") {
            objects.remove(store);
        }
    }
}

const ADDRESS_LISTS: &str = "address_lists";
