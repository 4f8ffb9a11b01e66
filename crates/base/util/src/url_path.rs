//! hot path: removal of dot segments from URL paths. Each function allocates its result.

/// A path that starts with a slash and has no dot segments.
pub struct ResolvedPath {
    pub path: Vec<u8>,
    /// Whether a `..` at the root was dropped.
    pub escapes_root: bool,
}

/// The treatment of repeated slashes.
#[derive(Clone, Copy, PartialEq)]
pub enum Slashes {
    Keep,
    Merge,
}

/// Removes dot segments (RFC 3986, 5.2.4). A final one leaves a slash.
pub fn remove_dot_segments(input: &[u8], slashes: Slashes) -> ResolvedPath {
    let mut path = Vec::with_capacity(input.len() + 1);
    let (mut escapes_root, mut is_dropped) = (false, false);
    for segment in input.strip_prefix(b"/").unwrap_or(input).split(|byte| *byte == b'/') {
        is_dropped =
            matches!(segment, b"." | b"..") || segment.is_empty() && slashes == Slashes::Merge;
        if segment == b".." {
            escapes_root |= path.is_empty();
            path.truncate(memchr::memrchr(b'/', &path).unwrap_or(0));
        } else if !is_dropped {
            path.push(b'/');
            path.extend_from_slice(segment);
        }
    }
    path.extend(is_dropped.then_some(b'/'));
    ResolvedPath { path, escapes_root }
}

/// Removes dot segments and repeated slashes as Go's `URL.JoinPath` does: a final dot segment
/// leaves no slash.
pub fn clean(input: &str) -> String {
    let mut path = remove_dot_segments(input.as_bytes(), Slashes::Merge).path;
    if path.len() > 1 && path.ends_with(b"/") && !input.ends_with('/') {
        path.pop();
    }
    String::from_utf8(path).expect("whole segments of a string are UTF-8")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn check(input: &str, kept: &str, merged: &str, cleaned: &str) {
        assert_eq!(remove_dot_segments(input.as_bytes(), Slashes::Keep).path, kept.as_bytes());
        assert_eq!(remove_dot_segments(input.as_bytes(), Slashes::Merge).path, merged.as_bytes());
        assert_eq!(clean(input), cleaned);
    }

    #[test]
    fn all_normalizers_resolve_dot_segments_but_only_some_merge_or_trim_slashes() {
        check("", "/", "/", "/");
        check("/a//../b/", "/a/b/", "/b/", "/b/");
        check("//a/b/..", "//a/", "/a/", "/a");
        check("/../...", "/...", "/...", "/...");
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn dot_segment_removal_matches_reference_model(input in r"(/(\.{0,3}|a|é\.)){1,8}") {
            let (mut stack, mut leaves_root) = (Vec::new(), false);
            for segment in input.split('/') {
                match segment {
                    "" | "." => {}
                    ".." => leaves_root |= stack.pop().is_none(),
                    name => stack.push(name),
                }
            }
            stack.extend(input.ends_with('/').then_some(""));
            prop_assert_eq!(clean(&input), format!("/{}", stack.join("/")));
            prop_assert_eq!(remove_dot_segments(input.as_bytes(), Slashes::Merge).escapes_root, leaves_root);
        }
    }
}
