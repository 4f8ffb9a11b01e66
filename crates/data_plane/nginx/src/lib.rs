//! nginx's configuration language: a parser, a compiler for one `server` block, and an interpreter
//! of nginx's request phases.
//!
//! `compile/table.rs` lists everything that is supported. Anything else makes its location deny all
//! requests, and becomes a [`Problem`]. The crate does no I/O: the interpreter reaches files,
//! services and middlewares through a [`Host`].
//!
//! Start at `run/phases.rs`, which runs a request.
//!
//! - Parser and compiler: `parse.rs`, `compile/`, `tree.rs`
//! - What a cache learns about the client: `run/client_inputs.rs`, `run/client_tests.rs`
//! - Locations that skip the interpreter: `run/direct_pass.rs`
//! - I/O of the `nginx` service: `crates/data_plane/proxy/src/http/nginx_host.rs`
//! - ingress-nginx snippets: `crates/middlewares/middleware/src/ingress_nginx/snippet/` drives
//!   `run/snippet.rs`; `compile/data_flow.rs` finds the variables that decide access

mod access_summary;
mod analysis;
mod compile;
mod media_types;
pub mod parse;
mod pattern;
mod run;
mod settings;
mod template;
mod tree;
pub mod units;
mod uri;

pub use self::access_summary::AccessSummary;
pub use self::analysis::{
    Analysis, LoadError, MiddlewareUse, Problem, ProblemEffect, SnippetError, UpstreamUse,
};
pub use self::compile::{SnippetSource, Support, analyze, directive_support, variable_names};
pub use self::media_types::standard_types;
pub use self::run::{
    DirectLocation, DirectPass, Host, PageBuffer, PassPurpose, PendingResponse, RequestVariable,
    SnippetRun, now_or_never,
};
pub use self::tree::Server;
