//! hot path: the other paths for which an upstream may take a request's path.
//!
//! Servers differ in whether they decode `%2F`, split at a backslash, drop `;parameters`, merge
//! slashes and resolve dot segments, and in the order of those steps. Only a path that such a step
//! changes costs an allocation. A client chooses the path, so readings are made as they are asked
//! for, and none is kept.

use std::borrow::Cow;

use crate::percent;
use crate::url_path::{Slashes, remove_dot_segments};

/// A path as some upstream reads it.
#[derive(Debug, PartialEq, Eq)]
pub struct PathReading {
    pub path: Vec<u8>,
    pub kind: ReadingKind,
}

/// The step of a reading that moves a path the furthest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadingKind {
    /// Reserved characters are decoded, backslashes are slashes, or slashes are merged.
    Decoded,
    /// The `;parameters` of segments are dropped, and nothing is decoded.
    WithoutParameters,
    /// Dot segments are resolved.
    Resolved { escapes_root: bool },
}

/// A path has other readings, and is longer than [`AMBIGUOUS_PATH_BYTES_MAX`].
#[derive(Debug, PartialEq, Eq)]
pub struct PathTooLongError;

/// Each reading costs time in proportion to the path. Common servers refuse a target of 8 to 16 KiB.
pub const AMBIGUOUS_PATH_BYTES_MAX: usize = 64 * 1024;

/// Returns the readings that differ from the path: at most 48, of which some may be equal. Escapes of
/// unreserved characters other than the dot stay as they are, and so does `%25`.
pub fn readings(path: &[u8]) -> Result<impl Iterator<Item = PathReading>, PathTooLongError> {
    let readings = || {
        let all = UnresolvedForms::new(path).flat_map(with_resolved_forms);
        all.filter(move |reading| reading.path != path)
    };
    if path.len() > AMBIGUOUS_PATH_BYTES_MAX && readings().next().is_some() {
        return Err(PathTooLongError);
    }
    Ok(readings())
}

/// Returns `true` if an exemption matches a path, and no upstream can leave it through dot segments
/// or parameters, as in `/public/..%2Fadmin`. A path that is too long to tell is not exempt.
pub fn stays_exempt(path: &str, is_exempt: impl Fn(&str) -> bool) -> bool {
    let stays = |reading: PathReading| {
        reading.kind == ReadingKind::Decoded || is_exempt(&String::from_utf8_lossy(&reading.path))
    };
    is_exempt(path) && readings(path.as_bytes()).is_ok_and(|mut readings| readings.all(stays))
}

/// Returns `true` if a denial matches a path, one of its readings, or a script that these name. A
/// path that is too long to tell is denied.
pub fn is_any_denied(path: &str, is_denied: impl Fn(&str) -> bool) -> bool {
    let denies = |path: &[u8]| is_denied(&String::from_utf8_lossy(path));
    let denies_form = |path: &[u8]| denies(path) || script_paths(path).any(denies);
    let Ok(mut readings) = readings(path.as_bytes()) else { return true };
    denies_form(path.as_bytes()) || readings.any(|reading| denies_form(&reading.path))
}

/// Returns `true` if a reading of the path climbs above its root, or the path is too long to tell.
pub fn may_escape_root(path: &[u8]) -> bool {
    let Ok(mut readings) = readings(path) else { return true };
    readings.any(|reading| reading.kind == ReadingKind::Resolved { escapes_root: true })
}

/// Returns the first few prefixes of a path that name a PHP script, and are followed by path info.
pub fn script_paths(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    let is_script =
        |dot: &usize| path.get(*dot..dot + 5).is_some_and(|it| it.eq_ignore_ascii_case(b".php/"));
    memchr::memchr_iter(b'.', path).filter(is_script).take(SCRIPTS_MAX).map(|dot| &path[..dot + 4])
}

/// The path after each combination of [`STEPS`] in which every step changes it.
///
/// It remembers which combinations it has returned, and not their results: it applies one again
/// in order to add a step to it.
struct UnresolvedForms<'p> {
    path: &'p [u8],
    /// The next combination to try. Bit `n` stands for `STEPS[n]`.
    next_combination: usize,
    is_returned: [bool; COMBINATIONS],
}

impl<'p> UnresolvedForms<'p> {
    fn new(path: &'p [u8]) -> Self {
        let is_special = |pair: &[u8]| matches!(pair, b"//" | b"/.");
        let is_ordinary =
            memchr::memchr3(b'%', b';', b'\\', path).is_none() && !path.windows(2).any(is_special);
        let next_combination = if is_ordinary { COMBINATIONS } else { 0 };
        Self { path, next_combination, is_returned: [false; COMBINATIONS] }
    }

