//! The rules for authors of configuration that are limited to some hostnames: editors with `hosts`,
//! and Docker hosts with `hostnames`.

pub mod allowlist;

pub use rule_language::{pattern_covers_host, patterns_overlap};
