//! Regular expressions in the options of plug-ins.

use config::go_regex::GoRegex;

/// Compiles expressions.
///
/// # Errors
/// With Go's words for the first that is wrong.
pub(crate) fn patterns(texts: &[String]) -> Result<Vec<GoRegex>, String> {
    texts.iter().map(|text| pattern(text)).collect()
}

pub(crate) fn pattern(text: &str) -> Result<GoRegex, String> {
    GoRegex::new(text).map_err(|error| format!("error compiling regex {text:?}: {error}"))
}
