//! Line-based diffs and their reversal.

use std::collections::HashMap;

use serde::{Deserialize, Serialize};

/// A run of lines and its replacement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hunk {
    old: Vec<String>,
    new: Vec<String>,
    /// Context lines before and after the hunk.
    before: Vec<String>,
    after: Vec<String>,
}

/// Computes the hunks between two versions. Lines keep their terminators.
pub fn compute_hunks(old: &str, new: &str) -> Vec<Hunk> {
    let (old, new) = (split_lines(old), split_lines(new));
    let texts = |lines: &[&str]| lines.iter().map(ToString::to_string).collect::<Vec<_>>();
    let hunk = |(at, new_at, gone, come): Difference| Hunk {
        old: texts(&old[at..at + gone]),
        new: texts(&new[new_at..new_at + come]),
        before: texts(&old[at.saturating_sub(CONTEXT_LINES)..at]),
        after: texts(&old[at + gone..(at + gone + CONTEXT_LINES).min(old.len())]),
    };
    diff_lines(&old, &new).into_iter().map(hunk).collect()
}

/// Formats a unified diff like `diff -u`. `redacted` holds the redacted lines of both versions.
pub fn format_unified(file: &str, texts: (&str, &str), redacted: (&[String], &[String])) -> String {
    let (old, new) = (split_lines(texts.0), split_lines(texts.1));
    let mut text = format!("--- {file}\n+++ {file}\n");
    let mut put = |mark: char, lines: &[String]| {
        for line in lines {
            text.push(mark);
            text.push_str(line.trim_end_matches(['\r', '\n']));
            text.push('\n');
        }
    };
    let all = diff_lines(&old, &new);
    let is_near =
        |one: &Difference, next: &Difference| next.0 - (one.0 + one.2) <= 2 * CONTEXT_LINES;
    for group in all.chunk_by(is_near) {
        let (Some(first), Some(last)) = (group.first(), group.last()) else { continue };
        let before = first.0.min(CONTEXT_LINES);
        let end = (last.0 + last.2 + CONTEXT_LINES).min(old.len());
        let gone = end - (first.0 - before);
        let come = gone + group.iter().map(|it| it.3).sum::<usize>()
            - group.iter().map(|it| it.2).sum::<usize>();
        let start =
            |at: usize, count: usize| if count == 0 { at - before } else { at - before + 1 };
        let (start, new_start) = (start(first.0, gone), start(first.1, come));
        put('@', &[format!("@ -{start},{gone} +{new_start},{come} @@")]);
        let mut position = first.0 - before;
        for &(at, new_at, gone, come) in group {
            put(' ', &redacted.0[position..at]);
            put('-', &redacted.0[at..at + gone]);
            put('+', &redacted.1[new_at..new_at + come]);
            position = at + gone;
        }
        put(' ', &redacted.0[position..end]);
    }
    text
}

/// Reverts hunks in a file that may have changed since. Returns `None` if a hunk no longer matches
/// or its position is ambiguous. The caller verifies the position by parsing the result.
pub fn revert_hunks(text: &str, hunks: &[Hunk]) -> Option<String> {
    let mut lines: Vec<String> = split_lines(text).into_iter().map(str::to_owned).collect();
    let mut comparisons_left = COMPARISONS_MAX;
    // Work backward, so that earlier hunks keep their positions.
    for hunk in hunks.iter().rev() {
        let at = hunk.locate(&lines, &mut comparisons_left)?;
        lines.splice(at..at + hunk.new.len(), hunk.old.iter().cloned());
    }
    Some(lines.concat())
}

/// Reverts hunks in the version that they produced, at the positions in their [`format_unified`]
/// diff without its two header lines. The caller verifies the result.
pub fn revert_at_recorded_positions(text: &str, hunks: &[Hunk], unified: &str) -> Option<String> {
    let (lines, mut hunks, mut reverted) = (split_lines(text), hunks.iter(), String::new());
    let (mut position, mut copied, mut is_in_hunk) = (0_usize, 0, false);
    for line in unified.lines() {
        let is_change = line.starts_with(['+', '-']);
        if line.starts_with('@') {
            let start: u32 = line.split_once('+')?.1.split(',').next()?.parse().ok()?;
            position = start.saturating_sub(1) as usize;
        } else if !is_change {
            position += 1;
        } else if !is_in_hunk {
            let Some(hunk) = hunks.next() else { break };
            reverted.extend([lines.get(copied..position)?.concat(), hunk.old.concat()]);
            position += hunk.new.len();
            copied = position;
        }
        is_in_hunk = is_change;
    }
    Some(reverted + &lines.get(copied..)?.concat())
}

