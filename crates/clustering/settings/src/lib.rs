//! The settings that owners change in the dashboard (docs/settings.md).
//!
//! A [`Section`] has named entries, such as notification destinations. Each is one record of the
//! replicated store, so control nodes share it and backups contain it. Values are literal strings:
//! this crate never interprets one, and a section must not treat one as a path or a template.
//!
//! Start at `store.rs`.
//!
//! - The fields of a section: `schema.rs`
//! - Validation, and the rules for secrets: `entry.rs`

mod entry;
mod schema;
mod store;
#[cfg(test)]
mod tests;

pub use self::entry::Entry;
pub use self::schema::{EntryKind, Field};
pub use self::store::{EntryChange, Section, SettingsError, SettingsStore};
