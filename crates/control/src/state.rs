//! What the API and the command line read of the control plane.

use std::sync::Arc;
use std::time::SystemTime;

use config::Diagnostic;
use config::static_config::StaticConfiguration;
use provider::{EntryPoints, ProviderState, Update};
use routing::compile::Runtime;

use crate::Origins;
use crate::remote_configuration::InForce;

/// The configuration in force, how its objects fare and what is wrong with it. Replaced as a whole
/// whenever something changed.
#[derive(Clone, Debug, Default)]
pub struct State {
    /// All HTTP objects. One that is broken but whose last good version is in service has the
    /// status `warning`, is shown as written and says why in its errors.
    pub runtime: Arc<Runtime>,
    /// Everything there is to say about the configuration, providers' findings first.
    pub diagnostics: Arc<[Diagnostic]>,
    /// Where the objects stand.
    pub origins: Origins,
    /// The number of the snapshot that was published last; 0: none yet.
    pub generation: u64,
    /// When it was published.
    pub published: Option<SystemTime>,
    /// Something is in force that a program which starts now would not have: its last good version.
    pub has_last_good: bool,
    /// A source has something that cannot be read, which may be all of it.
    pub lacks_parts: bool,
    /// In the order of the settings.
    pub providers: Vec<ProviderState>,
    pub static_configuration: Arc<StaticConfiguration>,
    /// What providers have said that is in force.
    pub updates: Arc<[Arc<Update>]>,
    /// Entry points that providers ask for, beside those of the static configuration.
    pub asked: Arc<EntryPoints>,
    /// For other nodes; see [`State::given`].
    pub evaluated: InForce,
}