impl Hunk {
    /// Locates the hunk's new lines at the position with the most matching context.
    fn locate(&self, lines: &[String], comparisons_left: &mut usize) -> Option<usize> {
        let last = lines.len().checked_sub(self.new.len())?;
        let mut best: Option<(usize, usize)> = None;
        let mut is_unclear = false;
        for at in 0..=last {
            let equal =
                lines[at..].iter().zip(&self.new).take_while(|(one, other)| one == other).count();
            *comparisons_left = comparisons_left.checked_sub(equal + 1)?;
            if equal < self.new.len() {
                continue;
            }
            let alike = |known: &mut dyn Iterator<Item = (&String, &String)>| {
                known.take_while(|(one, other)| one == other).count()
            };
            let before = alike(&mut self.before.iter().rev().zip(lines[..at].iter().rev()));
            let after = alike(&mut self.after.iter().zip(&lines[at + self.new.len()..]));
            let is_at_edge =
                self.before.is_empty() && at == 0 || self.after.is_empty() && at == last;
            let score = before + after + usize::from(is_at_edge);
            is_unclear = match best {
                Some((known, _)) if known == score => true,
                Some((known, _)) if known > score => is_unclear,
                _ => false,
            };
            if best.is_none_or(|(known, _)| score > known) {
                best = Some((score, at));
            }
        }
        best.filter(|_| !is_unclear).map(|(_, at)| at)
    }
}

fn split_lines(text: &str) -> Vec<&str> {
    text.split_inclusive('\n').collect()
}

/// Old position, new position, lines removed, and lines added.
type Difference = (usize, usize, usize, usize);

fn diff_lines(old: &[&str], new: &[&str]) -> Vec<Difference> {
    diff_with_limit(old, new, LCS_CELLS_MAX)
}

fn diff_with_limit(old: &[&str], new: &[&str], cells_max: usize) -> Vec<Difference> {
    let first = old.iter().zip(new).take_while(|(old, new)| old == new).count();
    let (old, new) = (&old[first..], &new[first..]);
    let last = old.iter().rev().zip(new.iter().rev()).take_while(|(old, new)| old == new).count();
    let (old, new) = (&old[..old.len() - last], &new[..new.len() - last]);
    if old.is_empty() && new.is_empty() {
        return Vec::new();
    }
    if old.len().saturating_mul(new.len()) > cells_max {
        let anchor = if cells_max > 0 { find_anchor(old, new) } else { None };
        let Some((at, new_at)) = anchor else { return vec![(first, first, old.len(), new.len())] };
        // The parts share the limit, which also bounds the depth of the recursion.
        let diff_part = |old: &[&str], new: &[&str], start: usize, new_start: usize| {
            let found = diff_with_limit(old, new, cells_max / 2).into_iter();
            found.map(|it| (start + it.0, new_start + it.1, it.2, it.3)).collect::<Vec<_>>()
        };
        let head = diff_part(&old[..at], &new[..new_at], first, first);
        let tail =
            diff_part(&old[at + 1..], &new[new_at + 1..], first + at + 1, first + new_at + 1);
        return [head, tail].concat();
    }
    // Longest common subsequence lengths for all suffixes.
    let width = new.len() + 1;
    let mut common = vec![0_u32; (old.len() + 1) * width];
    for at in (0..old.len()).rev() {
        for new_at in (0..new.len()).rev() {
            common[at * width + new_at] = match old[at] == new[new_at] {
                true => common[(at + 1) * width + new_at + 1] + 1,
                false => common[(at + 1) * width + new_at].max(common[at * width + new_at + 1]),
            };
        }
    }
    let mut found: Vec<Difference> = Vec::new();
    let (mut at, mut new_at) = (0, 0);
    while at < old.len() || new_at < new.len() {
        if at < old.len() && new_at < new.len() && old[at] == new[new_at] {
            (at, new_at) = (at + 1, new_at + 1);
            continue;
        }
        let goes = new_at == new.len()
            || at < old.len()
                && common[(at + 1) * width + new_at] >= common[at * width + new_at + 1];
        let here = (first + at, first + new_at);
        match found.last_mut() {
            Some((start, new_start, gone, come))
                if (*start + *gone, *new_start + *come) == here =>
            {
                if goes {
                    *gone += 1
                } else {
                    *come += 1
                }
            }
            _ => found.push((here.0, here.1, usize::from(goes), usize::from(!goes))),
        }
        if goes { at += 1 } else { new_at += 1 }
    }
    found
}

/// Returns both positions of the most central line that each version has exactly once.
fn find_anchor<'a>(old: &[&'a str], new: &[&'a str]) -> Option<(usize, usize)> {
    let [in_old, in_new] = [old, new].map(|lines| {
        let mut positions: HashMap<&str, Option<usize>> = HashMap::new();
        for (at, line) in lines.iter().copied().enumerate() {
            positions.entry(line).and_modify(|it| *it = None).or_insert(Some(at));
        }
        positions
    });
    let anchors = old.iter().filter_map(|line| (*in_old.get(line)?).zip(*in_new.get(line)?));
    anchors.min_by_key(|(at, _)| at.abs_diff(old.len() / 2))
}

const CONTEXT_LINES: usize = 3;
/// Allows 2,000 by 2,000 lines. Larger inputs are split, or else become a single hunk.
const LCS_CELLS_MAX: usize = 4_000_000;
/// Maximum line comparisons per undo. Many identical lines would take quadratic time.
const COMPARISONS_MAX: usize = 100_000_000;
