//! `ferrovia diff`: says which requests a new configuration answers differently.

mod render;

use std::env;
use std::path::Path;
use std::process::ExitCode;

use config::Diagnostic;
use config::load::Loaded;
use config::static_config::{FileProvider, StaticConfiguration};
use control::Evaluated;
use explain::Site;
use explain::changes::{Comparison, Side, compare};
use serde_json::json;

use crate::{at_rest, report, settings};

/// Runs the command. The exit code is 0 if nothing is different, 1 if something is or may be, and 2 if
/// the configurations cannot be read.
pub(crate) fn run(args: &[String]) -> ExitCode {
    let Options { is_json, flags, old, new } = match Options::parse(args) {
        Ok(options) => options,
        Err(problem) => {
            return refuse(&format!("ferrovia diff: {problem}\nferrovia diff --help says more"));
        }
    };
    let read = |file: &str| match flags.is_empty() {
        true => Read::whole(file),
        false => Read::dynamic(&flags, file),
    };
    let comparison = match (read(&old), read(&new)) {
        (Ok(old), Ok(new)) => compare(&old.side(), &new.side()),
        (Err(one), Err(other)) if one != other => return refuse(&format!("{one}\n{other}")),
        (Err(problem), _) | (_, Err(problem)) => return refuse(&problem),
    };
    crate::say(&if is_json { as_json(&comparison) } else { render::text(&comparison) });
    // A changed router without an example may make a difference all the same.
    let is_alike = comparison.changes.is_empty() && comparison.without_effect.is_empty();
    if is_alike { ExitCode::SUCCESS } else { ExitCode::from(1) }
}

struct Options {
    is_json: bool,
    /// Of the static configuration; none: the two files are static configurations themselves.
    flags: Vec<String>,
    old: String,
    new: String,
}

impl Options {
    fn parse(args: &[String]) -> Result<Self, String> {
        let is_json = |argument: &&String| matches!(argument.as_str(), "--json" | "-json");
        let mut rest: Vec<String> = args.iter().filter(|it| !is_json(it)).cloned().collect();
        // A flag's value may stand on its own, as in `--configFile ferrovia.yml`.
        if rest.last().is_some_and(|last| last.starts_with('-')) {
            return Err("the two configurations come last".to_owned());
        }
        let files = rest.split_off(rest.len().saturating_sub(2));
        let [old, new] = files.as_slice() else {
            return Err("say which two configurations to compare".to_owned());
        };
        if old.starts_with('-') {
            return Err(format!("say which two configurations to compare: {old} is none"));
        }
        if let Some(extra) = rest.first().filter(|first| !first.starts_with('-')) {
            return Err(format!(
                "only two configurations can be compared: {extra} is one too many"
            ));
        }
        let is_json = args.iter().any(|argument| is_json(&argument));
        Ok(Self { is_json, flags: rest, old: old.clone(), new: new.clone() })
    }
}

/// A configuration that was read and evaluated.
struct Read {
    configuration: StaticConfiguration,
    evaluated: Evaluated,
    site: Site,
}

impl Read {
    /// Reads a static configuration and what it names, as if Ferrovia were started in its folder: so
    /// two copies of a project each use their own files.
    fn whole(file: &str) -> Result<Self, String> {
        let path = Path::new(file);
        if path.is_dir() {
            return Err(format!(
                "{file} is a folder: to compare dynamic configurations, name the static one too, as \
                 in --configFile=ferrovia.yml"
            ));
        }
        let here = env::current_dir().map_err(|error| error.to_string())?;
        let path = path.canonicalize().map_err(|error| format!("{file}: {error}"))?;
        let folder = path.parent().unwrap_or(&here);
        env::set_current_dir(folder).map_err(|error| format!("{file}: {error}"))?;
        let flags = [format!("--configFile={}", path.display())];
        let read = load(&flags).and_then(|found| Self::new(file, found));
        env::set_current_dir(&here).map_err(|error| error.to_string())?;
        read
    }

    /// Reads a file or folder of dynamic configuration in the place of what the static one names.
    fn dynamic(flags: &[String], file: &str) -> Result<Self, String> {
        let mut configuration = load(flags)?;
        let metadata = Path::new(file).metadata().map_err(|error| format!("{file}: {error}"))?;
        let text = file.to_owned();
        let provider = configuration.providers.file.take().unwrap_or_default();
        let (directory, filename) =
            if metadata.is_dir() { (text, String::new()) } else { (String::new(), text) };
        configuration.providers.file = Some(FileProvider { directory, filename, ..provider });
        Self::new(file, configuration)
    }

    /// Evaluates a configuration. What is broken in it counts as not there, as at a start; a file that
    /// cannot be read at all is an error, as nothing can be said then.
    fn new(file: &str, configuration: StaticConfiguration) -> Result<Self, String> {
        let (evaluated, _) = at_rest::evaluate(&configuration);
        let errors: Vec<Diagnostic> =
            evaluated.diagnostics.iter().filter(|found| found.is_error()).cloned().collect();
        if errors.iter().any(|error| UNREADABLE.contains(&error.code) && error.object.is_none()) {
            return Err(report::render(&errors).trim_end().to_owned());
        }
        if !errors.is_empty() {
            let count = report::count(errors.len(), "error");
            crate::complain(&format!(
                "{}{file}: {count}; what is broken counts as not there",
                report::render(&errors)
            ));
        }
        let site = at_rest::site(&configuration, &evaluated);
        Ok(Self { configuration, evaluated, site })
    }

    fn side(&self) -> Side<'_> {
        Side {
            site: &self.site,
            configuration: self.evaluated.configuration(),
            default_transport: &self.configuration.servers_transport,
        }
    }
}

fn load(flags: &[String]) -> Result<StaticConfiguration, String> {
    let Loaded { configuration, mut diagnostics, .. } = settings::load(flags);
    // Comparing what is ignored would find no difference, whatever there is.
    if diagnostics.iter().any(|found| found.code == "dynamic-key") {
        diagnostics.retain(|found| found.code == "dynamic-key");
        return Err(format!(
            "{}to compare dynamic configurations, name the static one too, as in \
             --configFile=ferrovia.yml",
            report::render(&diagnostics)
        ));
    }
    configuration.ok_or_else(|| report::render(&diagnostics).trim_end().to_owned())
}

fn as_json(comparison: &Comparison) -> String {
    serde_json::to_string_pretty(&as_value(comparison)).expect("texts and numbers can be written")
}

/// What programs get.
pub(crate) fn as_value(comparison: &Comparison) -> serde_json::Value {
    let Comparison { changes, without_effect, .. } = comparison;
    json!({"changes": changes, "withoutEffect": without_effect})
}

fn refuse(problem: &str) -> ExitCode {
    crate::complain(problem);
    ExitCode::from(2)
}

/// Codes of errors that leave a whole file out.
const UNREADABLE: [&str; 4] = ["syntax", "template", "unreadable-file", "unreadable-directory"];
