//! `ferrovia import`: converts an nginx, HAProxy or Caddy configuration.

mod load_for_verification;
mod render;
mod validate;

use std::cell::RefCell;
use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use command_line::Arguments;
use import::{GeneratedFile, ImportOptions, ImportResult, LineOutcome, SourceFiles, SourceFormat};
use import_verify::VerificationReport;
use serde_json::json;
use util::terminal::escape_line;

/// Runs the command. Exits with 0 if the result is equivalent, 1 if it is not, and 2 if the
/// conversion fails or allows a request that the original denies.
pub(crate) fn run(args: &Arguments) -> ExitCode {
    if let Some(directory) = args.value("inside-of-the-proof") {
        return import_verify::run_sandbox_child(
            Path::new(directory),
            load_for_verification::load_imported_config,
        );
    }
    if args.is_set("servers-of-the-proof") {
        return import_verify::run_upstreams_child();
    }
    let options = match Options::parse(args) {
        Ok(options) => options,
        Err(problem) => return crate::report_usage_error(args, &problem),
    };
    match options.translate() {
        Ok(translated) => translated.verify_and_report(&options),
        Err(problem) => report_failure(&problem),
    }
}

/// The parsed arguments.
#[derive(Debug, Default, PartialEq, Eq)]
struct Options {
    /// The main file's path, as the original server sees it.
    main_file: String,
    /// HAProxy's further files and directories.
    more_files: Vec<String>,
    root: PathBuf,
    output_dir: Option<PathBuf>,
    format: Option<SourceFormat>,
    should_verify: bool,
    access_log: Option<PathBuf>,
    /// Valid credentials, as `name:password`.
    credentials: Option<String>,
    is_json: bool,
    /// Whether to generate a minimal, idiomatic configuration.
    is_simple: bool,
}

impl Options {
    fn parse(args: &Arguments) -> Result<Self, String> {
        let parse_format = |name: &str| {
            SourceFormat::from_name(name).ok_or_else(|| {
                format!("--from: invalid value {name:?}; use nginx, haproxy or caddy")
            })
        };
        let mut options = Self {
            root: PathBuf::from(args.value("root").unwrap_or("/")),
            output_dir: args.value("to").map(PathBuf::from),
            format: args.value("from").map(parse_format).transpose()?,
            should_verify: args.is_set("prove"),
            access_log: args.value("requests").map(PathBuf::from),
            credentials: args.value("login").map(str::to_owned),
            is_json: args.is_set("json"),
            is_simple: args.is_set("simple"),
            ..Self::default()
        };
        let mut files = args.operands.clone();
        // A path may include the `--root` prefix.
        for file in files.iter_mut().filter(|_| options.root != Path::new("/")) {
            if let Ok(below) = Path::new(file).strip_prefix(&options.root) {
                *file = format!("/{}", below.display());
            }
        }
        if files.is_empty() {
            return Err("missing configuration file, such as /etc/nginx/nginx.conf".to_owned());
        }
        options.main_file = files.remove(0);
        options.more_files = files;
        Ok(options)
    }

    /// Converts the configuration, and writes it if `--to` is set.
    fn translate(&self) -> Result<ImportOutput, String> {
        let folder = self.output_dir.clone().unwrap_or_else(|| PathBuf::from("/etc/ferrovia"));
        let folder = std::path::absolute(folder).map_err(|error| error.to_string())?;
        let files = RefCell::new(SourceFiles::new(&self.root, std::env::vars_os().collect()));
        let folder_text = folder.display().to_string();
        let settings = ImportOptions {
            main_file: &self.main_file,
            more_files: &self.more_files,
            format: self.format,
            output_dir: &folder_text,
            is_simple: self.is_simple,
            hash_password: |password| crate::hash_password_command::hash(password).ok(),
            generate_password: auth::random_id,
        };
        let import = import::import(&settings, &files).map_err(|parse_errors| {
            let lines = parse_errors
                .iter()
                .map(|parse_error| format!("error: {}", escape_line(&parse_error.to_string())));
            lines.collect::<Vec<_>>().join("\n")
        })?;
        let written_files = match &self.output_dir {
            Some(_) => write_files(&folder, &import.files)
                .map_err(|problem| escape_line(&problem).into_owned())?,
            None => Vec::new(),
        };
        let files = files.into_inner();
        Ok(ImportOutput { import, files, output_dir: folder, written_files })
    }
}

