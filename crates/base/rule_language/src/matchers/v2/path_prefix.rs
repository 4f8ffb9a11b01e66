//! `PathPrefix` of v2: several templates for a prefix of the routing path.

use crate::matchers::v2::path::build_paths;
use crate::matchers::v2::template::TemplateTarget;
use crate::matchers::{Definition, HttpMatcher};

pub(super) const DEFINITION: Definition =
    Definition { name: "PathPrefix", argument_counts: &[], build };

fn build(arguments: &[Vec<u8>]) -> Result<HttpMatcher, String> {
    build_paths(arguments, TemplateTarget::PathPrefix)
}
