//! Restores the secrets of a file that does not parse, and was therefore masked line by line.
//!
//! Such a line has no option path. It is identified by what it shows, and by its landmark: the
//! nearest line above it that both texts have exactly once.

use std::collections::HashMap;

use config::diagnostic::SourceLocation;
use config::redact::{MASK, redact_lines};

use super::EditError;
use super::restore_secrets::misplaced_mask_error;

/// Replaces each masked line of `text` with that of `old`, and keeps its new indentation.
pub(super) fn restore_masked_lines(text: &str, old: &str, file: &str) -> Result<String, EditError> {
    let shown = redact_lines(old);
    let [lines, shown, originals] =
        [text, &shown, old].map(|text| Vec::from_iter(text.split_inclusive('\n')));
    let counts = [&lines, &shown].map(|lines| count_lines(lines));
    let is_landmark = |line: &str| {
        !line.is_empty() && !line.contains(MASK) && counts.iter().all(|it| it.get(line) == Some(&1))
    };
    let [sections, old_sections] = [&lines, &shown].map(|it| split_at_landmarks(it, &is_landmark));
    let misplaced = |at: usize| {
        let line = u32::try_from(at + 1).unwrap_or(u32::MAX);
        misplaced_mask_error(SourceLocation::new(file, line, 1))
    };
    let mut origins = vec![None; lines.len()];
    for (landmark, section) in &sections {
        let old_section = old_sections.get(landmark).map(Vec::as_slice).unwrap_or_default();
        for (at, origin) in match_masks(section, old_section) {
            origins[at] = origin;
        }
    }
    let mut restored = String::with_capacity(old.len());
    for (at, line) in lines.iter().enumerate() {
        match line.contains(MASK) {
            true => {
                let original = origins[at].and_then(|origin| originals.get(origin));
                let original = original.ok_or_else(|| misplaced(at))?;
                restored.push_str(&line.replacen(line.trim(), original.trim(), 1));
            }
            false => restored.push_str(line),
        }
    }
    // A renamed key above a secret would make it visible.
    let masked_again = redact_lines(&restored);
    let mut pairs = lines.iter().zip(masked_again.lines());
    match pairs.position(|(sent, shown)| sent.contains(MASK) && !shown.contains(MASK)) {
        Some(at) => Err(misplaced(at)),
        None => Ok(restored),
    }
}

/// The index of a line, and its text without indentation.
type NumberedLine<'a> = (usize, &'a str);

fn count_lines<'a>(lines: &[&'a str]) -> HashMap<&'a str, usize> {
    let mut counts = HashMap::new();
    lines.iter().for_each(|line| *counts.entry(line.trim()).or_default() += 1);
    counts
}

fn split_at_landmarks<'a>(
    lines: &[&'a str],
    is_landmark: &dyn Fn(&str) -> bool,
) -> HashMap<&'a str, Vec<NumberedLine<'a>>> {
    let (mut sections, mut landmark) = (HashMap::<_, Vec<_>>::new(), "");
    for (at, line) in lines.iter().map(|line| line.trim()).enumerate() {
        if is_landmark(line) {
            landmark = line;
        }
        sections.entry(landmark).or_default().push((at, line));
    }
    sections
}

/// Returns each masked line of a section with the index of its old line, if that is certain.
fn match_masks(new: &[NumberedLine<'_>], old: &[NumberedLine<'_>]) -> Vec<(usize, Option<usize>)> {
    let [new_groups, old_groups] = [new, old].map(|section| {
        let mut groups: HashMap<&str, Vec<usize>> = HashMap::new();
        for (offset, (_, line)) in section.iter().enumerate().filter(|(_, it)| it.1.contains(MASK))
        {
            groups.entry(line).or_default().push(offset);
        }
        groups
    });
    let mut origins = Vec::new();
    for (line, offsets) in &new_groups {
        let known = old_groups.get(line).map(Vec::as_slice).unwrap_or_default();
        for (index, offset) in offsets.iter().enumerate() {
            let origin = match known.len() == offsets.len() {
                true => Some(known[index]),
                // Some of the lines were typed again, each in its place.
                false => (new.len() == old.len() && old[*offset].1 == *line).then_some(*offset),
            };
            origins.push((new[*offset].0, origin.map(|offset| old[offset].0)));
        }
    }
    origins
}

#[cfg(test)]
mod tests {
    use super::*;

    const BROKEN: &str = "\
one:
  users:
    - ann:{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M=
    - kim:{SHA}nkJodvVJaGQeFTymJqcWXaiNKHk=
  realm \"staff
two:
   password: first
three:
  password: second
";

    /// Makes the same edit in the masked text and in the original.
    fn check(edit: impl Fn(&str) -> String) {
        let restored = restore_masked_lines(&edit(&redact_lines(BROKEN)), BROKEN, "a.yml");
        assert_eq!(restored, Ok(edit(BROKEN)));
    }

    #[test]
    fn repairs_keep_each_secret_in_its_place() {
        check(|text| text.replace("realm \"staff", "realm: staff"));
        check(|text| text.replace("   password", "  password"));
        check(|text| format!("# note\n{}", text.replace("two:", "new: 1\ntwo:")));
        check(|text| text.replace('\n', "\r\n"));
        check(|text| {
            let (start, last) = text.split_once("three:").expect("a key");
            format!("three:{last}{start}")
        });
    }

    #[test]
    fn one_of_several_masked_lines_can_be_typed_again() {
        let text = redact_lines(BROKEN).replacen("***", "- ann:new", 1);
        let expected = BROKEN.replace("{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M=", "new");
        assert_eq!(restore_masked_lines(&text, BROKEN, "a.yml"), Ok(expected));
    }

    #[test]
    fn masks_of_uncertain_origin_are_rejected_with_their_line() {
        let line = |text: &str| restore_masked_lines(text, BROKEN, "a.yml").err()?.location;
        let shown = redact_lines(BROKEN);
        assert_eq!(line(&shown.replacen("    ***\n", "", 1)).map(|it| it.line), Some(3));
        assert_eq!(line(&format!("{shown}  note: ***\n")).map(|it| it.line), Some(10));
    }
}