/// A converted configuration and its output location.
struct ImportOutput {
    import: ImportResult,
    files: SourceFiles,
    output_dir: PathBuf,
    written_files: Vec<PathBuf>,
}

impl ImportOutput {
    fn verify_and_report(&self, options: &Options) -> ExitCode {
        let verification = options.should_verify.then(|| {
            import_verify::run(&import_verify::VerifyOptions {
                import: &self.import,
                files: &self.files,
                main_file: &options.main_file,
                more_files: &options.more_files,
                root: &options.root,
                output_dir: &self.output_dir,
                access_log: options.access_log.as_deref(),
                credentials: options.credentials.as_deref(),
            })
        });
        if let Some(Err(problem)) = &verification {
            return report_failure(&format!("failed to compare the responses: {problem}"));
        }
        let verification = verification.and_then(Result::ok);
        let report = verification.as_ref();
        let _ = match options.is_json {
            true => crate::print_json(&self.render_json(report)),
            false => crate::print_output(&render::render_text(self, &options.main_file, report)),
        };
        let broken = validate::find_errors(&self.import.files, &self.import.listen_addresses);
        if !broken.is_empty() {
            let lines = broken.iter().map(|line| format!("error: {}\n", escape_line(line)));
            let advice = "fix these errors before using this configuration: other routers would \
                          receive these requests";
            return report_failure(&format!("{}{advice}", lines.collect::<String>()));
        }
        if verification.as_ref().is_some_and(VerificationReport::has_bypass) {
            return ExitCode::from(2);
        }
        let is_same = |line: &import::ReportLine| line.outcome <= LineOutcome::Same;
        let is_proved = verification.is_none_or(|verification| verification.differences.is_empty());
        match self.import.report.lines().all(is_same) && is_proved {
            true => ExitCode::SUCCESS,
            false => ExitCode::from(1),
        }
    }

    fn render_json(&self, verification: Option<&VerificationReport>) -> String {
        let lines: Vec<&import::ReportLine> = self.import.report.lines().collect();
        let mut value = json!({
            "verdict": render::verdict(self, verification).0,
            "from": self.import.format,
            "files": self.files.loaded_file_names().collect::<Vec<_>>(),
            "written": self.written_files,
            "lines": lines,
            "hints": self.import.report.hints,
        });
        if let Some(verification) = verification {
            value["proof"] = json!(verification);
        }
        serde_json::to_string_pretty(&value).expect("the report should serialize")
    }
}

/// Writes the files, unless one of them already exists.
fn write_files(output_dir: &Path, files: &[GeneratedFile]) -> Result<Vec<PathBuf>, String> {
    let paths: Vec<PathBuf> = files.iter().map(|file| output_dir.join(&file.path)).collect();
    if let Some(path) = paths.iter().find(|path| path.exists() && !is_packaged_default(path)) {
        return Err(format!(
            "{} already exists; choose another directory with --to",
            path.display()
        ));
    }
    for (path, file) in paths.iter().zip(files) {
        let parent = path.parent().unwrap_or(output_dir);
        let problem = |error| format!("{}: {error}", path.display());
        fs::create_dir_all(parent).map_err(problem)?;
        // Any header value, rule or URL of a site may be a credential.
        match file.is_secret || file.path.starts_with("dynamic/") {
            true => write_secret(path, &file.text).map_err(problem)?,
            false => fs::write(path, &file.text).map_err(problem)?,
        }
    }
    Ok(paths)
}

