//! The interpreter. [`phases`] has the order of nginx's phases; the other modules implement them on
//! the state in [`state`].

mod access;
mod client_inputs;
mod client_tests;
mod direct_pass;
mod error_pages;
mod files;
mod host;
mod maps;
mod page;
mod pass;
mod phases;
mod request_headers;
mod request_variables;
mod response;
mod script;
mod snippet;
mod ssi;
mod ssi_scanner;
mod state;
mod upstream_response;
mod variables;

pub use self::direct_pass::{DirectLocation, DirectPass, PendingResponse};
pub use self::host::{Host, PageBuffer, PassPurpose, now_or_never};
pub use self::request_variables::RequestVariable;
pub use self::snippet::SnippetRun;
