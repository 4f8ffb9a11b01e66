//! hot path
//!
//! The paths that a rule spells out, and the other spellings that upstreams accept for them.

use go_compat::go_regex::GoRegex;

use crate::index_key::PathKey;
use crate::matcher_tree::MatcherNode;
use crate::matchers::v2::template::{Template, TemplateTarget};
use crate::{Rule, go_text};

/// An argument of `Path` or `PathPrefix`.
pub struct LiteralPath {
    pub key: PathKey,
    /// See [`Self::stem`].
    stem_length: usize,
    placeholder: Option<Placeholder>,
}

/// The paths that a Traefik 2 placeholder was meant to match.
enum Placeholder {
    /// All that start with the text before it.
    Rest,
    /// Those that Traefik 2 matched, where the text before it would include unrelated pages.
    Template(GoRegex),
}

/// How a request's path differs from a literal path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Variation {
    /// In letter case, a trailing slash, or path info after a file name.
    Spelling,
    /// It names the directory of this index file.
    Directory,
    /// It has a value for a placeholder.
    Placeholder,
}

impl Rule {
    /// Returns the literal paths that the rule matches, except `/`.
    pub fn matched_paths(&self) -> Vec<LiteralPath> {
        let mut paths = Vec::new();
        collect_paths(&self.root, false, &mut paths);
        paths
    }

    /// Returns the literal paths of its negated matchers.
    pub fn excluded_paths(&self) -> Vec<LiteralPath> {
        let mut paths = Vec::new();
        collect_paths(&self.root, true, &mut paths);
        paths
    }
}

impl LiteralPath {
    fn new(key: PathKey) -> Self {
        let text = key.bytes();
        let template = Template::parse(text).ok().filter(|it| it.as_literal().is_none());
        let placeholder = template.as_ref().and_then(|it| Placeholder::new(it, &key));
        let name = last_segment(text);
        let stem_length = match template.filter(|_| placeholder.is_some()) {
            Some(template) => template.literal_prefix().len(),
            // The site's own index file is often blocked only to hide it from URLs.
            None if name.starts_with(b"index.") && text.len() > name.len() + 1 => {
                text.len() - name.len()
            }
            None if key.is_exact() && name.is_empty() => text.len() - 1,
            None => text.len(),
        };
        Self { key, stem_length, placeholder }
    }

    /// Returns the text with which all its variations start, in some letter case.
    #[inline]
    pub fn stem(&self) -> &[u8] {
        &self.key.bytes()[..self.stem_length]
    }

    /// Returns a path as the rule would spell it, if it is a variation that the rule does not match.
    #[inline]
    pub fn respell(&self, path: &[u8]) -> Option<(Vec<u8>, Variation)> {
        let has_stem = path.get(..self.stem_length)?.eq_ignore_ascii_case(self.stem());
        if has_stem && !self.key.matches(path) { self.respell_after_stem(path) } else { None }
    }

    #[cold]
    fn respell_after_stem(&self, path: &[u8]) -> Option<(Vec<u8>, Variation)> {
        let (text, stem) = (self.key.bytes(), self.stem());
        if let Some(placeholder) = &self.placeholder {
            let respelled = replace_prefix(path, stem)?;
            let is_meant = match placeholder {
                Placeholder::Rest => true,
                Placeholder::Template(regex) => regex.is_match(&go_text::decode_lossy(&respelled)),
            };
            return is_meant.then(|| (text.to_vec(), Variation::Placeholder));
        }
        if path.len() == stem.len() && stem != text {
            let is_index = stem.ends_with(b"/");
            let variation = if is_index { Variation::Directory } else { Variation::Spelling };
            return Some((text.to_vec(), variation));
        }
        let mut respelled = replace_prefix(path, text)?;
        if self.key.is_exact() {
            let rest = &path[text.len()..];
            let is_path_info = rest.starts_with(b"/") && names_file(text);
            if !rest.is_empty() && rest != b"/" && !is_path_info {
                return None;
            }
            respelled.truncate(text.len());
        }
        Some((respelled, Variation::Spelling))
    }
}

impl Placeholder {
    fn new(template: &Template<'_>, key: &PathKey) -> Option<Self> {
        let is_at_root = template.literal_prefix() == "/";
        if !is_at_root && template.ends_with_variables() {
            return Some(Self::Rest);
        }
        let is_exact = is_at_root && key.is_exact();
        let target = if is_exact { TemplateTarget::Path } else { TemplateTarget::PathPrefix };
        template.compile(target).ok().map(Self::Template)
    }
}

