//! Text output of `ferrovia import`.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::{Path, PathBuf};

use config_check::diagnostic_output::pluralize;
use import::{ImportReport, LineOutcome, ReportLine, Verdict};
use import_verify::VerificationReport;
use util::shell;
use util::terminal::{escape_line, push_line};

use super::{ImportOutput, validate};

/// Renders the outcome for each source line, most severe first.
pub(super) fn render_text(
    translated: &ImportOutput,
    main: &str,
    verification: Option<&VerificationReport>,
) -> String {
    let ImportOutput { import, files, output_dir, written_files } = translated;
    let lines: Vec<&ReportLine> = import.report.lines().collect();
    let others = files.loaded_file_names().count().saturating_sub(1);
    let more = match others {
        0 => String::new(),
        _ => format!(" and {} more", pluralize(others, "file")),
    };
    let mut text = format!("{}\n\n", escape_line(&verdict(translated, verification).1));
    for (is_closed, title) in [
        (false, "Requests fail, lose protection or reach other servers because of these lines:"),
        (true, "Access is denied here until you write an equivalent rule:"),
    ] {
        let found: Vec<_> =
            lines.iter().copied().filter(|it| it.breaks && it.closed == is_closed).collect();
        if !found.is_empty() {
            let _ = writeln!(text, "{title}");
            write_report_lines(&mut text, translated, main, &found);
            text.push('\n');
        }
    }
    let of = |outcome| lines.iter().filter(|line| line.outcome == outcome).count();
    let (same, unneeded) = (of(LineOutcome::Same), of(LineOutcome::Unneeded));
    push_line(&mut text, format_args!("{main}{more}: {}", pluralize(lines.len(), "line")));
    let _ = writeln!(text, "{same:4} equivalent, {unneeded} not needed");
    for (outcome, words) in
        [(LineOutcome::Close, "approximated"), (LineOutcome::Missing, "not supported")]
    {
        let found: Vec<&ReportLine> =
            lines.iter().copied().filter(|line| line.outcome == outcome && !line.breaks).collect();
        if of(outcome) > 0 {
            let _ = writeln!(text, "{:4} {words}", of(outcome));
            write_report_lines(&mut text, translated, main, &found);
        }
    }
    let hints =
        lines.iter().filter(|line| line.outcome == LineOutcome::Same && line.hint.is_some());
    for line in hints {
        let hint = line.hint.as_deref().unwrap_or_default();
        push_line(
            &mut text,
            format_args!("Review {}:{}: {hint}", relative_path(&line.file, main), line.line),
        );
    }
    for hint in &import.report.hints {
        push_line(&mut text, format_args!("Review {hint}"));
    }
    if let Some(verification) = verification {
        let requests = config_check::diagnostic_output::pluralize(verification.asked, "request");
        text.push_str(&format!("Compared: {requests}\n{}", verification.format_text()));
    }
    if written_files.is_empty() {
        text.push_str("No files were written. To write them, add --to /etc/ferrovia");
        return text;
    }
    push_line(&mut text, format_args!("Written: {}", format_file_list(written_files, output_dir)));
    let file = output_dir.join("ferrovia.yml");
    let _ = match file == Path::new(SERVICE_CONFIG_PATH) && Path::new(SERVICE_UNIT_PATH).exists() {
        // The service user may lack access to a key that the original server read as root.
        true => write!(
            text,
            "Stop and disable the old server, then run:  ferrovia check && \
             systemctl enable ferrovia.socket ferrovia && systemctl restart ferrovia"
        ),
        false => write!(text, "Try it:  ferrovia --configFile={}", shell::quote_path(&file)),
    };
    text
}

/// Returns the verdict, and the report's first line. Only a comparison can show that a site works.
pub(super) fn verdict(
    translated: &ImportOutput,
    verification: Option<&VerificationReport>,
) -> (Verdict, String) {
    let (verdict, cause) = find_verdict(translated, verification);
    let is_compared = verification.is_some();
    let sentence = match (verdict, is_compared) {
        (Verdict::Broken, _) => format!("The site will not work as before: {cause}."),
        (Verdict::Incomplete, true) => format!("The site will probably work: review {cause}."),
        (Verdict::Works, true) if cause.is_empty() => "The site will work.".to_owned(),
        (Verdict::Works, true) => format!("The site will work, with {cause}."),
        (Verdict::Works, false) if cause.is_empty() => "To compare them, add --prove.".to_owned(),
        (Verdict::Works | Verdict::Incomplete, false) => {
            format!("Review {cause}, and add --prove.")
        }
    };
    match is_compared {
        true => (verdict, sentence),
        false => (verdict, format!("The files were translated, and not compared. {sentence}")),
    }
}

