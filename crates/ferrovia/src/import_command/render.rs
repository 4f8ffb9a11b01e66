//! The report for people.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::{Path, PathBuf};

use import::{Line, Outcome};
use import_verify::Proof;

use super::Translated;
use crate::report::count;

/// Writes what became of the lines, the worst first.
pub(super) fn text(translated: &Translated, main: &str, proof: Option<&Proof>) -> String {
    let Translated { import, files, folder, written } = translated;
    let lines: Vec<&Line> = import.report.lines().collect();
    let others = files.names().count().saturating_sub(1);
    let more = match others {
        0 => String::new(),
        _ => format!(" and {} more", count(others, "file")),
    };
    let mut text = String::new();
    let closed: Vec<&Line> = lines.iter().copied().filter(|line| line.closed).collect();
    if !closed.is_empty() {
        text.push_str("Nobody gets in here until you have written a rule for it:\n");
        list(&mut text, translated, main, &closed);
        text.push('\n');
    }
    let of = |outcome| lines.iter().filter(|line| line.outcome == outcome).count();
    let (same, unneeded) = (of(Outcome::Same), of(Outcome::Unneeded));
    let _ = writeln!(text, "{main}{more}: {}", count(lines.len(), "line"));
    let _ = writeln!(text, "{same:4} the same, {unneeded} not needed");
    for (outcome, words) in
        [(Outcome::Close, "nearly the same"), (Outcome::Missing, "without a counterpart")]
    {
        let found: Vec<&Line> =
            lines.iter().copied().filter(|line| line.outcome == outcome).collect();
        if !found.is_empty() {
            let _ = writeln!(text, "{:4} {words}", found.len());
            list(&mut text, translated, main, &found);
        }
    }
    let hints = lines.iter().filter(|line| line.outcome == Outcome::Same && line.hint.is_some());
    for line in hints {
        let hint = line.hint.as_deref().unwrap_or_default();
        let _ = writeln!(text, "Look at {}:{}: {hint}", short(&line.file, main), line.line);
    }
    for hint in &import.report.hints {
        let _ = writeln!(text, "Look at {hint}");
    }
    if let Some(proof) = proof {
        let requests = crate::report::count(proof.asked, "request");
        text.push_str(&format!("Compared: {requests}\n{}", proof.table()));
    }
    if written.is_empty() {
        text.push_str("Nothing is written yet. To write it: --to /etc/ferrovia");
        return text;
    }
    let _ = writeln!(text, "Written: {}", shown(written, folder));
    let file = folder.join("ferrovia.yml");
    let _ = match file == Path::new(SERVED) && Path::new(SERVICE).exists() {
        // The service may not be allowed to read a key that the old program's root could.
        true => write!(
            text,
            "Stop the old program, and then:  ferrovia check && systemctl restart ferrovia"
        ),
        false => write!(text, "Try it:  ferrovia --configFile={}", file.display()),
    };
    text
}

/// Names files, and counts them where a folder has many.
fn shown(paths: &[PathBuf], folder: &Path) -> String {
    let mut folders: BTreeMap<&Path, Vec<&PathBuf>> = BTreeMap::new();
    for path in paths {
        folders.entry(path.parent().unwrap_or(folder)).or_default().push(path);
    }
    let words = folders.into_iter().flat_map(|(folder, paths)| match paths.len() > FILES_MAX {
        true => vec![format!("{} in {}", count(paths.len(), "file"), folder.display())],
        false => paths.iter().map(|path| path.display().to_string()).collect(),
    });
    words.collect::<Vec<_>>().join(", ")
}

/// Writes lines with their reasons. Lines with the same reason follow the first one by their numbers.
fn list(text: &mut String, translated: &Translated, main: &str, lines: &[&Line]) {
    let mut groups: BTreeMap<(&str, &str), Vec<&Line>> = BTreeMap::new();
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
        let place = format!("{}:{}", short(&first.file, main), first.line);
        let words = cut(translated.files.line(&first.file, first.line));
        let _ = writeln!(text, "     {place}  {words:SOURCE_CHARACTERS$}  {}", key.1);
        if !others.is_empty() {
            let shown = others.iter().take(NUMBERS_MAX).map(|line| line.line.to_string());
            let mut numbers = shown.collect::<Vec<String>>().join(", ");
            if others.len() > NUMBERS_MAX {
                let _ = write!(numbers, " and {} more", others.len() - NUMBERS_MAX);
            }
            let _ = writeln!(text, "       also in line {numbers}");
        }
        if let Some(hint) = &first.hint {
            let _ = writeln!(text, "       {hint}");
        }
    }
}

/// A path as seen from the folder of the main file.
fn short<'a>(file: &'a str, main: &str) -> &'a str {
    let folder = Path::new(main).parent().unwrap_or(Path::new(""));
    let below = Path::new(file).strip_prefix(folder).ok().and_then(Path::to_str);
    below.filter(|below| !below.is_empty()).unwrap_or(file)
}

fn cut(line: &str) -> String {
    match line.char_indices().nth(SOURCE_CHARACTERS) {
        Some((end, _)) => format!("{}…", line[..end].trim_end()),
        None => line.to_owned(),
    }
}

const SOURCE_CHARACTERS: usize = 44;
const FILES_MAX: usize = 3;
/// Lines with the same reason. `--json` has them all.
const NUMBERS_MAX: usize = 12;
/// What the service of the package reads, and the service.
const SERVED: &str = "/etc/ferrovia/ferrovia.yml";
const SERVICE: &str = "/usr/lib/systemd/system/ferrovia.service";
