//! The provider interface, and the supervisor that runs providers.
//!
//! A [`Provider`] publishes the configuration of its sources. A [`ProviderSupervisor`] keeps it
//! running, retains the last known good version of each source, and merges them into one
//! [`MergedProviderConfig`]. A [`remote_source`] watches a remote source. This crate does not know
//! how the configuration is used.
//!
//! Start at `provider.rs`.
//!
//! - Running and restarting providers: `supervisor.rs`
//! - The memory that a reload needs: `reload_size.rs`
//! - Merging their sources: `sources/`
//! - Conflicting names in labels, tags and files: `sources/conflicts/`, `service_identity.rs`
//! - Crashed and unhealthy instances: `failed_instance.rs`, `container_history.rs`
//! - Catalog and key-value providers: `RemoteSource` in `remote_source.rs`

mod catch_panic;
mod container_history;
mod context;
mod failed_instance;
mod file_error_hints;
mod host_regexp;
mod local_sources;
mod pausable_clock;
mod provider;
pub mod reload_size;
pub mod remote_source;
mod service_identity;
mod sources;
mod status;
mod supervisor;

pub use self::catch_panic::{catch_panic, catch_panic_async, panic_message};
pub use self::container_history::{ContainerEvent, ContainerHistory, ContainerPhase};
pub use self::context::{ProviderContext, ProviderSignal};
pub use self::failed_instance::{FailedInstance, InstanceFailure};
pub use self::file_error_hints::add_fix_hint;
pub use self::host_regexp::host_regexp;
pub use self::local_sources::{LastGoodSource, LocalSources, UnloadedFile};
pub use self::pausable_clock::{now, sleep_until};
pub use self::provider::{
    ConfigFragment, DuplicateNamePolicy, EntryPointsByName, FAIL_CLOSED_SERVICE, Provider,
    ProviderEq, ProviderFuture, UnmergedProviderConfig, WITHOUT_ADDRESS_SUFFIX,
};
pub use self::service_identity::{ObjectOwners, ServiceIdentity};
pub use self::sources::{
    ConflictingSources, MergedProviderConfig, ObjectLocations, SourceSet, without_invalid_objects,
};
pub use self::status::{ProviderHealth, ProviderStatusReport};
pub use self::supervisor::ProviderSupervisor;
