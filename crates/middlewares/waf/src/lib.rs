//! A web application firewall (WAF) engine for ModSecurity's SecLang.
//!
//! [`CompiledRules`] are compiled once, from strings rather than files. A [`Transaction`] takes a
//! request and its response, and reports which rules matched. The crate uses no sockets, files or
//! clock, and knows nothing about the proxy.
//!
//! Start at `transaction/`, which evaluates the rules.
//!
//! - Parsing, rule loading and prefilter: `seclang/`, `rules/`, `scan/`
//! - Operators, transformations and body parsers: `operator/`, `transform/`, `body/`
//! - Persistent collections: `collection_store.rs`; its lock is in
//!   `crates/middlewares/middleware/src/waf/collections.rs`
//! - Path patterns of `allow` and `bodyLimits`: `path_pattern.rs`
//! - The middleware: `crates/middlewares/middleware/src/waf/`
//! - Comparison with ModSecurity: `crates/dev/xtask/src/seclang_diff/`

mod body;
mod collection_store;
mod engine_mode;
mod error;
mod exclusion_scope;
mod macro_string;
mod memory_budget;
mod operator;
mod path_pattern;
mod rules;
mod scan;
mod seclang;
mod transaction;
mod transform;
mod variable;
mod xpath;

pub use body::is_unambiguous_content_type;
pub use collection_store::{CollectionScope, CollectionStore, SharedCollections};
pub use engine_mode::EngineMode;
pub use error::RuleDiagnostic;
pub use exclusion_scope::ExclusionScope;
pub use path_pattern::{PathPattern, Spelling};
pub use rules::{
    BodyLimit, BodyLimitAction, CompiledRules, LIMIT_EXCEEDED_ID, RuleExclusion, RuleFileLoader,
    RuleSelector, RuleSetOptions, RuleSource,
};
pub use transaction::{
    Environment, Intervention, NOT_INSPECTED, RuleMatch, Transaction, TransactionLimits,
    TransactionReport, UNPARSED_BYTES_MAX,
};
