//! The control plane: what providers deliver becomes what the data plane serves.
//!
//! [`Control`] runs providers, each supervised on its own. It merges what they say, throttles it,
//! gives every object its qualified name, applies what entry points add, keeps the last good version
//! of what is broken, compiles, and hands a snapshot to the [`SnapshotPublisher`]. It also does what
//! needs a clock or the network off the request path: names of servers become addresses, servers are
//! asked for their health, files that the configuration names are watched. It knows neither the data
//! plane nor any provider. [`evaluate`] does the same for configurations at rest, starting nothing.

mod advice;
mod aggregate;
mod asked;
mod built_in;
mod certificate_state;
mod control;
mod evaluate;
mod grouped_findings;
mod health;
mod kept;
mod live;
mod names;
mod origins;
mod remote_configuration;
mod report;
mod resolve;
mod retry;
mod state;
#[cfg(test)]
mod testing;
mod throttle;

pub use self::asked::with_entry_points;
pub use self::built_in::BuiltIn;
pub use self::certificate_state::{CertificateDesk, CertificateState, DemandCounts, Progress};
pub use self::control::{Control, Settings, SnapshotPublisher};
pub use self::evaluate::{Evaluated, evaluate};
pub use self::grouped_findings::condensed;
pub use self::kept::in_words;
pub use self::origins::Origins;
pub use self::remote_configuration::{
    Downgraded, Format, Given, InForce, RemoteConfiguration, Sources, downgrade, modified,
    read_providers, unknown_section, write_providers,
};
pub use self::state::State;
