//! The command line of `ferrovia`. One table gives the parser, help, man page and completions.
//!
//! This crate runs no command and prints nothing. It passes the flags of the static configuration
//! through, and `config` decodes them.
//!
//! Start at `definition/mod.rs`, which lists the commands.
//!
//! - The table's types: `command.rs`, `flag.rs`
//! - Parsing: `invocation.rs` selects the command, and `parser.rs` fills `arguments.rs`
//! - Errors and suggestions: `error.rs`, `unknown_flag.rs`
//! - Derived output: `help.rs`, `man_page.rs`, `completion.rs`

mod arguments;
mod command;
mod completion;
mod definition;
mod error;
mod flag;
mod help;
mod invocation;
pub mod man_page;
mod parser;
mod unknown_flag;

pub use self::arguments::Arguments;
pub use self::command::Action;
pub use self::error::UsageError;
pub use self::invocation::Invocation;
