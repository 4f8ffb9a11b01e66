//! A web application firewall: rules in SecLang, compiled once, and transactions that they look at.
//!
//! [`Rules`] are made of texts, not of files. A [`Transaction`] takes what a client and a server sent and says what the
//! rules found. There are no sockets, no files and no clock here, and nothing of Ferrovia.

mod body;
mod budget;
mod error;
mod operator;
mod rules;
mod scan;
mod seclang;
mod transaction;
mod transform;
mod variable;

pub use error::Problem;
pub use rules::{Allowance, Engine, Library, Rules, Settings, Source};
pub use transaction::{Finding, Limits, Refusal, Report, TOO_MUCH, Transaction};