    /// Returns `None` if an earlier combination has the same result for an evident reason.
    fn form(&self, combination: usize) -> Option<Cow<'p, [u8]>> {
        let Some(last_step) = combination.checked_ilog2() else { return Some(self.path.into()) };
        let earlier_steps = combination - (1 << last_step);
        if !self.is_returned[earlier_steps] || combination == ONLY_LATE_PARAMETERS {
            return None;
        }
        let mut before = Cow::Borrowed(self.path);
        for (bit, step) in STEPS.iter().enumerate() {
            if earlier_steps & (1 << bit) != 0 {
                before = step(&before).into();
            }
        }
        let after = STEPS[last_step as usize](&before);
        (after != *before).then_some(after.into())
    }
}

impl<'p> Iterator for UnresolvedForms<'p> {
    type Item = (Cow<'p, [u8]>, ReadingKind);

    fn next(&mut self) -> Option<Self::Item> {
        while self.next_combination < COMBINATIONS {
            let combination = self.next_combination;
            self.next_combination += 1;
            if let Some(form) = self.form(combination) {
                self.is_returned[combination] = true;
                let kind = match combination {
                    ONLY_EARLY_PARAMETERS => ReadingKind::WithoutParameters,
                    _ => ReadingKind::Decoded,
                };
                return Some((form, kind));
            }
        }
        None
    }
}

/// Returns the readings of a form: with its dot segments, and with them resolved in both ways.
fn with_resolved_forms(
    (form, kind): (Cow<'_, [u8]>, ReadingKind),
) -> impl Iterator<Item = PathReading> + use<> {
    let resolve = |slashes| {
        let resolved = remove_dot_segments(&form, slashes);
        let kind = ReadingKind::Resolved { escapes_root: resolved.escapes_root };
        PathReading { path: merge_slashes(resolved.path), kind }
    };
    let has_dot_segment = form.split(|byte| *byte == b'/').any(|it| matches!(it, b"." | b".."));
    let merged_first = has_dot_segment.then(|| resolve(Slashes::Merge));
    let resolved_first = has_dot_segment
        .then(|| resolve(Slashes::Keep))
        .filter(|reading| Some(reading) != merged_first.as_ref());
    let unresolved = PathReading { path: merge_slashes(form.into_owned()), kind };
    [Some(unresolved), merged_first, resolved_first].into_iter().flatten()
}

fn drop_parameters(path: &[u8]) -> Vec<u8> {
    let mut is_parameter = false;
    let is_kept = |byte: &u8| {
        is_parameter = *byte == b';' || is_parameter && *byte != b'/';
        !is_parameter
    };
    path.iter().copied().filter(is_kept).collect()
}

fn decode_delimiters(path: &[u8]) -> Vec<u8> {
    percent::decode_except(path, |byte| !b":/?#[]@!$&'()*+,;=.".contains(&byte))
}

fn replace_backslashes(path: &[u8]) -> Vec<u8> {
    let mut path = percent::decode_except(path, |byte| byte != b'\\');
    path.iter_mut().filter(|byte| **byte == b'\\').for_each(|byte| *byte = b'/');
    path
}

fn merge_slashes(mut path: Vec<u8>) -> Vec<u8> {
    path.dedup_by(|one, other| *one == b'/' && *other == b'/');
    path
}

type Step = fn(&[u8]) -> Vec<u8>;

/// What may precede the removal of dot segments. Servers drop parameters before or after decoding.
const STEPS: [Step; 4] = [drop_parameters, decode_delimiters, replace_backslashes, drop_parameters];
const COMBINATIONS: usize = 1 << STEPS.len();
const ONLY_EARLY_PARAMETERS: usize = 0b0001;
/// With no step in between, this is the same as [`ONLY_EARLY_PARAMETERS`].
const ONLY_LATE_PARAMETERS: usize = 0b1000;

/// Clients choose the path, and each script costs a lookup.
const SCRIPTS_MAX: usize = 4;

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn check(path: &str, expected: &[&str]) {
        let readings = Vec::from_iter(readings(path.as_bytes()).expect("the path is short"));
        let paths = Vec::from_iter(readings.iter().map(|it| String::from_utf8_lossy(&it.path)));
        assert_eq!(paths, expected, "{path}");
    }

    #[test]
    fn ordinary_paths_have_no_other_reading() {
        check("/a/b.txt", &[]);
        check("/.well-known/a..b/", &[]);
        check("/a%20b/100%25/%252F", &[]);
        check("*", &[]);
    }

    #[test]
    fn encoded_slashes_and_backslashes_separate_segments() {
        check("/a%2Fb", &["/a/b"]);
        check("/%2Fa/b", &["/a/b"]);
        check("/a%5Cb\\c", &["/a/b/c"]);
        check("/users%3Apurge", &["/users:purge"]);
    }

    #[test]
    fn parameters_are_dropped_before_or_after_decoding() {
        check("/;/a;x=1/b", &["/a/b"]);
        check("/a%3Bx/b", &["/a;x/b", "/a/b"]);
        check("/a;x%2Fb", &["/a", "/a;x/b", "/a/b"]);
    }

    #[test]
    fn dot_segments_are_kept_or_resolved_with_and_without_merging() {
        check("/x/..;/a", &["/x/../a", "/a"]);
        check("/x%2F%2F..%2Fa", &["/x/../a", "/a", "/x/a"]);
        check("/x/%2E%2E/a", &["/x/../a", "/a"]);
    }

    #[test]
    fn only_a_surplus_of_parent_segments_escapes_the_root() {
        assert!(may_escape_root(b"/..%2Fa"));
        assert!(may_escape_root(b"/a\\b/..;/..;/c"));
        assert!(!may_escape_root(b"/a/..%2Fb"));
    }

    #[test]
    fn an_exemption_cannot_be_left() {
        let check = |path| stays_exempt(path, |it| it.starts_with("/public/"));
        assert!(check("/public/a") && check("/public/a%2Fb;c"));
        assert!(!check("/public/..%2Fadmin") && !check("/public/..;/admin") && !check("/a"));
    }

    #[test]
    fn a_denial_covers_every_reading() {
        let check =
            |path| is_any_denied(path, |it| it.starts_with("/admin") || it.ends_with(".php"));
        assert!(
            ["/admin", "/%2Fadmin", "/;/admin", "/x/..%2Fadmin", "/a.php/b"].into_iter().all(check)
        );
        assert!(!check("/team%2Fadmin;x"));
    }

    fn padded(start: &str, length: usize) -> String {
        format!("{start}{}", "a".repeat(length - start.len()))
    }

    #[test]
    fn an_ambiguous_path_above_the_limit_fails_closed() {
        for start in ["/a%2Fb/", "/a;b/", "/a%5Cb/", "/a//", "/a/../"] {
            let longest = padded(start, AMBIGUOUS_PATH_BYTES_MAX);
            assert!(stays_exempt(&longest, |_| true), "{start}");
            assert!(!is_any_denied(&longest, |_| false), "{start}");
            assert!(!may_escape_root(longest.as_bytes()), "{start}");

            let too_long = padded(start, AMBIGUOUS_PATH_BYTES_MAX + 1);
            assert!(!stays_exempt(&too_long, |_| true), "{start}");
            assert!(is_any_denied(&too_long, |_| false), "{start}");
            assert!(may_escape_root(too_long.as_bytes()), "{start}");
        }
    }

    #[test]
    fn a_path_with_one_reading_has_no_limit() {
        check(&padded("/a%20b/.c/", 1 << 20), &[]);
    }

    /// Applies every subset of the steps, and keeps all results.
    fn all_readings(path: &[u8]) -> BTreeSet<Vec<u8>> {
        let mut forms = vec![path.to_vec()];
        for step in [drop_parameters, decode_delimiters, replace_backslashes, drop_parameters] {
            forms.extend(forms.clone().iter().map(|form| step(form)));
        }
        let resolve = |slashes| forms.iter().map(move |it| remove_dot_segments(it, slashes).path);
        let resolved = resolve(Slashes::Merge).chain(resolve(Slashes::Keep));
        let all = forms.iter().cloned().chain(resolved).map(merge_slashes);
        all.filter(|reading| reading != path).collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn no_combination_of_steps_is_missed(path in r"/(/|a|\.|\.\.|;|\\|%2F|%5C|%3B|%2E){0,12}") {
            let found = readings(path.as_bytes()).expect("the path is short").map(|it| it.path);
            prop_assert_eq!(BTreeSet::from_iter(found), all_readings(path.as_bytes()));
        }
    }

    #[test]
    fn a_script_ends_before_its_path_info() {
        let scripts = Vec::from_iter(script_paths(b"/a.PHP/b.phpx/c.php/d.php"));
        assert_eq!(scripts, [&b"/a.PHP"[..], b"/a.PHP/b.phpx/c.php"]);
    }
}
