//! The binary under test.

use std::process::Command;

use testkit::proxy_builder::ProxyBuilder;
use testkit::running_proxy::RunningProxy;

/// `FERROVIA_TEST_BINARY` names another build, such as the static one.
pub(crate) const BINARY: &str = match option_env!("FERROVIA_TEST_BINARY") {
    Some(path) => path,
    None => env!("CARGO_BIN_EXE_ferrovia"),
};

/// Returns a builder that starts the proxy.
pub(crate) fn ferrovia() -> ProxyBuilder {
    ProxyBuilder::new(BINARY)
}

/// Returns a command, for subcommands and for tests of the standard streams.
pub(crate) fn ferrovia_command() -> Command {
    Command::new(BINARY)
}

/// Returns a command that inherits no variable but `SSL_CERT_FILE`. On a machine without trusted CAs,
/// `scripts/test` sets that, so that Ferrovia has no warning about them.
pub(crate) fn isolated_ferrovia_command() -> Command {
    let mut command = ferrovia_command();
    command.env_clear().envs(std::env::vars_os().filter(|(name, _)| name == "SSL_CERT_FILE"));
    command
}

/// Starts the proxy with the default settings, and waits for the router `r` of `routes`.
#[track_caller]
pub(crate) fn start_proxy(routes: &str) -> RunningProxy {
    ferrovia().routes(routes).start()
}
