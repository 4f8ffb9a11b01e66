//! `ferrovia diff`: shows which requests a new configuration would handle differently.

mod render;

use std::env;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use command_line::Arguments;
use config::load_static::LoadedStaticConfig;
use config::static_config::{FileProvider, StaticConfiguration};
use config::{Diagnostic, SourceLocation};
use config_check::{CandidateDirectory, diagnostic_output, load_config, offline_evaluation};
use control::{EvaluatedConfig, GuardLookup};
use explain::ExplainableConfig;
use explain::diff::{ConfigDiff, DiffInput, compare};
use util::terminal::escape_line;

/// Runs the command. Exits with 0 if nothing differs, 1 if something does or may, and 2 if a
/// configuration fails to load, or its errors may hide the differences.
pub(crate) fn run(args: &Arguments) -> ExitCode {
    let [old, new] = args.operands.as_slice() else {
        return crate::report_usage_error(args, "expected two configurations to compare");
    };
    let flags = &args.static_flags;
    let read = |file: &str| match flags.is_empty() {
        true => LoadedSide::load_static(file),
        false => LoadedSide::load_dynamic(flags, file, [old, new].map(Path::new)),
    };
    let (old, new) = match (read(old), read(new)) {
        (Ok(old), Ok(new)) => (old, new),
        (Err(one), Err(other)) if one != other => {
            return report_failure(&format!("{one}\n{other}"));
        }
        (Err(problem), _) | (_, Err(problem)) => return report_failure(&problem),
    };
    let comparison = compare(&old.diff_input(), &new.diff_input());
    let has_examples = !comparison.changes.is_empty() || !comparison.lost_guards.is_empty();
    if !has_examples && may_hide_differences(&old, &new) {
        return report_failure("cannot compare what has errors; the rest has no differences");
    }
    if comparison.is_partial {
        crate::print_notice_lines(
            "the search reached its limit, so more requests may lose access control",
        );
    }
    let _ = match args.is_set("json") {
        true => crate::print_json(&render_json(&comparison)),
        false => crate::print_output(&render::render_text(&comparison)),
    };
    // A changed router may have an effect even if no example was found.
    let is_alike = !has_examples && comparison.no_effect_routers.is_empty();
    if is_alike { ExitCode::SUCCESS } else { ExitCode::from(1) }
}

/// An object with errors is not built, and so not compared. That is harmless only if it comes from
/// a source that both sides share, and nothing that it may use has changed.
fn may_hide_differences(old: &LoadedSide, new: &LoadedSide) -> bool {
    let is_unchanged = || {
        // The file provider's options name the operands.
        let [old_static, new_static] = [old, new].map(|side| {
            let mut configuration = side.configuration.clone();
            configuration.providers.file = None;
            configuration
        });
        old_static == new_static && old.evaluated.configuration() == new.evaluated.configuration()
    };
    [old, new].iter().any(|side| {
        let is_shared = |error: &Diagnostic| {
            let is_about_provider = error.place.is_none() && error.object.is_none();
            is_about_provider || is_in_neighbor(error, side.candidate.as_deref())
        };
        let mut errors = side.evaluated.diagnostics.iter().filter(|it| it.is_error()).peekable();
        errors.peek().is_some() && !(errors.all(is_shared) && is_unchanged())
    })
}

/// Returns `true` for a finding in another file than the compared one.
fn is_in_neighbor(finding: &Diagnostic, candidate: Option<&Path>) -> bool {
    candidate.zip(finding.place.as_ref()).is_some_and(|(candidate, place)| {
        Path::new(place.file.trim_end_matches(SourceLocation::RENDERED_SUFFIX)) != candidate
    })
}

/// A loaded and evaluated configuration.
struct LoadedSide {
    configuration: StaticConfiguration,
    evaluated: EvaluatedConfig,
    explainable: ExplainableConfig,
    /// The compared file, if it was loaded among others.
    candidate: Option<PathBuf>,
}

impl LoadedSide {
    /// Loads a static configuration and its referenced files as if Ferrovia were started in its
    /// directory, so that two copies of a project each use their own files.
    fn load_static(file: &str) -> Result<Self, String> {
        let path = Path::new(file);
        let file = &*escape_line(file);
        if path.is_dir() {
            return Err(format!(
                "{file} is a directory: to compare dynamic configurations, also pass the static \
                 one, as in --configFile=ferrovia.yml"
            ));
        }
        let here = env::current_dir().map_err(|error| error.to_string())?;
        let path = path.canonicalize().map_err(|error| format!("{file}: {error}"))?;
        let folder = path.parent().unwrap_or(&here);
        env::set_current_dir(folder).map_err(|error| format!("{file}: {error}"))?;
        let flags = [format!("--configFile={}", path.display())];
        let read = load_static_config(&flags).and_then(|found| Self::new(file, found, None));
        env::set_current_dir(&here).map_err(|error| error.to_string())?;
        read
    }

