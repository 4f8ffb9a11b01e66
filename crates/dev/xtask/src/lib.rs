//! Placeholder library. The development commands are built as the example `xtask`, because
//! `cargo install --git` would otherwise find two binaries.
//!
//! Start at `main.rs`, which lists the commands.
//!
//! - Project rules: `tidy.rs`, `import_cycles.rs`, `text_decisions.rs`, `doc_links.rs`,
//!   `shared_build.rs`
//! - Generated files: `reference/`
//! - Comparisons with other proxies: `record_replay.rs`, `seclang_diff/`, `ingress_nginx_diff/`,
//!   `import_fuzz/`, `spellings/`
//! - Measurements: `bench/`, `idle_usage.rs`
//! - Robustness: `soak/`, `faults/`, `claims/`, `chaos/`, `sites/`, `simulate.rs`, `pairs/`,
//!   `conformance/`
