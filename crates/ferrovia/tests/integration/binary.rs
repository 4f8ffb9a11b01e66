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

/// Starts the proxy with the default settings, and waits for the router `r` of `routes`.
#[track_caller]
pub(crate) fn start_proxy(routes: &str) -> RunningProxy {
    ferrovia().routes(routes).start()
}
