//! Verifies an import (`--prove`) by sending the same requests to the original proxy and to
//! Ferrovia, and comparing the responses.
//!
//! Everything runs in private Linux namespaces: the file system is a temporary copy, and every
//! address is local. Both proxies therefore use their configured ports and addresses, and no
//! request reaches a real upstream. Mock upstreams echo what they receive. The command re-executes
//! itself inside the namespaces.
//!
//! It then probes each location that the original protects for access control bypasses, and fails
//! upstreams in turn.
//!
//! Start in this file, which runs the comparison.
//!
//! - Namespaces and mocks: `sandbox.rs`, `mock_upstreams.rs`, `mock_control.rs`, `mock_dns.rs`
//! - Requests: `test_requests.rs` generates them, `raw_client.rs` sends them
//! - Bypasses: `bypass_probes.rs`, `bypasses.rs`
//! - Server selection: `health_checks.rs`, `failover.rs`
//! - Results: `response_comparison.rs`, `report.rs`

mod bypass_probes;
mod bypasses;
mod document_roots;
mod failover;
mod haproxy_setup;
mod health_checks;
mod mock_cgi;
mod mock_control;
mod mock_dns;
mod mock_upstreams;
mod nginx_setup;
mod raw_client;
mod report;
mod request;
mod response_comparison;
mod router_examples;
mod sandbox;
mod source_config_scan;
mod test_requests;
mod tokenizer;
mod upstream_pools;
mod upstream_scan;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use config::dynamic::Configuration;
use config::static_config::StaticConfiguration;
use explain::ExplainRequest;
use import::{ImportResult, LineOutcome, SourceFiles, SourceFormat};
use serde::{Deserialize, Serialize};
use util::CompactSort;

use self::bypasses::BypassDetector;
use self::raw_client::send_concurrently;
pub use self::report::{ResponseDifference, VerificationReport};
use self::request::{RequestPayload, TestRequest};
use self::response_comparison::{
    Mismatch, ObservedResponse, find_explaining_line, find_mismatches,
};
use self::sandbox::Sandbox;
use self::source_config_scan::ConfigInventory;

/// An import to verify.
pub struct VerifyOptions<'a> {
    pub import: &'a ImportResult,
    /// The files that the import read.
    pub files: &'a SourceFiles,
    /// The original's main file, as that proxy sees it.
    pub main_file: &'a str,
    /// HAProxy's further files and directories.
    pub more_files: &'a [String],
    /// The directory that represents `/` in the original's paths.
    pub root: &'a Path,
    /// The directory of the imported configuration.
    pub output_dir: &'a Path,
    /// An access log with more requests to compare.
    pub access_log: Option<&'a Path>,
    /// `user:password` of a user who has access.
    pub credentials: Option<&'a str>,
}

/// The imported configuration as Ferrovia would serve it.
pub struct LoadedImportedConfig {
    pub static_configuration: StaticConfiguration,
    pub dynamic_configuration: Configuration,
    /// Requests that tell overlapping routers apart.
    pub requests: Vec<ExplainRequest>,
}

/// Loads a static configuration file (first argument) whose paths are relative to a root directory
/// (second).
pub type LoadImportedConfigFn = fn(&Path, &Path) -> Result<LoadedImportedConfig, String>;

/// The input of the process inside the namespaces.
#[derive(Debug, Serialize, Deserialize)]
struct SandboxJob {
    main: String,
    more_files: Vec<String>,
    root: String,
    /// The directory of Ferrovia's files.
    folder: String,
    program: OriginalProxy,
    files: Vec<(String, String)>,
    /// The paths and contents of the original's files.
    sources: Vec<(String, String)>,
    /// Directories that the original requires.
    folders: BTreeSet<String>,
    log: Option<String>,
    /// The lines reported as different, with their locations.
    reported: Vec<(String, String)>,
    named: ConfigInventory,
    /// The `Authorization` value of an authorized user.
    login: Option<String>,
}

/// The original proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum OriginalProxy {
    Haproxy,
    Nginx,
    Caddy,
}

impl OriginalProxy {
    fn name(self) -> &'static str {
        match self {
            Self::Haproxy => "haproxy",
            Self::Nginx => "nginx",
            Self::Caddy => "caddy",
        }
    }
}

/// The health checks of the original proxy in the sandbox.
#[derive(Clone, Copy)]
enum CheckMode {
    Quick,
    Disabled,
}

