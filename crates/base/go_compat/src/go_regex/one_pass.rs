//! A one-pass matcher for patterns in which each input character determines the next step.
//!
//! Nearly all path patterns qualify, such as `^/api/v([0-9]+)/(.*)`. The general engine takes
//! longer for one match than everything else a middleware does per request
//! (`cargo xtask bench middlewares`).

use regex_syntax::hir::{Class, ClassUnicode, Hir, HirKind, Look, Repetition};

use super::ReplacementTemplate;

/// An anchored pattern that never backtracks.
#[derive(Debug)]
pub(super) struct OnePass {
    steps: Vec<Step>,
}

#[derive(Debug)]
enum Step {
    /// One ASCII character.
    Byte(u8),
    Text(Box<str>),
    Run(Run),
    /// A capture group that consists of one run, the common case.
    Group(usize, Run),
    Open(usize),
    Close(usize),
    End,
}

/// A greedy, bounded repetition of a character class.
#[derive(Debug)]
struct Run {
    /// Indexed by byte. Accepts all non-ASCII bytes or none, so that no character is split.
    accepted_bytes: Box<[bool; 256]>,
    /// The only rejected byte, if there is just one, such as the newline for `.` or the slash for
    /// `[^/]`. Enables a `memchr` search.
    stop_byte: Option<u8>,
    min: usize,
    max: usize,
}

/// The captures of a match; index 0 is the whole match.
pub(super) type Groups<'t> = [Option<&'t str>; GROUPS_MAX];

/// The maximum number of groups, including the whole match. Patterns with more use the engine.
const GROUPS_MAX: usize = 8;

impl OnePass {
    /// Compiles a pattern, or returns `None` if it needs the engine.
    pub(super) fn new(pattern: &Hir) -> Option<Self> {
        let HirKind::Concat(parts) = pattern.kind() else { return None };
        let (start, parts) = parts.split_first()?;
        let HirKind::Look(Look::Start) = start.kind() else { return None };
        let mut pass = Self { steps: Vec::new() };
        for part in parts {
            pass.compile_part(part)?;
        }
        pass.is_backtrack_free().then_some(pass)
    }

    fn compile_part(&mut self, part: &Hir) -> Option<()> {
        match part.kind() {
            HirKind::Empty => {}
            HirKind::Look(Look::End) => self.steps.push(Step::End),
            HirKind::Literal(literal) => {
                self.steps.push(match &*literal.0 {
                    [byte @ ..=0x7f] => Step::Byte(*byte),
                    text => Step::Text(std::str::from_utf8(text).ok()?.into()),
                });
            }
            HirKind::Class(class) => self.steps.push(Step::Run(Run::new(class, 1, Some(1))?)),
            HirKind::Repetition(Repetition { min, max, greedy: true, sub }) => {
                let run = match sub.kind() {
                    HirKind::Class(class) => Run::new(class, *min, *max)?,
                    HirKind::Literal(literal) => Run::from_byte(&literal.0, *min, *max)?,
                    _ => return None,
                };
                self.steps.push(Step::Run(run));
            }
            HirKind::Capture(group) => {
                let index = usize::try_from(group.index).ok().filter(|at| *at < GROUPS_MAX)?;
                let start = self.steps.len();
                self.steps.push(Step::Open(index));
                self.compile_part(&group.sub)?;
                match self.steps.pop() {
                    Some(Step::Run(run)) if self.steps.len() == start + 1 => {
                        self.steps.truncate(start);
                        self.steps.push(Step::Group(index, run));
                    }
                    last => {
                        self.steps.extend(last);
                        self.steps.push(Step::Close(index));
                    }
                }
            }
            HirKind::Concat(parts) => parts.iter().try_for_each(|part| self.compile_part(part))?,
            _ => return None,
        }
        Some(())
    }

    /// Returns `true` if no run needs backtracking: the next step starts with a character that the
    /// run rejects.
    fn is_backtrack_free(&self) -> bool {
        let is_mark = |step: &&Step| matches!(step, Step::Open(_) | Step::Close(_));
        self.steps.iter().enumerate().all(|(at, step)| {
            let (Step::Run(run) | Step::Group(_, run)) = step else { return true };
            let next = self.steps[at + 1..].iter().find(|step| !is_mark(step));
            match next {
                _ if run.min == run.max => true,
                None | Some(Step::End) => true,
                Some(Step::Byte(byte)) => !run.accepted_bytes[usize::from(*byte)],
                Some(Step::Text(text)) => {
                    text.bytes().next().is_some_and(|first| !run.accepted_bytes[usize::from(first)])
                }
                Some(_) => false,
            }
        })
    }