    /// Loads one of two `operands`: a directory instead of the configured one, or a file among the
    /// other files of that directory.
    fn load_dynamic(flags: &[String], file: &str, operands: [&Path; 2]) -> Result<Self, String> {
        let mut configuration = load_static_config(flags)?;
        let text = file.to_owned();
        let file = &*escape_line(file);
        let metadata = Path::new(&text).metadata().map_err(|error| format!("{file}: {error}"))?;
        if !operands.iter().any(|operand| operand.is_dir())
            && let Some(directory) = CandidateDirectory::open(&configuration)
        {
            let files = place_operand(directory, Path::new(&text), operands);
            return Self::new(file, configuration, Some((text.into(), files)));
        }
        let provider = configuration.providers.file.take().unwrap_or_default();
        let (directory, filename) =
            if metadata.is_dir() { (text, String::new()) } else { (String::new(), text) };
        configuration.providers.file = Some(FileProvider { directory, filename, ..provider });
        Self::new(file, configuration, None)
    }

    /// Evaluates a configuration. Invalid objects are ignored, as at startup. A compared file that
    /// fails to load is an error, because the comparison would be meaningless.
    fn new(
        file: &str,
        mut configuration: StaticConfiguration,
        placement: Option<(PathBuf, providers::FileProvider)>,
    ) -> Result<Self, String> {
        let (candidate, files) = placement.unzip();
        // No address list is loaded here. Missing proxies would close routers, and hide their changes.
        for entry_point in configuration.entry_points.values_mut() {
            entry_point.forwarded_headers.trusted_lists.clear();
            entry_point.client_address.iter_mut().for_each(|it| it.trusted_lists.clear());
            entry_point.proxy_protocol.iter_mut().for_each(|it| it.trusted_lists.clear());
        }
        let mut providers = providers::providers_from_config(&configuration);
        if let Some(files) = files {
            providers.retain(|provider| &*provider.name() != "file");
            providers.push(Arc::new(files));
        }
        let (evaluated, _) = offline_evaluation::evaluate_providers(&configuration, providers);
        let errors: Vec<Diagnostic> =
            evaluated.diagnostics.iter().filter(|found| found.is_error()).cloned().collect();
        let mut own_errors = errors.iter().filter(|it| !is_in_neighbor(it, candidate.as_deref()));
        if own_errors.any(|error| FILE_ERROR_CODES.contains(&error.code) && error.object.is_none())
        {
            return Err(diagnostic_output::render(&errors).trim_end().to_owned());
        }
        if !errors.is_empty() {
            let count = diagnostic_output::pluralize(errors.len(), "error");
            crate::print_notice_lines(&format!(
                "{}{file}: {count}; invalid objects are ignored",
                diagnostic_output::render(&errors)
            ));
        }
        let explainable = offline_evaluation::build_explainable(&configuration, &evaluated);
        Ok(Self { configuration, evaluated, explainable, candidate })
    }

    fn diff_input(&self) -> DiffInput<'_> {
        DiffInput {
            explainable: &self.explainable,
            configuration: self.evaluated.configuration(),
            default_transport: &self.configuration.servers_transport,
            default_tcp_transport: &self.configuration.tcp_servers_transport,
            guards: GuardLookup::new(&self.evaluated, &self.configuration),
        }
    }
}

/// Returns the directory with `file` in the one position that both operands take in turn.
fn place_operand(
    mut directory: CandidateDirectory,
    file: &Path,
    [old, new]: [&Path; 2],
) -> providers::FileProvider {
    let installed = [old, new].map(|operand| directory.find_installed(operand));
    let path = (installed.iter().flatten().next().cloned())
        .or_else(|| directory.find_replaced(old))
        .or_else(|| directory.find_replaced(new))
        .unwrap_or_else(|| directory.new_path(new));
    installed.into_iter().flatten().for_each(|path| directory.omit(path));
    directory.substitute(path, file);
    directory.into_provider()
}

fn load_static_config(flags: &[String]) -> Result<StaticConfiguration, String> {
    let LoadedStaticConfig { configuration, mut diagnostics, .. } = load_config::load(flags);
    // Dynamic keys are ignored in a static configuration, so the comparison would find no
    // difference.
    if diagnostics.iter().any(|found| found.code == "dynamic-key") {
        diagnostics.retain(|found| found.code == "dynamic-key");
        return Err(format!(
            "{}to compare dynamic configurations, also pass the static one, as in \
             --configFile=ferrovia.yml",
            diagnostic_output::render(&diagnostics)
        ));
    }
    configuration.ok_or_else(|| diagnostic_output::render(&diagnostics).trim_end().to_owned())
}

fn render_json(comparison: &ConfigDiff) -> String {
    serde_json::to_string_pretty(&comparison.to_json()).expect("the comparison should serialize")
}

fn report_failure(message: &str) -> ExitCode {
    crate::print_notice_lines(message);
    ExitCode::from(2)
}

/// The codes of errors that discard a whole file.
const FILE_ERROR_CODES: [&str; 4] =
    ["syntax", "template", "unreadable-file", "unreadable-directory"];
