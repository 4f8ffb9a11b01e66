//! hot path
//!
//! `Path` of v2: several templates for the whole routing path.

use std::sync::Arc;

use go_compat::go_regex::GoRegex;

use crate::go_text::quote;
use crate::index_key::{self, IndexKey, PathKey};
use crate::matchers::path::Path;
use crate::matchers::path_prefix::PathPrefix;
use crate::matchers::v2::template::{Template, TemplateTarget};
use crate::matchers::{Definition, HttpMatcher, MatcherCondition};
use crate::symbolic_condition::Term;

pub(super) const DEFINITION: Definition = Definition { name: "Path", argument_counts: &[], build };

fn build(arguments: &[Vec<u8>]) -> Result<HttpMatcher, String> {
    build_paths(arguments, TemplateTarget::Path)
}

/// Builds a matcher for any of several paths or path prefixes.
pub(super) fn build_paths(
    arguments: &[Vec<u8>],
    target: TemplateTarget,
) -> Result<HttpMatcher, String> {
    let paths = arguments
        .iter()
        .map(|path| build_path(path, target))
        .collect::<Result<Box<[_]>, String>>()?;
    Ok(HttpMatcher::V2Paths(Paths(paths)))
}

fn build_path(path: &[u8], target: TemplateTarget) -> Result<Alternative, String> {
    if !path.starts_with(b"/") {
        return Err(format!("mux: path must start with a slash, got {}", quote(path)));
    }
    let template = Template::parse(path)?;
    let regex = template.compile(target)?;
    let literal_prefix: Arc<[u8]> = template.literal_prefix().as_bytes().into();
    Ok(match (template.as_literal(), target) {
        (None, _) => Alternative::Template(PathTemplate { regex, literal_prefix }),
        (Some(_), TemplateTarget::PathPrefix) => {
            Alternative::Prefix(PathPrefix { prefix: literal_prefix })
        }
        (Some(_), _) => Alternative::Exact(Path { path: literal_prefix }),
    })
}

pub struct Paths(Box<[Alternative]>);

enum Alternative {
    Exact(Path),
    Prefix(PathPrefix),
    Template(PathTemplate),
}

impl Alternative {
    fn condition(&self) -> &dyn MatcherCondition {
        match self {
            Self::Exact(path) => path,
            Self::Prefix(prefix) => prefix,
            Self::Template(template) => template,
        }
    }
}

impl Paths {
    #[inline]
    pub fn matches(&self, routing_path: &[u8], as_text: &str) -> bool {
        self.0.iter().any(|alternative| match alternative {
            Alternative::Exact(path) => path.matches(routing_path),
            Alternative::Prefix(prefix) => prefix.matches(routing_path),
            Alternative::Template(template) => template.regex.is_match(as_text),
        })
    }
}

impl MatcherCondition for Paths {
    fn index_keys(&self) -> Vec<IndexKey> {
        index_key::union_keys(self.0.iter().flat_map(|it| it.condition().index_keys()))
    }

    fn literal_paths(&self) -> Vec<PathKey> {
        self.0.iter().flat_map(|it| it.condition().literal_paths()).collect()
    }

    fn terms(&self) -> Vec<Term<'_>> {
        self.0.iter().flat_map(|it| it.condition().terms()).collect()
    }
}

struct PathTemplate {
    regex: GoRegex,
    /// The literal prefix before the first variable.
    literal_prefix: Arc<[u8]>,
}

impl MatcherCondition for PathTemplate {
    fn index_keys(&self) -> Vec<IndexKey> {
        vec![IndexKey::from_path(PathKey::Prefix(self.literal_prefix.clone())).into_prefilter()]
    }

    fn literal_paths(&self) -> Vec<PathKey> {
        vec![PathKey::Prefix(self.literal_prefix.clone())]
    }

    fn terms(&self) -> Vec<Term<'_>> {
        vec![Term::from_path_regex(&self.regex)]
    }
}