/// Returns the verdict with its cause, which is empty if nothing differs.
fn find_verdict(
    translated: &ImportOutput,
    verification: Option<&VerificationReport>,
) -> (Verdict, String) {
    let report = &translated.import.report;
    let lines = |outcome| report.lines().filter(|line| line.outcome == outcome).count();
    let broken = |cause: &str| (Verdict::Broken, cause.to_owned());
    let differences = verification.map_or(0, |it| it.differences.len());
    if verification.is_some_and(VerificationReport::has_bypass) {
        return broken("it allows requests that were denied");
    }
    let errors =
        validate::find_errors(&translated.import.files, &translated.import.listen_addresses);
    if let Some(error) = errors.first() {
        return broken(&format!("the generated configuration has errors ({error})"));
    }
    match report.verdict() {
        Verdict::Broken => broken(&describe_breaking_lines(report)),
        _ if verification.is_some_and(|it| it.differences.iter().any(|it| it.selection)) => {
            broken("it selects or checks servers differently")
        }
        _ if verification.is_some_and(VerificationReport::has_new_error) => {
            broken("some of the compared requests fail")
        }
        _ if differences > 0 => (Verdict::Incomplete, pluralize(differences, "different response")),
        Verdict::Incomplete => {
            (Verdict::Incomplete, pluralize(lines(LineOutcome::Missing), "unsupported line"))
        }
        Verdict::Works => match lines(LineOutcome::Close) {
            0 => (Verdict::Works, String::new()),
            number => {
                (Verdict::Works, format!("small differences in {}", pluralize(number, "line")))
            }
        },
    }
}

/// Names the lines that break the verdict.
fn describe_breaking_lines(report: &ImportReport) -> String {
    let place =
        |line: &ReportLine| format!("{}:{}", relative_path(&line.file, &line.file), line.line);
    let places: Vec<String> = report.lines().filter(|it| it.breaks).map(place).collect();
    match places.split_at(places.len().min(NAMED_LINES_MAX)) {
        ([], _) => "nothing in this configuration serves requests".to_owned(),
        (named, []) => format!("see {}", named.join(", ")),
        (named, rest) => format!("see {} and {} more", named.join(", "), rest.len()),
    }
}

/// Lists files, or counts them if a directory has many.
fn format_file_list(paths: &[PathBuf], dir: &Path) -> String {
    let mut folders: BTreeMap<&Path, Vec<&PathBuf>> = BTreeMap::new();
    for path in paths {
        folders.entry(path.parent().unwrap_or(dir)).or_default().push(path);
    }
    let words = folders.into_iter().flat_map(|(dir, paths)| match paths.len() > LISTED_FILES_MAX {
        true => vec![format!("{} in {}", pluralize(paths.len(), "file"), dir.display())],
        false => paths.iter().map(|path| path.display().to_string()).collect(),
    });
    words.collect::<Vec<_>>().join(", ")
}

/// Lists lines with their reasons. Further lines with the same reason are listed by number only.
fn write_report_lines(
    text: &mut String,
    translated: &ImportOutput,
    main: &str,
    lines: &[&ReportLine],
) {
    let mut groups: BTreeMap<(&str, &str), Vec<&ReportLine>> = BTreeMap::new();
    let mut order = Vec::new();
    for line in lines {
        let reason = line.reason.as_deref().unwrap_or_default();
        let group = groups.entry((&*line.file, reason)).or_default();
        if group.is_empty() {
            order.push((&*line.file, reason));
        }
        group.push(line);
    }
    for key in order {
        let Some((first, others)) = groups.get(&key).and_then(|group| group.split_first()) else {
            continue;
        };
        let place = format!("{}:{}", relative_path(&first.file, main), first.line);
        let words = truncate_line(translated.files.line(&first.file, first.line));
        push_line(text, format_args!("     {place}  {words:SOURCE_CHARS_MAX$}  {}", key.1));
        if !others.is_empty() {
            let shown = others.iter().take(LINE_NUMBERS_MAX).map(|line| line.line.to_string());
            let mut numbers = shown.collect::<Vec<String>>().join(", ");
            if others.len() > LINE_NUMBERS_MAX {
                let _ = write!(numbers, " and {} more", others.len() - LINE_NUMBERS_MAX);
            }
            let _ = writeln!(text, "       also on line {numbers}");
        }
        if let Some(hint) = &first.hint {
            push_line(text, format_args!("       {hint}"));
        }
    }
}

/// Returns a path relative to the main file's directory.
fn relative_path<'a>(file: &'a str, main: &str) -> &'a str {
    let dir = Path::new(main).parent().unwrap_or(Path::new(""));
    let below = Path::new(file).strip_prefix(dir).ok().and_then(Path::to_str);
    below.filter(|below| !below.is_empty()).unwrap_or(file)
}

fn truncate_line(line: &str) -> String {
    // Tabs commonly separate the words of a directive.
    let line = line.replace('\t', " ");
    match line.char_indices().nth(SOURCE_CHARS_MAX) {
        Some((end, _)) => format!("{}…", line[..end].trim_end()),
        None => line,
    }
}

const SOURCE_CHARS_MAX: usize = 44;
const NAMED_LINES_MAX: usize = 3;
const LISTED_FILES_MAX: usize = 3;
/// The maximum number of line numbers to list per reason. `--json` lists all.
const LINE_NUMBERS_MAX: usize = 12;
/// The packaged service's configuration file, and its unit file.
const SERVICE_CONFIG_PATH: &str = "/etc/ferrovia/ferrovia.yml";
const SERVICE_UNIT_PATH: &str = "/usr/lib/systemd/system/ferrovia.service";