    /// Recognizes a literal prefix followed by the rest of the line, with a group that captures at
    /// least that rest. Returns the prefix, the group's offset in it, and the group.
    pub(super) fn prefix_capture(&self) -> Option<(String, usize, usize)> {
        let (last, before) = self.steps.split_last()?;
        let (last, before) = match (last, before) {
            (Step::Close(_), [before @ .., run]) => (run, before),
            _ => (last, before),
        };
        let mut text = String::new();
        let mut open = None;
        for step in before {
            match step {
                Step::Byte(byte) => text.push(char::from(*byte)),
                Step::Text(more) => text.push_str(more),
                Step::Open(group) if open.is_none() => open = Some((*group, text.len())),
                _ => return None,
            }
        }
        let (run, group, start) = match (last, open) {
            (Step::Group(group, run), None) => (run, *group, text.len()),
            (Step::Run(run), Some((group, start))) => (run, group, start),
            _ => return None,
        };
        let takes_lines = run.stop_byte == Some(b'\n') && run.min == 0 && run.max == usize::MAX;
        takes_lines.then_some((text, start, group))
    }

    /// Returns the match in `text`, and stores the captures in `groups`.
    #[inline(always)]
    pub(super) fn find<'t>(&self, text: &'t str, groups: &mut Groups<'t>) -> Option<&'t str> {
        let mut rest = text;
        for step in &self.steps {
            match step {
                Step::Byte(expected) => rest = strip_byte(rest, *expected)?,
                Step::Text(expected) => rest = rest.strip_prefix(&**expected)?,
                Step::Run(run) => rest = run.split(rest)?.1,
                Step::Group(group, run) => {
                    let (taken, left) = run.split(rest)?;
                    groups[*group] = Some(taken);
                    rest = left;
                }
                // An open group holds the remaining input until it closes.
                Step::Open(group) => groups[*group] = Some(rest),
                Step::Close(group) => {
                    groups[*group] = groups[*group].map(|it| consumed_prefix(it, rest))
                }
                Step::End if !rest.is_empty() => return None,
                Step::End => {}
            }
        }
        groups[0] = Some(consumed_prefix(text, rest));
        groups[0]
    }

    /// Replaces the match, or returns `None` if there is none.
    #[inline]
    pub(super) fn replace(&self, text: &str, template: &ReplacementTemplate) -> Option<String> {
        let mut groups = Groups::default();
        let matched = self.find(text, &mut groups)?;
        let group = |index: usize| groups.get(index).copied().flatten();
        let rest = &text[matched.len()..];
        let mut result = String::with_capacity(template.expanded_len(group) + rest.len());
        template.expand(group, &mut result);
        result.push_str(rest);
        Some(result)
    }
}

/// Returns the part of `text` before its suffix `rest`.
#[inline]
fn consumed_prefix<'t>(text: &'t str, rest: &str) -> &'t str {
    text.get(..text.len() - rest.len()).unwrap_or_default()
}

/// Strips one leading byte. Most groups are separated by one, and a string comparison costs a call.
#[inline]
fn strip_byte(text: &str, character: u8) -> Option<&str> {
    (text.as_bytes().first() == Some(&character)).then(|| text.get(1..))?
}

impl Run {
    fn new(class: &Class, min: u32, max: Option<u32>) -> Option<Self> {
        let Class::Unicode(class) = class else { return None };
        let has_non_ascii = accepts_non_ascii(class)?;
        let (min, max) = bounds(min, max)?;
        // Runs count bytes, so they cannot count multi-byte characters.
        if has_non_ascii && (min > 1 || max != usize::MAX) {
            return None;
        }
        let mut takes = Box::new([has_non_ascii; 256]);
        for (byte, takes) in takes.iter_mut().enumerate().take(128) {
            let ranges = class.ranges();
            let character = char::from(u8::try_from(byte).ok()?);
            *takes = ranges.iter().any(|range| (range.start()..=range.end()).contains(&character));
        }
        let mut ends = (0..=u8::MAX).filter(|byte| !takes[usize::from(*byte)]);
        let stop_byte = ends.next().filter(|_| ends.next().is_none());
        Some(Self { accepted_bytes: takes, stop_byte, min, max })
    }

    fn from_byte(literal: &[u8], min: u32, max: Option<u32>) -> Option<Self> {
        let [byte @ ..=0x7f] = literal else { return None };
        let (min, max) = bounds(min, max)?;
        let mut accepted_bytes = Box::new([false; 256]);
        accepted_bytes[usize::from(*byte)] = true;
        Some(Self { accepted_bytes, stop_byte: None, min, max })
    }

    /// Splits `text` into the matched prefix and the rest.
    #[inline]
    fn split<'t>(&self, text: &'t str) -> Option<(&'t str, &'t str)> {
        let bytes = text.as_bytes();
        let bytes = &bytes[..bytes.len().min(self.max)];
        let end = match self.stop_byte {
            Some(end) if bytes.len() >= MEMCHR_BYTES_MIN => memchr::memchr(end, bytes),
            _ => bytes.iter().position(|byte| !self.accepted_bytes[usize::from(*byte)]),
        };
        let end = end.unwrap_or(bytes.len());
        if end < self.min { None } else { text.split_at_checked(end) }
    }
}

/// For shorter input, `memchr` costs more than it saves.
const MEMCHR_BYTES_MIN: usize = 16;

