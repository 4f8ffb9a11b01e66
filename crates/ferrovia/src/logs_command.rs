//! `ferrovia logs`: shows and filters an access log, in color.

use std::fs::File;
use std::io::{self, BufRead, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use command_line::Arguments;
use config_check::load_config;
use monitoring::log_reader::entry::AccessLogEntry;
use monitoring::log_reader::filter::AccessLogFilter;
use monitoring::log_reader::follow::{self, FileFollower};
use monitoring::log_reader::render;
use telemetry::log_file::decompressing_reader;
use util::terminal::escape_json;

use crate::output::OutputFormat;

/// The parsed arguments.
#[derive(Debug, Default, PartialEq)]
struct LogsArgs {
    file: Option<String>,
    /// The configuration that specifies the log file if none is given.
    config_file: Option<String>,
    follow: bool,
    format: OutputFormat,
    filter: AccessLogFilter,
}

/// Runs the command.
pub(crate) fn run(args: &Arguments) -> ExitCode {
    let options = match parse_args(args) {
        Ok(options) => options,
        Err(problem) => return crate::report_usage_error(args, &problem),
    };
    match print_log(&options) {
        Ok(()) => ExitCode::SUCCESS,
        // The reader, such as `head`, closed the pipe.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => ExitCode::SUCCESS,
        Err(error) => crate::print_error(&format!("ferrovia logs: {error}")),
    }
}

fn parse_args(args: &Arguments) -> Result<LogsArgs, String> {
    if args.operands.len() > 1 {
        return Err("only one file can be shown".to_owned());
    }
    let mut filter = AccessLogFilter::default();
    for (name, value) in args.flags() {
        if !matches!(name, "follow" | "json" | "configFile") {
            filter.set(name, value)?;
        }
    }
    Ok(LogsArgs {
        file: args.operands.first().cloned(),
        config_file: args.static_flags.last().cloned(),
        follow: args.is_set("follow"),
        format: OutputFormat::of(args),
        filter,
    })
}

fn print_log(options: &LogsArgs) -> io::Result<()> {
    let mut printer = Printer::new(&options.filter, options.format);
    if options.file.as_deref() == Some("-") {
        return printer.print_all(&mut io::stdin().lock());
    }
    let path = match &options.file {
        Some(file) => PathBuf::from(file),
        None => configured_log_path(options).ok_or_else(|| {
            io::Error::other(
                "no access log found; pass a file, or a configuration that sets accessLog.filePath",
            )
        })?,
    };
    let named =
        |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", path.display()));
    if !options.follow && options.file.is_some() {
        return printer.print_all(&mut decompressing_reader(File::open(&path).map_err(named)?)?);
    }
    let (file, backups) = follow::open_with_backups(&path).map_err(named)?;
    if !options.follow {
        let older =
            backups.partition_point(|it| Some(it.rotated_at()) < options.filter.start_time_min);
        follow::read_backups(&backups[older..], &mut |line| printer.print_line(line))?;
        return printer.print_all(&mut decompressing_reader(file)?);
    }
    let mut follower = FileFollower::open(&path, file, backups.last().cloned())?;
    loop {
        follower.read_available(|line| printer.print_line(line))?;
        printer.out.flush()?;
        follower.wait_poll_interval();
    }
}

/// Returns the access log path from the static configuration.
fn configured_log_path(options: &LogsArgs) -> Option<PathBuf> {
    let loaded = load_config::load_partial(options.config_file.as_slice(), &["accessLog.filePath"]);
    let path = loaded.configuration?.access_log?.file_path;
    (!path.is_empty()).then(|| PathBuf::from(path))
}

/// Filters lines and writes them to standard output.
struct Printer<'a> {
    filter: &'a AccessLogFilter,
    is_json: bool,
    has_colors: bool,
    out: io::BufWriter<io::Stdout>,
}

impl<'a> Printer<'a> {
    fn new(filter: &'a AccessLogFilter, format: OutputFormat) -> Self {
        Self {
            is_json: format == OutputFormat::Json,
            filter,
            has_colors: crate::should_use_colors(),
            out: io::BufWriter::new(io::stdout()),
        }
    }

    fn print_all(&mut self, lines: &mut impl BufRead) -> io::Result<()> {
        let mut line = Vec::new();
        while lines.read_until(b'\n', &mut line)? > 0 {
            self.print_line(&line)?;
            line.clear();
        }
        self.out.flush()
    }

    fn print_line(&mut self, line: &[u8]) -> io::Result<()> {
        let text = String::from_utf8_lossy(line);
        let text = text.trim_end();
        match AccessLogEntry::parse(text) {
            Some(entry) if self.is_json && self.filter.matches(&entry) => {
                writeln!(self.out, "{}", escape_json(&entry.to_json().to_string()))
            }
            _ if self.is_json => Ok(()),
            Some(entry) if self.filter.matches(&entry) => {
                writeln!(self.out, "{}", render::format_entry(&entry, self.has_colors))
            }
            // A line that is not an access log entry cannot match a filter.
            None if self.filter.is_empty() && !text.is_empty() => {
                writeln!(self.out, "{}", render::format_unparsed_line(text, self.has_colors))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dispatch::test_arguments;

    fn check(args: &[&str], expected: Result<LogsArgs, &str>) {
        let parsed = test_arguments("logs", args).and_then(|args| parse_args(&args));
        assert_eq!(parsed, expected.map_err(str::to_owned), "{args:?}");
    }

    #[test]
    fn file_and_filter_arguments_are_parsed() {
        let mut filter = AccessLogFilter::default();
        filter.set("status", "5xx,404").expect("statuses");
        filter.set("min-duration", "1s").expect("a duration");
        check(
            &["-f", "a.log", "--status=5xx,404", "--min-duration", "1s"],
            Ok(LogsArgs {
                file: Some("a.log".to_owned()),
                follow: true,
                filter,
                ..LogsArgs::default()
            }),
        );
        check(&["-"], Ok(LogsArgs { file: Some("-".to_owned()), ..LogsArgs::default() }));
        let config_file = Some("--configFile=a.yml".to_owned());
        check(&["--configFile=a.yml"], Ok(LogsArgs { config_file, ..LogsArgs::default() }));
        check(&["--status"], Err("--status needs a value"));
        check(&["a", "b"], Err("only one file can be shown"));
        check(&["--folow"], Err("unknown flag --folow (did you mean --follow?)"));
    }
}
