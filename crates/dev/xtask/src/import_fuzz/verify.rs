//! Runs `ferrovia import --prove` on a configuration.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::Result;
use serde::Deserialize;
use testkit::temp_dir::TempDir;

use super::directive::{
    BlockStyle, Directive, indices_by_line, indices_containing, remove_directives,
};
use super::source_proxy::{FIRST_SITE, Focus, GeneratedConfig, SourceProxy};
use super::{PORT_TEMPLATE, caddy, routing};

/// Checks that an imported configuration does what the original does.
pub(super) struct ImportVerifier {
    pub(super) binary: PathBuf,
}

/// The result of verifying one configuration.
#[derive(Debug, Default)]
pub(super) struct VerificationResult {
    /// The sites that were compared, and the number that the original proxy rejected.
    pub(super) sites: Vec<Vec<Directive>>,
    pub(super) rejected_sites: usize,
    pub(super) requests: usize,
    /// The sites that differ from the original, with the reported lines that may explain it.
    /// A site's first line is 0.
    pub(super) reported_differences: BTreeMap<usize, BTreeSet<usize>>,
    /// Bypasses and unreported differences by site index.
    pub(super) changes: BTreeMap<usize, Vec<Difference>>,
    /// The error, if the comparison failed to run.
    pub(super) failure: Option<String>,
}

impl VerificationResult {
    /// Returns the sites with a reported difference, without the reported lines. A difference that
    /// remains has another cause, which the report must also name.
    pub(super) fn without_reported_lines(&self, style: BlockStyle) -> Vec<Vec<Directive>> {
        let reduced = self.reported_differences.iter().filter_map(|(at, lines)| {
            let site = &self.sites[*at];
            let places = indices_by_line(site, style);
            let listeners = ["listen ", "bind :"]
                .map(|it| indices_containing(site, &format!("{it}{PORT_TEMPLATE}")))
                .concat();
            let removed = lines.iter().filter_map(|line| places.get(*line).copied());
            let removed: Vec<usize> = removed.filter(|it| !listeners.contains(it)).collect();
            Some(remove_directives(site, &removed)).filter(|rest| rest != site && !rest.is_empty())
        });
        reduced.collect()
    }
}

/// A request that the two proxies treat differently.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct Difference {
    pub(super) request: String,
    port: usize,
    target: String,
    pub(super) what: Vec<String>,
    #[serde(default)]
    pub(super) opens: bool,
    #[serde(rename = "deniedWith")]
    denied_with: Option<u16>,
}

impl Difference {
    fn counts_for(&self, configuration: &GeneratedConfig) -> bool {
        if configuration.focus == Focus::Access {
            let is_caddy = configuration.source_proxy == SourceProxy::Caddy;
            let is_invalid = is_caddy && caddy::joins_two_prefixes(&self.target);
            return !is_invalid && (self.opens || self.denied_with.is_some());
        }
        // HAProxy compares a query as it was sent, and rules compare it as an upstream decodes it.
        let has_escape = self.target.split_once('?').is_some_and(|(_, query)| query.contains('%'));
        let is_respelled = configuration.source_proxy == SourceProxy::Haproxy && has_escape;
        !is_respelled && self.what.iter().any(|aspect| concerns_routing(aspect))
    }

    /// Returns `true` if Ferrovia serves a request that the original did not serve at all.
    fn admits_denied_client(&self) -> bool {
        self.opens && self.what.first().is_some_and(|it| it.starts_with("not served"))
    }
}

/// Returns `true` if a line of `--prove` is about the status, the upstream, its request target, the
/// body or a redirect.
fn concerns_routing(aspect: &str) -> bool {
    if let Some(request) = aspect.strip_prefix("the server received ") {
        // After a stripped prefix, the original may send a target without a slash, which is invalid.
        return request.split(' ').nth(1).is_some_and(|target| target.starts_with('/'));
    }
    let is_header = aspect.starts_with("header ") || aspect.starts_with("the server got ");
    !is_header || aspect.starts_with("header location:")
}