fn bounds(min: u32, max: Option<u32>) -> Option<(usize, usize)> {
    let max = max.map_or(Some(usize::MAX), |max| usize::try_from(max).ok())?;
    Some((usize::try_from(min).ok()?, max))
}

/// Returns whether a class contains all non-ASCII characters or none; `None` if it contains only
/// some.
fn accepts_non_ascii(class: &ClassUnicode) -> Option<bool> {
    match class.ranges().last() {
        Some(last) if last.end() == char::MAX && last.start() <= '\u{80}' => Some(true),
        Some(last) if !last.end().is_ascii() => None,
        _ => Some(false),
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::Groups;
    use crate::go_regex::GoRegex;

    fn check(pattern: &str, is_one_pass: bool) {
        let regex = GoRegex::new(pattern).expect("a good pattern");
        assert_eq!(regex.one_pass.is_some(), is_one_pass, "{pattern}");
    }

    #[test]
    fn common_anchored_patterns_compile_to_one_pass() {
        for pattern in [
            "^/api",
            "^/api/(.*)",
            "^/api/v([0-9]+)/(.*)$",
            "^/([^/]+)/([^/]*)(/.*)",
            "^https?://([^/]+)/(.*)",
            "^/[a-z]{2}/",
            "^/[a-z][a-z]*",
            "^(?i)/api",
        ] {
            check(pattern, true);
        }
    }

    #[test]
    fn backtracking_patterns_fall_back_to_regex_engine() {
        for pattern in [
            "/api",
            "^/a|/b",
            "^/(ab|c)/",
            "^/(.*)/x",
            "^/.*?/x",
            "^[a-z]*[0-9]*b",
            "^[a-z]+a",
            "^[é-ü]+",
            "^[^/]{3}",
        ] {
            check(pattern, false);
        }
    }

    fn check_beginning(pattern: &str, template: &str, expected: Option<(&str, &str)>) {
        let regex = GoRegex::new(pattern).expect("a good pattern");
        let beginning = regex.prefix_rewrite(&regex.compile_template(template));
        let found = beginning
            .as_ref()
            .map(|it| (it.new_prefix(), it.strip_prefix("/api/x").unwrap_or("-")));
        assert_eq!(found, expected, "{pattern} {template}");
    }

    #[test]
    fn regex_replacement_that_only_swaps_a_literal_prefix_is_recognized() {
        check_beginning("^/api/(.*)", "/v1/$1", Some(("/v1/", "x")));
        check_beginning("^/api(/.*)", "$1", Some(("", "/x")));
        check_beginning("^/old/(.*)", "/$1", Some(("/", "-")));
        check_beginning("^/api/(.*)$", "/$1", None);
        check_beginning("^/api/(.*)", "/$1/", None);
        check_beginning("^/api/(.*)", "/$0", None);
        check_beginning("^/api/(.+)", "/$1", None);
        check_beginning("^/[a-z]+/(.*)", "/$1", None);
        check_beginning("^/api/.*", "/", None);
    }

    /// A piece of a pattern.
    fn piece() -> impl Strategy<Value = String> {
        let class = prop_oneof![
            Just("[a-b]"),
            Just("[^/]"),
            Just("."),
            Just("a"),
            Just("/"),
            Just("[0-9é]"),
            Just("b")
        ];
        let count =
            prop_oneof![Just(""), Just("*"), Just("+"), Just("?"), Just("{2}"), Just("{1,2}")];
        (class, count, any::<bool>()).prop_map(|(class, count, is_group)| match is_group {
            true => format!("({class}{count})"),
            false => format!("{class}{count}"),
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2000))]
        #[test]
        fn one_pass_matcher_agrees_with_regex_engine(
            pieces in vec(piece(), 0..6),
            has_end: bool,
            texts in vec("[ab/0é\n]{0,24}", 1..20),
        ) {
            let end = if has_end { "$" } else { "" };
            let pattern = format!("^{}{end}", pieces.concat());
            let regex = GoRegex::new(&pattern).expect("a good pattern");
            let Some(one_pass) = &regex.one_pass else { return Ok(()) };
            let template = regex.compile_template("/x$1");
            let beginning = regex.prefix_rewrite(&template);
            for text in texts {
                if let Some(beginning) = beginning.as_ref().filter(|_| !text.contains('\n')) {
                    let replaced = beginning.strip_prefix(&text).map(|kept| format!("/x{kept}"));
                    prop_assert_eq!(replaced, regex.replace_all_compiled(&text, &template), "{}", &pattern);
                }
                let mut groups = Groups::default();
                let found = one_pass.find(&text, &mut groups);
                let engines = regex.engine().captures(&text);
                let expected = engines.as_ref().and_then(|engines| engines.get(0));
                prop_assert_eq!(found, expected.map(|it| it.as_str()), "{} on {:?}", &pattern, &text);
                for (group, expected) in engines.iter().flat_map(|engines| engines.iter().enumerate()) {
                    let expected = expected.map(|group| group.as_str());
                    prop_assert_eq!(groups[group], expected, "{} {:?}", &pattern, &text);
                }
            }
        }
    }
}