/// Writes a file that only its owner can read, and the `ferrovia` group if the package created one.
fn write_secret(path: &Path, text: &str) -> io::Result<()> {
    let mut file = fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    file.write_all(text.as_bytes())?;
    let groups = fs::read_to_string("/etc/group").unwrap_or_default();
    let group = groups
        .lines()
        .find_map(|line| line.strip_prefix("ferrovia:")?.split(':').nth(1)?.parse().ok());
    if group.is_some() && fchown(&file, None, group).is_ok() {
        file.set_permissions(fs::Permissions::from_mode(0o640))?;
    }
    Ok(())
}

/// Returns `true` if a file is the package's unmodified default configuration.
fn is_packaged_default(path: &Path) -> bool {
    let settings = |text: &str| {
        let lines = text.lines().map(str::trim_end);
        let lines = lines.filter(|line| !line.is_empty() && !line.trim_start().starts_with('#'));
        lines.map(str::to_owned).collect::<Vec<_>>()
    };
    fs::read_to_string(path).is_ok_and(|text| settings(&text) == settings(PACKAGED_CONFIG))
}

fn report_failure(message: &str) -> ExitCode {
    crate::print_notice_lines(message);
    ExitCode::from(2)
}

const PACKAGED_CONFIG: &str = include_str!("../../../../packaging/ferrovia.yml");

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dispatch::test_arguments;

    fn parse(args: &[&str]) -> Result<Options, String> {
        Options::parse(&test_arguments("import", args)?)
    }

    #[test]
    fn flags_may_precede_or_follow_the_file() {
        let options =
            parse(&["--json", "/etc/a.cfg", "--to", "out", "--from=HAProxy"]).expect("options");
        assert!(options.is_json);
        assert_eq!(options.main_file, "/etc/a.cfg");
        assert_eq!(options.output_dir, Some(PathBuf::from("out")));
        assert_eq!(options.format, Some(SourceFormat::Haproxy));
    }

    #[test]
    fn root_prefix_is_stripped_from_input_paths() {
        let options = parse(&["copy/etc/nginx/nginx.conf", "--root", "copy"]).expect("options");
        assert_eq!(options.main_file, "/etc/nginx/nginx.conf");
        let options = parse(&["-f", "/a", "-f", "copy/b", "--root", "copy"]).expect("options");
        assert_eq!(options.more_files, ["/b"]);
    }

    #[test]
    fn only_an_unmodified_packaged_config_is_overwritten() {
        let output_dir = testkit::temp_dir::TempDir::create("import").expect("a folder");
        let write_with = |before: &str| {
            fs::write(output_dir.0.join("ferrovia.yml"), before).expect("a file");
            let new = |path: &str, is_secret| GeneratedFile {
                path: path.into(),
                text: "new".into(),
                is_secret,
            };
            let _ = fs::remove_file(output_dir.0.join("key.pem"));
            write_files(&output_dir.0, &[new("ferrovia.yml", false), new("key.pem", true)])
        };
        assert!(write_with(&format!("# Older words\n{PACKAGED_CONFIG}")).is_ok());
        let mode = fs::metadata(output_dir.0.join("key.pem")).expect("a file").permissions().mode();
        assert_eq!(mode & 0o007, 0);
        let changed = PACKAGED_CONFIG.replace(":80\"", ":8000\"");
        assert!(write_with(&changed).is_err_and(|it| it.contains("already exists")));
    }

    #[test]
    fn other_users_cannot_read_the_files_of_sites() {
        let output_dir = testkit::temp_dir::TempDir::create("import").expect("a folder");
        let site =
            GeneratedFile { path: "dynamic/a.yml".into(), text: "token".into(), is_secret: false };
        let paths = write_files(&output_dir.0, &[site]).expect("the file is written");
        assert_eq!(fs::metadata(&paths[0]).expect("a file").permissions().mode() & 0o007, 0);
    }

    #[test]
    fn invalid_arguments_get_specific_errors() {
        let check = |args: &[&str], expected: &str| {
            let problem = parse(args).expect_err("a problem");
            assert!(problem.contains(expected), "{problem}");
        };
        check(&[], "missing configuration file");
        check(&["a", "--from", "apache"], "apache");
        check(&["a", "--to"], "needs a value");
        check(&["a", "--nonsense"], "unknown flag");
    }
}