/// Why the comparison did not finish.
#[derive(Debug, thiserror::Error)]
pub enum VerifyError {
    #[error("missing command {tool}: install the package {package}")]
    MissingTool { tool: &'static str, package: &'static str },
    #[error("{0} is not installed; run this command on the machine where {0} runs")]
    MissingProxy(&'static str),
    #[error("{0}: {1}")]
    File(std::path::PathBuf, std::io::Error),
    #[error("{0}")]
    OwnPath(std::io::Error),
    #[error("failed to create the sandbox namespaces: {0}")]
    Namespaces(String),
    #[error("the process in the sandbox namespaces exited without a result")]
    NoResult,
    #[error("{0}")]
    InSandbox(String),
}

/// Runs the comparison. Fails if a prerequisite is missing.
pub fn run(options: &VerifyOptions<'_>) -> Result<VerificationReport, VerifyError> {
    let program = match options.import.format {
        SourceFormat::Haproxy => OriginalProxy::Haproxy,
        SourceFormat::Nginx => OriginalProxy::Nginx,
        SourceFormat::Caddy => OriginalProxy::Caddy,
    };
    for (tool, package) in [("unshare", "util-linux"), ("mount", "mount"), ("ip", "iproute2")] {
        if !is_installed(tool) {
            return Err(VerifyError::MissingTool { tool, package });
        }
    }
    if !is_installed(program.name()) {
        return Err(VerifyError::MissingProxy(program.name()));
    }
    let is_reported = |line: &&import::ReportLine| line.outcome >= LineOutcome::Close;
    let report = options.import.report.lines().filter(is_reported).map(|line| {
        let text = options.files.line(&line.file, line.line).to_lowercase();
        (text, format!("{}:{}", line.file, line.line))
    });
    let log = options
        .access_log
        .map(|log| fs::read_to_string(log).map_err(|it| VerifyError::File(log.into(), it)));
    let files = options.import.files.iter().map(|file| (file.path.clone(), file.text.clone()));
    let job = SandboxJob {
        main: absolute_path(Path::new(options.main_file))?,
        more_files: options
            .more_files
            .iter()
            .map(|it| absolute_path(Path::new(it)))
            .collect::<Result<_, _>>()?,
        root: absolute_path(options.root)?,
        folder: options.output_dir.display().to_string(),
        program,
        files: files.collect(),
        sources: (options.files.contents())
            .map(|(name, text)| Ok((absolute_path(Path::new(&**name))?, text.to_owned())))
            .collect::<Result<_, VerifyError>>()?,
        folders: match program {
            OriginalProxy::Nginx => {
                nginx_setup::required_dirs(options.files.contents().map(|(_, text)| text))
            }
            OriginalProxy::Haproxy | OriginalProxy::Caddy => BTreeSet::new(),
        },
        log: log.transpose()?,
        reported: report.collect(),
        named: ConfigInventory::scan(program, options.files.contents().map(|(_, text)| text)),
        login: options.credentials.map(|login| format!("Basic {}", STANDARD.encode(login))),
    };
    // The job contains password hashes, so restrict it to the owner.
    let dir = tempfile::Builder::new()
        .prefix("ferrovia-proof-")
        .permissions(fs::Permissions::from_mode(0o700))
        .tempdir()
        .map_err(|error| VerifyError::File(std::env::temp_dir(), error))?;
    let job_file = dir.path().join("job");
    let text = serde_json::to_string(&job).expect("strings always serialize");
    fs::write(&job_file, text).map_err(|error| VerifyError::File(job_file, error))?;
    run_in_namespaces(dir.path())
}

fn absolute_path(path: &Path) -> Result<String, VerifyError> {
    let path = std::path::absolute(path).map_err(|error| VerifyError::File(path.into(), error))?;
    Ok(path.display().to_string())
}

/// Re-executes this binary in new namespaces.
fn run_in_namespaces(dir: &Path) -> Result<VerificationReport, VerifyError> {
    let program = std::env::current_exe().map_err(VerifyError::OwnPath)?;
    let mut command = Command::new("unshare");
    if !rustix::process::geteuid().is_root() {
        command.arg("--map-root-user");
    }
    command.args(["--mount", "--net", "--pid", "--fork", "--mount-proc", "--kill-child"]);
    command.arg(program).args(["import", SANDBOX_FLAG]).arg(dir).stdin(Stdio::null());
    let output = command.output().map_err(|error| VerifyError::File("unshare".into(), error))?;
    let stdout = String::from_utf8_lossy(&output.stdout);
    let problem = || {
        let words = String::from_utf8_lossy(&output.stderr);
        let words = words.trim();
        match words.is_empty() {
            true => VerifyError::NoResult,
            false => VerifyError::Namespaces(words.to_owned()),
        }
    };
    let result: Result<VerificationReport, String> =
        serde_json::from_str(&stdout).map_err(|_| problem())?;
    result.map_err(VerifyError::InSandbox)
}

/// Runs the child process that compares the proxies inside the sandbox.
pub fn run_sandbox_child(dir: &Path, load: LoadImportedConfigFn) -> ExitCode {
    let result = compare_proxies(dir, load);
    let text = serde_json::to_string(&result).expect("strings always serialize");
    let written = writeln!(std::io::stdout(), "{text}");
    if written.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Runs the child process that serves the mock upstreams.
pub fn run_upstreams_child() -> ExitCode {
    mock_control::run_child()
}

fn compare_proxies(dir: &Path, load: LoadImportedConfigFn) -> Result<VerificationReport, String> {
    let text = fs::read_to_string(dir.join("job")).map_err(|error| error.to_string())?;
    let job: SandboxJob = serde_json::from_str(&text).map_err(|error| error.to_string())?;
    let mut sandbox = Sandbox::new(&job, dir)?;
    let file = sandbox.host_path(&job.folder).join("ferrovia.yml");
    let site = test_requests::build_plan(load(&file, &sandbox.host_path("/"))?, &job, &|path| {
        sandbox.host_path(path)
    });
    sandbox.start_mock_upstreams(&site, &job.named)?;
    let original = sandbox
        .start_proxy(sandbox.original_proxy_command(&job, CheckMode::Quick)?, &site.listeners)?;
    let checks = health_checks::collect(&mut sandbox, &site, &BTreeMap::new())?;
    let mut theirs = send_concurrently(&site.requests);
    let tricks = bypass_probes::generate_probes(&site.requests, &theirs, &job.named);
    theirs.extend(send_concurrently(&tricks));
    let rounds = failover::record(&mut sandbox, &site, &theirs, &checks)?;
    drop(original);
    let requests = [&site.requests[..], &tricks].concat();
    let ferrovia = sandbox.start_proxy(sandbox.ferrovia_command(&job)?, &site.listeners)?;
    let mut selection =
        health_checks::compare(&checks, &health_checks::collect(&mut sandbox, &site, &checks)?);
    let mut imported = send_concurrently(&requests);
    // Ferrovia, too, may have denied a request only because of concurrent load.
    let denied: Vec<usize> = (0..requests.len())
        .filter(|at| {
            is_new_denial(&requests[*at], &theirs[*at], &imported[*at])
                && imported[*at].status != Some(403)
        })
        .collect();
    let again: Vec<TestRequest> = denied.iter().map(|at| requests[*at].clone()).collect();
    denied
        .into_iter()
        .zip(raw_client::send_sequentially(&again))
        .for_each(|(at, it)| imported[at] = it);
    selection.extend(failover::replay(&mut sandbox, &site, &rounds)?);
    drop(ferrovia);
    let mut open = find_bypasses(&requests, &theirs, &imported, &[]);
    if !open.is_empty() {
        // The original may have failed a request only because of concurrent load, or because the
        // mocks do not pass its health checks.
        let again: Vec<TestRequest> = open.iter().map(|(at, _)| requests[*at].clone()).collect();
        let original = sandbox.start_proxy(
            sandbox.original_proxy_command(&job, CheckMode::Disabled)?,
            &site.listeners,
        )?;
        for ((at, _), answer) in open.iter().zip(raw_client::send_sequentially(&again)) {
            theirs[*at] = answer;
        }
        let others =
            open.iter().flat_map(|(at, _)| requests[*at].plain_equivalents(&imported[*at]));
        let others: Vec<TestRequest> = others.collect();
        let answers = raw_client::send_sequentially(&others);
        let given: Vec<(TestRequest, ObservedResponse)> = others.into_iter().zip(answers).collect();
        drop(original);
        open = find_bypasses(&requests, &theirs, &imported, &given);
    }
    let mut report = summarize(&job, &requests, (theirs, imported), open.into_iter().collect());
    report.checked_servers = checks.len();
    report.failovers = rounds.iter().skip(1).map(|it| it.traffic.len()).sum();
    report.differences.extend(selection);
    Ok(report)
}

/// Lists the differences. `bypasses` has the bypasses by request index.
fn summarize(
    job: &SandboxJob,
    requests: &[TestRequest],
    (original, imported): (Vec<ObservedResponse>, Vec<ObservedResponse>),
    mut bypasses: BTreeMap<usize, Vec<String>>,
) -> VerificationReport {
    let tried = requests.iter().filter(|request| request.is_probe).count();
    let mut proof =
        VerificationReport { asked: requests.len(), tried, ..VerificationReport::default() };
    for (at, ((request, original), imported)) in
        requests.iter().zip(original).zip(imported).enumerate()
    {
        let mut mismatches = find_mismatches(&original, &imported);
        let bypass = bypasses.remove(&at);
        let opens = bypass.is_some();
        if opens {
            // The bypass description already covers what upstreams received.
            mismatches.retain(|it| !matches!(it, Mismatch::RequestHeader(..)));
        } else if mismatches.is_empty() {
            continue;
        } else if request.is_probe {
            proof.oddities += 1;
            continue;
        }
        let target = match &request.payload {
            RequestPayload::Http { target, .. } => target.as_str(),
            RequestPayload::Line => "",
        };
        let is_denied = !opens && is_new_denial(request, &original, &imported);
        proof.differences.push(ResponseDifference {
            request: request.describe(),
            authority: request.authority.clone(),
            port: request.listener.address.port(),
            target: target.to_owned(),
            what: bypass
                .into_iter()
                .flatten()
                .chain(mismatches.iter().map(Mismatch::to_string))
                .collect(),
            opens,
            selection: false,
            denied_with: is_denied.then(|| imported.status.unwrap_or(0)),
            reported: find_explaining_line(&mismatches, &request.authority, target, &job.reported)
                .filter(|_| !opens),
        });
    }
    proof.differences.compact_sort_by_key(|difference| !difference.opens);
    proof
}

/// Returns `true` if Ferrovia denies an ordinary request that the original served.
fn is_new_denial(
    request: &TestRequest,
    original: &ObservedResponse,
    imported: &ObservedResponse,
) -> bool {
    !request.is_probe && original.is_served() && !imported.is_served()
}

/// Returns the requests that now bypass access control, by index. `baseline` holds the original's
/// responses to equivalent plain requests.
fn find_bypasses(
    requests: &[TestRequest],
    original: &[ObservedResponse],
    imported: &[ObservedResponse],
    baseline: &[(TestRequest, ObservedResponse)],
) -> Vec<(usize, Vec<String>)> {
    let all = || {
        requests
            .iter()
            .zip(original)
            .zip(imported)
            .map(|((request, original), imported)| (request, original, imported))
    };
    let baseline = baseline.iter().map(|(request, answer)| (request, answer, answer));
    let open = BypassDetector::new(all().chain(baseline));
    let found = all()
        .map(|(request, original, imported)| open.find_bypasses(request, original, imported))
        .enumerate();
    found.filter(|(_, what)| !what.is_empty()).collect()
}

/// Takes at most `max` items round robin across keys, so that no key is starved. Half of a key's
/// share are its first items. The rest are spread over the others, from a different offset for each
/// key, so that a large configuration still gets every kind of request.
fn sample_round_robin<T>(items: Vec<(String, T)>, max: usize) -> Vec<T> {
    let mut lists: BTreeMap<String, Vec<T>> = BTreeMap::new();
    items.into_iter().for_each(|(key, item)| lists.entry(key).or_default().push(item));
    let half = (max / lists.len().max(1) / 2).max(1);
    let mut rounds: Vec<Vec<T>> = Vec::new();
    for (offset, list) in lists.into_values().enumerate() {
        let stride = (list.len().saturating_sub(half)).div_ceil(half).max(1);
        rounds.resize_with(rounds.len().max((stride + 1) * half), Vec::new);
        for (index, item) in list.into_iter().enumerate() {
            let spread = |later: usize| half + (later + offset) % stride * half + later / stride;
            rounds[index.checked_sub(half).map_or(index, spread)].push(item);
        }
    }
    rounds.into_iter().flatten().take(max).collect()
}

fn is_installed(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders = std::env::split_paths(&path).chain(["/usr/sbin".into(), "/sbin".into()]);
    folders.into_iter().any(|dir| dir.join(program).is_file())
}

/// The arguments with which the binary re-executes itself.
const SANDBOX_FLAG: &str = "--inside-of-the-proof";
const MOCK_UPSTREAMS_FLAG: &str = "--servers-of-the-proof";
