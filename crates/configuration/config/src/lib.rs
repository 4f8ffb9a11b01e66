//! Configuration types, and their decoding from files, flags and environment variables.
//!
//! Every source (YAML, TOML, JSON, flags, environment) is parsed into one tree with source
//! locations ([`located_tree::ConfigTreeNode`]). One decoder turns that tree into typed
//! configuration and reports each error with file, line and column. This crate opens no sockets,
//! reads no clock and does not implement the options: the crates that use these types do.
//!
//! Start at the options, in `static_config/` and `dynamic/`.
//!
//! - Parsing into the tree: `parse/`, `flags.rs`, `env.rs`, `labels/`
//! - Decoding: `decode/`, `decode_dynamic/`, `load_static.rs`, `unknown_key.rs`
//! - The one deserializer for trees, JSON and the option schema: `decode/deserializer.rs`
//! - Environment variables in the static file: `load_static/expand_env.rs`; a systemd unit's are
//!   read in `crates/app/lifecycle/src/systemd_environment.rs`
//! - Options that take keywords: `keyword.rs`, `keyword_enums.rs`
//! - Diagnostics: `diagnostic.rs`, `diagnostic_codes.rs`, `diagnostic_cause.rs`
//! - What other crates know about a middleware: `dynamic/middlewares/kinds.rs` has a row per kind,
//!   `dynamic/middlewares/chain_effects.rs` knows members and paths, `secret_visitor.rs` finds
//!   secrets and file names
//! - The one model of access control: `protection/`; the rule parser: `crates/base/rule_language/`
//! - What an editor or a Docker host with a hostname limit may write: `host_limit/`
//! - The lines of a `usersFile`: `users_file.rs`
//! - The JSON that nodes exchange: `wire_format/`
//! - Secret redaction: `redact/typed.rs` decides by option type; `config_edit` applies it to text

#[macro_use]
mod section_macro;

mod confusables;
pub mod decode;
pub mod decode_dynamic;
pub mod diagnostic;
mod diagnostic_cause;
pub mod diagnostic_codes;
mod diagnostic_object;
pub mod duration;
pub mod dynamic;
mod editable_name;
pub mod env;
pub mod flags;
mod flat_keys;
pub mod host_limit;
mod key_indices;
mod keyword;
pub mod keyword_enums;
pub mod labels;
pub mod line_nesting;
pub mod load_static;
pub mod located_tree;
mod object_kind;
pub mod parse;
pub mod protection;
pub mod provider_files;
pub mod qualified_names;
pub mod redact;
pub mod secret_resource_refs;
pub mod secret_visitor;
pub mod source_span;
pub mod stable_encoding;
pub mod static_config;
mod unknown_key;
pub mod users_file;
pub mod wire_format;

pub use diagnostic::{Diagnostic, Severity, SourceLocation};
pub use diagnostic_cause::{Cause, FileError};
pub use diagnostic_object::{DiagnosticObject, DiagnosticObjectKind};
pub use duration::Duration;
pub use editable_name::validate_editable_name;
pub use keyword::{Keyword, KeywordSet};
pub use redact::{is_private_content, is_secret_name, redacted_rule, redacted_url};
pub use unknown_key::UnknownKey;
pub use util::suggest;

/// The `User-Agent` of requests that Ferrovia originates. Bot protection and some APIs reject
/// requests without one.
pub const USER_AGENT: &str = concat!("Ferrovia/", env!("CARGO_PKG_VERSION"));
