//! Development commands, run as `cargo xtask <command>`.

mod bench;
mod chaos;
mod claims;
mod cli_args;
mod client;
mod code_maps;
mod compared_proxies;
mod conformance;
mod decoder_diff;
mod doc_links;
mod external_programs;
mod faults;
mod idle_usage;
mod import_cycles;
mod import_fuzz;
mod ingress_nginx_diff;
mod latencies;
mod list_traefik_differences;
mod load_generator;
mod lossy_link;
mod namespaces;
mod pairs;
mod proxy_fixture;
mod random;
mod record_replay;
mod reference;
mod seclang_diff;
#[cfg(test)]
mod shared_build;
mod simulate;
mod sites;
mod soak;
mod spellings;
mod text_decisions;
mod tidy;

use std::process::ExitCode;

use anyhow::{Result, bail};

use self::cli_args::Options;

const USAGE: &str = "\
usage: cargo xtask <command>; each has a --help

  record        record Traefik's responses to the scenarios
  replay        compare a proxy with the recordings
  differences   list Ferrovia's intentional differences from Traefik, as Markdown
  reference     generate docs/reference.md and its subpages from the configuration types
  bench         benchmark against other proxies; also `bench instructions`, `middlewares`, `waf`,
                `reload`, `inputs`, `growth`, `outage`, `network`, `workers`, `data-nodes`, `storm`
  soak          check that reloads and shutdowns under load lose no requests; `soak pair` runs
                the whole product for 90 minutes
  rest          measure the resource usage of an idle proxy
  mutations     compare with Traefik on files with empty and mistyped values
  ingresses     compare Ingress access control with the real nginx
  closed        compare imports of generated configurations with nginx, HAProxy and Caddy
  spellings     try other spellings of protected paths on real servers, also behind other proxies
  seclang       compare the WAF with ModSecurity on generated rule sets
  faults        inject upstream, client and resource faults
  claims        check that a mistake, a duplicate or a stop sends no request to another server
  chaos         run a cluster of real processes under random faults
  sites         run drills on the reference deployments, with real engines
  simulate      run many seeds of the simulations: clusters, outages, namespaces and caches
  pairs         run every ordered pair of middlewares over every kind of service and protocol
  conformance   run h2spec against Ferrovia and other proxies
  tidy          check the rules in ARCHITECTURE.md and all documentation links
";

/// A command's name, `--help` text and entry point.
type Command = (&'static str, &'static str, fn(Options) -> Result<()>);

const COMMANDS: [Command; 35] = [
    ("record", record_replay::USAGE, record_replay::record),
    ("replay", record_replay::USAGE, record_replay::replay),
    ("differences", "usage: cargo xtask differences\n", list_traefik_differences::run),
    ("reference", "usage: cargo xtask reference\n", reference::run),
    ("bench instructions", bench::instructions::USAGE, bench::instructions::run),
    ("bench middlewares", bench::middlewares::USAGE, bench::middlewares::run),
    ("bench network", bench::network::USAGE, bench::network::run),
    ("bench workers", bench::workers::USAGE, bench::workers::run),
    ("bench outage", bench::outage::USAGE, bench::outage::run),
    ("bench data-nodes", bench::data_nodes::USAGE, bench::data_nodes::run),
    ("bench reload", bench::reload::USAGE, bench::reload::run),
    ("bench inputs", bench::inputs::USAGE, bench::inputs::run),
    ("bench growth", bench::growth::USAGE, bench::growth::run),
    ("bench storm", bench::storm::USAGE, bench::storm::run),
    ("bench tcp", bench::tcp::USAGE, bench::tcp::run),
    ("bench waf", bench::waf::USAGE, bench::waf::run),
    ("bench h3", bench::USAGE, bench::run_http3),
    ("bench", bench::USAGE, bench::run),
    ("soak pair", soak::pair::USAGE, soak::pair::run),
    ("soak", soak::USAGE, soak::run),
    ("rest", idle_usage::USAGE, idle_usage::run),
    ("ingresses", ingress_nginx_diff::USAGE, ingress_nginx_diff::run),
    ("closed", import_fuzz::USAGE, import_fuzz::run),
    ("spellings", spellings::USAGE, spellings::run),
    ("seclang", seclang_diff::USAGE, seclang_diff::run),
    ("mutations", decoder_diff::USAGE, decoder_diff::run),
    ("faults", faults::USAGE, faults::run),
    ("claims", claims::USAGE, claims::run),
    ("chaos", chaos::USAGE, chaos::run),
    ("sites app", sites::app::USAGE, sites::app::run),
    ("sites", sites::USAGE, sites::run),
    ("simulate", simulate::USAGE, simulate::run),
    ("pairs", pairs::USAGE, pairs::run),
    ("conformance", conformance::USAGE, conformance::run),
    ("tidy", "usage: cargo xtask tidy\n", tidy::run),
];

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    match run(&args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(args: &[String]) -> Result<()> {
    for (name, usage, run) in COMMANDS {
        let Some((words, rest)) = args.split_at_checked(name.split(' ').count()) else { continue };
        if words.join(" ") == name {
            let mut options = Options::new(rest, usage);
            if options.take_flag("--help") || options.take_flag("-h") {
                print!("{usage}");
                return Ok(());
            }
            return run(options);
        }
    }
    match args.first() {
        Some(command) if command != "--help" => bail!("unknown command {command:?}\n{USAGE}"),
        _ => bail!("{USAGE}"),
    }
}
