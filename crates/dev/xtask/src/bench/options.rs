//! The options of `cargo xtask bench`.

use std::path::PathBuf;

use anyhow::Result;

use super::workload::Workload;
use crate::cli_args::Options as Words;
use crate::compared_proxies::ProxyKind;

pub(crate) const USAGE: &str = "\
usage: cargo xtask bench [--only row,row] [--peers a,b] [--ferrovia PATH] [--seconds N] [--rounds N]
                         [--baseline PATH] [--dashboard]
       cargo xtask bench h3 [the same options]
       cargo xtask bench instructions [--help]
       cargo xtask bench middlewares [--help]
       cargo xtask bench tcp [--help]

  --only      rows to measure; default: all. `everyday` selects api, one-at-a-time, api-h1, token,
              forward-auth, post, api-tls-upstream, page-gzip, page-browser, api-gzip, image,
              page, chunked-page, closing-upstream,
              download-h2, download-h1, upload-h2, upload-h1, websocket and tls-memory.
              The others: http1, watched, watched-limit, tls, handshake, http2, grpc, http3,
              http3-streams, http3-handshake, http3-body1m, http3-body100m, http3-upload1m, body1m,
              upload1m, latency, reloads, cached, file1k, file100k, file1g, routers10k,
              routers10k-hostpath, routers10k-path, nginx-service, memory
  --peers     proxies to measure; default: ferrovia,haproxy,nginx,traefik,envoy,caddy
  --ferrovia  the binary to measure; default: built here with the profile `dist`
  --baseline  a second Ferrovia binary, which runs in the same rounds
  --dashboard enable the dashboard and metrics of Ferrovia and Traefik in the everyday rows
  --seconds   each proxy's time in a round; default 2
  --rounds    runs per row and proxy, interleaved; the median is reported; default 7
";

#[derive(Debug, PartialEq)]
pub(super) struct Options {
    pub(super) workloads: Vec<Workload>,
    pub(super) proxies: Vec<ProxyKind>,
    pub(super) ferrovia_binary: Option<PathBuf>,
    pub(super) baseline_binary: Option<PathBuf>,
    pub(super) has_dashboard: bool,
    /// Length of one run.
    pub(super) run_seconds: u64,
    /// Runs per row and proxy.
    pub(super) rounds: usize,
}

impl Options {
    /// Parses the options. `default_workloads` is the default set of rows.
    pub(super) fn parse(mut args: Words, default_workloads: &[Workload]) -> Result<Self> {
        let options = Self {
            workloads: args.take_list(
                "--only",
                "row",
                default_workloads,
                Workload::matches_name,
            )?,
            proxies: args
                .take_list("--peers", "proxy", &ProxyKind::ALL, |peer, name| peer.name() == name)?,
            ferrovia_binary: args.take_path("--ferrovia")?,
            baseline_binary: args.take_path("--baseline")?,
            has_dashboard: args.take_flag("--dashboard"),
            run_seconds: args.take_number("--seconds", 2, 60)?,
            rounds: args.take_number("--rounds", 7, 100)? as usize,
        };
        args.finish()?;
        Ok(options)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(line: &str, rows: &[Workload], peers: &[ProxyKind], run_seconds: u64, rounds: usize) {
        let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        let expected = Options {
            workloads: rows.into(),
            proxies: peers.into(),
            ferrovia_binary: None,
            baseline_binary: None,
            has_dashboard: false,
            run_seconds,
            rounds,
        };
        assert_eq!(
            Options::parse(Words::new(&words, USAGE), &Workload::all()).expect("options"),
            expected
        );
    }

    #[test]
    fn all_workloads_and_proxies_are_benchmarked_by_default() {
        check("", &Workload::all(), &ProxyKind::ALL, 2, 7);
    }

    #[test]
    fn flags_select_workloads_and_peers() {
        let line = "--only tls,http1,tls --peers=nginx --seconds 3 --rounds=1";
        check(line, &[Workload::Tls, Workload::Http1], &[ProxyKind::Nginx], 3, 1);
    }
}