fn collect_paths(node: &MatcherNode, wants_negated: bool, paths: &mut Vec<LiteralPath>) {
    match node {
        MatcherNode::Leaf { matcher, is_negated, .. } if *is_negated == wants_negated => {
            let keys =
                matcher.condition().literal_paths().into_iter().filter(|key| key.bytes() != b"/");
            paths.extend(keys.map(LiteralPath::new));
        }
        MatcherNode::Leaf { .. } => {}
        MatcherNode::All(nodes) | MatcherNode::Any(nodes) => {
            nodes.iter().for_each(|node| collect_paths(node, wants_negated, paths));
        }
    }
}

/// Gives a path the letter case of `prefix`. Only whole segments change, so `/Administration` does
/// not start with `/admin`.
fn replace_prefix(path: &[u8], prefix: &[u8]) -> Option<Vec<u8>> {
    let (start, rest) = path.split_at_checked(prefix.len())?;
    let ends_segment = rest.first().is_none_or(|byte| *byte == b'/');
    let is_same = start.eq_ignore_ascii_case(prefix)
        && (ends_segment || last_segment(start) == last_segment(prefix));
    is_same.then(|| [prefix, rest].concat())
}

/// Returns `true` if a path ends with a file extension, unlike `/v1.2`.
fn names_file(path: &[u8]) -> bool {
    let name = last_segment(path);
    let dot = name.iter().rposition(|byte| *byte == b'.').filter(|dot| *dot > 0);
    dot.and_then(|dot| name.get(dot + 1)).is_some_and(u8::is_ascii_alphabetic)
}

fn last_segment(path: &[u8]) -> &[u8] {
    path.rsplit(|byte| *byte == b'/').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use crate::{Rule, RuleSyntax};

    /// Expects the rule's spelling of a path, or an empty string.
    fn check(rule: &str, path: &str, expected: &str) {
        let literals = Rule::parse(rule, RuleSyntax::V3).expect("a valid rule").matched_paths();
        let respelled = literals.iter().find_map(|it| it.respell(path.as_bytes()));
        let respelled = respelled.map(|(path, _)| path).unwrap_or_default();
        assert_eq!(String::from_utf8_lossy(&respelled), expected, "{rule} {path}");
    }

    #[test]
    fn letter_case_varies_by_whole_segments() {
        check("PathPrefix(`/admin`)", "/ADMIN/Users", "/admin/Users");
        check("PathPrefix(`/Admin/`)", "/admin/x", "/Admin/x");
        check("PathPrefix(`/api/admin`)", "/API/admin-x", "/api/admin-x");
        check("PathPrefix(`/admin`)", "/Administration", "");
        check("PathPrefix(`/admin`)", "/admin/x", "");
        check("PathRegexp(`^/admin`)", "/ADMIN", "");
        check("!PathPrefix(`/admin`)", "/ADMIN", "");
    }

    #[test]
    fn an_exact_path_includes_a_trailing_slash_and_the_path_info_of_a_file() {
        check("Path(`/admin`)", "/Admin/", "/admin");
        check("Path(`/admin/`)", "/admin", "/admin/");
        check("Path(`/run.cgi`)", "/run.cgi/x", "/run.cgi");
        check("Path(`/admin`)", "/admin/x", "");
        check("Path(`/v1.2`)", "/v1.2/x", "");
        check("PathPrefix(`/admin/`)", "/admin", "");
    }

    #[test]
    fn an_index_file_includes_its_directory_below_the_root() {
        check("Path(`/setup/index.php`)", "/setup/", "/setup/index.php");
        check("Path(`/setup/index.php`)", "/setup/a.css", "");
        check("Path(`/index.php`)", "/", "");
    }

    #[test]
    fn a_placeholder_includes_the_paths_that_it_was_meant_for() {
        check("Path(`/admin/{id:[0-9]+}`)", "/admin/a/b", "/admin/{id:[0-9]+}");
        check("Path(`/admin/{id}`)", "/administration", "");
        check("PathPrefix(`/{lang}/admin`)", "/en/admin/x", "/{lang}/admin");
        check("PathPrefix(`/{lang}/admin`)", "/en/shop", "");
    }
}