#[derive(Debug, Deserialize)]
struct Report {
    lines: Vec<ReportLine>,
    proof: ProofReport,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ReportLine {
    line: usize,
    outcome: String,
    closed: bool,
    #[serde(rename = "deniedWith")]
    denied_with: Vec<u16>,
}

impl ReportLine {
    /// Returns `true` if the line announces this difference. No line excuses a bypass.
    fn explains(&self, difference: &Difference, focus: Focus) -> bool {
        match focus {
            Focus::Access => difference.denied_with.is_some_and(|it| self.predicts_status(it)),
            Focus::Routing => {
                ["close", "missing"].contains(&&*self.outcome) && !difference.admits_denied_client()
            }
        }
    }

    /// Returns `true` if the line announces responses with this status. A widened deny rule keeps its
    /// own status, but never fails with a server error. 0 stands for a closed connection.
    fn predicts_status(&self, status: u16) -> bool {
        self.closed && status < 500 || self.denied_with.contains(&status)
    }
}

#[derive(Debug, Deserialize)]
struct ProofReport {
    asked: usize,
    differences: Vec<Difference>,
}

impl ImportVerifier {
    pub(super) fn run(&self, configuration: &GeneratedConfig) -> Result<VerificationResult> {
        let dir = TempDir::create("closed")?;
        let (configuration, rejected_sites) = configuration.without_invalid_sites(&dir.0)?;
        let mut result = VerificationResult { rejected_sites, ..VerificationResult::default() };
        if configuration.sites.is_empty() {
            return Ok(result);
        }
        configuration.write(&dir.0)?;
        let output = self.import(&configuration, &dir.0)?;
        let first_lines = configuration.site_start_lines();
        result.sites.clone_from(&configuration.sites);
        let Report { lines, mut proof } = match output {
            Ok(report) => report,
            Err(failure) => return Ok(VerificationResult { failure: Some(failure), ..result }),
        };
        result.requests = proof.asked;
        if configuration.source_proxy == SourceProxy::Caddy && caddy_trims_paths()? {
            proof.differences.retain(|it| !has_trailing_space(&it.target));
        }
        // Global lines belong to no site. They may deny requests in all, but route none.
        let focus = configuration.focus;
        let lines: Vec<_> = lines
            .into_iter()
            .map(|it| (first_lines.iter().rposition(|first| *first <= it.line), it))
            .collect();
        for change in proof.differences.into_iter().filter(|it| it.counts_for(&configuration)) {
            let site = change.port.checked_sub(8000 + FIRST_SITE);
            let site = site.filter(|it| *it < result.sites.len()).unwrap_or(0);
            let causes: Vec<usize> = (lines.iter())
                .filter(|(owner, _)| owner.map_or(focus == Focus::Access, |it| it == site))
                .filter(|(_, it)| it.explains(&change, focus))
                .map(|(_, it)| it.line)
                .collect();
            if causes.is_empty() {
                result.changes.entry(site).or_default().push(change);
            } else {
                let own = causes.iter().filter_map(|line| line.checked_sub(first_lines[site]));
                result.reported_differences.entry(site).or_default().extend(own);
            }
        }
        Ok(result)
    }

    fn import(&self, it: &GeneratedConfig, root: &Path) -> Result<Result<Report, String>> {
        let mut command = Command::new(&self.binary);
        command
            .args([
                "import",
                it.source_proxy.config_path(),
                "--from",
                it.source_proxy.name(),
                "--root",
            ])
            .arg(root)
            .args(["--prove", "--json"]);
        match it.focus {
            Focus::Access => command.args(["--login", "ann:secret"]),
            Focus::Routing => {
                let log = root.join("requests.log");
                fs::write(&log, routing::request_log(it.sites.len()))?;
                command.arg("--requests").arg(log)
            }
        };
        let output = command.stdin(Stdio::null()).output()?;
        if let Ok(report) = serde_json::from_slice::<Report>(&output.stdout) {
            return Ok(Ok(report));
        }
        Ok(Err(String::from_utf8_lossy(&output.stderr).trim().to_owned()))
    }
}

/// Returns `true` if the installed Caddy ignores trailing dots and spaces in `path` matchers. The
/// import follows current releases, which do so only on Windows.
fn caddy_trims_paths() -> Result<bool> {
    let version = Command::new("caddy").arg("version").output()?.stdout;
    Ok(String::from_utf8_lossy(&version).trim_start_matches('v').starts_with("2.6."))
}

fn has_trailing_space(target: &str) -> bool {
    target.split('?').next().is_some_and(|path| path.ends_with("%20"))
}
