//! Moves a benchmark into its own namespaces, after it has found or installed its proxies.

use anyhow::{Context, Result, ensure};

use crate::cli_args::Options;
use crate::compared_proxies::{InstalledProxy, ProxyKind};
use crate::external_programs::{find_or_build_ferrovia, raise_fd_limit, require};
use crate::{lossy_link, namespaces};

/// Takes the last options, `--peers` and `--ferrovia`, and calls `measure` in a child process.
pub(super) fn run(
    mut options: Options,
    supported: &[ProxyKind],
    measure: impl FnOnce(&[InstalledProxy]) -> Result<()>,
) -> Result<()> {
    let kinds = options.take_list("--peers", "proxy", supported, |it, name| it.name() == name)?;
    let binary = options.take_path("--ferrovia")?;
    let is_isolated = options.take_flag("--isolated");
    options.finish()?;
    require("ip", "iproute2")?;
    require("nft", "nftables")?;
    let binary = find_or_build_ferrovia(binary.as_deref(), "release")?;
    let find = |kind| match kind {
        ProxyKind::Ferrovia => InstalledProxy::find_or_build_ferrovia(Some(&binary), "release"),
        // Installing needs the host's network.
        _ if is_isolated => InstalledProxy::find_existing(kind).context(kind.name()),
        _ => InstalledProxy::find_or_install(kind).context(kind.name()),
    };
    let proxies = kinds.into_iter().map(find).collect::<Result<Vec<_>>>()?;
    if !is_isolated {
        let mut command = namespaces::rerun_command()?;
        let status = command.args(["--isolated", "--ferrovia"]).arg(&binary).status();
        ensure!(status.context("setpriv")?.success(), "the run failed");
        return Ok(());
    }
    lossy_link::set_up_loopback()?;
    raise_fd_limit(super::OPEN_FILES_LIMIT)?;
    for proxy in &proxies {
        println!("{proxy}");
    }
    measure(&proxies)
}
