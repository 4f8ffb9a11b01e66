//! Turns the variable that a rule matched into the target of an exclusion.

use std::ops::Range;

use util::CompactSort;

use crate::secrets::{self, MASK};

/// A variable such as `ARGS:q`.
pub(crate) struct MatchedVariable<'a> {
    pub(crate) collection: &'a str,
    /// The name that the client chose, if the collection has names.
    pub(crate) name: Option<Vec<u8>>,
}

impl<'a> MatchedVariable<'a> {
    /// Parses the rule engine's notation, which has a regex in place of an unusual name.
    pub(crate) fn parse(notation: &'a str) -> Self {
        match notation.split_once(':').filter(|(collection, _)| *collection != "XML") {
            None => Self { collection: notation, name: None },
            Some((collection, name)) => {
                let regex = name.strip_prefix("/^").and_then(|it| it.strip_suffix("$/"));
                let decode = |it: &str| {
                    percent_encoding::percent_decode_str(&it.replace("\\x", "%")).collect()
                };
                Self { collection, name: Some(regex.map_or_else(|| name.into(), decode)) }
            }
        }
    }

    /// Returns a target for this name with any array indexes and tokens. It is safe in SecLang,
    /// templates and Compose files. A name that must not be shown becomes an ellipsis.
    pub(crate) fn exclusion_target(&self) -> String {
        let Self { collection, name: Some(name) } = self else { return self.collection.to_owned() };
        if must_be_masked(name) {
            return format!("{collection}:{MASK}");
        }
        let wildcards = wildcards(name);
        match std::str::from_utf8(name) {
            Ok(name) if wildcards.is_empty() && is_plain_name(name) => {
                format!("{collection}:{name}")
            }
            _ => format!("{collection}:/^{}$/", build_name_regex(name, &wildcards)),
        }
    }

    pub(crate) fn is_header(&self, header: &str) -> bool {
        self.collection == "REQUEST_HEADERS"
            && self.name.as_ref().is_some_and(|it| it.eq_ignore_ascii_case(header.as_bytes()))
    }
}

/// Masks the name in a variable such as `ARGS:q` if it may hold a request's content.
pub fn mask_variable(notation: String) -> String {
    let variable = MatchedVariable::parse(&notation);
    if variable.name.as_deref().is_some_and(must_be_masked) {
        return format!("{}:{MASK}", variable.collection);
    }
    notation
}

/// A body that is not a form arrives as one long name, with all its values.
fn must_be_masked(name: &[u8]) -> bool {
    let is_identifier = name.iter().all(|it| secrets::is_word_byte(it) || b".[]".contains(it));
    let is_document = name.contains(&b'"') || name.contains(&b'<') && name.contains(&b'/');
    name.len() > NAME_BYTES_MAX
        || !is_identifier && secrets::may_hold_secret(name)
        || is_document && name.len() > 16
}

fn is_plain_name(name: &str) -> bool {
    name.starts_with(|it: char| it.is_alphanumeric() || it == '_')
        && name.chars().all(|it| it.is_alphanumeric() || "_-.[]:@".contains(it))
}

/// Returns the parts of a name that vary between requests, in order, each with its regex.
fn wildcards(name: &[u8]) -> Vec<(Range<usize>, String)> {
    let tokens = secrets::find_tokens(name);
    let is_index = |run: &Range<usize>| {
        let (before, after) = (&name[..run.start], name.get(run.end));
        matches!(before.strip_suffix(b"array_").unwrap_or(before).last(), Some(b'.' | b'['))
            && matches!(after, None | Some(b'.' | b']'))
            && !tokens.iter().any(|token| token.contains(&(run.end - 1)))
    };
    let indexes = secrets::find_runs(name, u8::is_ascii_digit).filter(is_index);
    let mut all: Vec<_> = indexes.map(|run| (run, r"\d+".to_owned())).collect();
    all.extend(tokens.iter().map(|run| (run.clone(), format!(r"[\w-]{{{}}}", run.len()))));
    all.compact_sort_by_key(|(run, _)| run.start);
    all
}

fn build_name_regex(name: &[u8], wildcards: &[(Range<usize>, String)]) -> String {
    let escape = |byte: &u8| match byte {
        _ if secrets::is_word_byte(byte) => char::from(*byte).to_string(),
        b'.' | b'[' | b']' => format!("\\{}", char::from(*byte)),
        _ => format!("\\x{byte:02x}"),
    };
    let (mut regex, mut start) = (String::new(), 0);
    for (run, wildcard) in wildcards {
        regex.extend(name[start..run.start].iter().map(escape));
        regex.push_str(wildcard);
        start = run.end;
    }
    regex.extend(name[start..].iter().map(escape));
    regex
}

/// Below the length at which the rule engine truncates a name.
const NAME_BYTES_MAX: usize = 200;

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(place: &str, expected: &str) {
        assert_eq!(MatchedVariable::parse(place).exclusion_target(), expected);
    }

    #[test]
    fn array_indexes_and_random_ids_in_variable_names_become_regex_selectors() {
        check("ARGS:wpTextbox1", "ARGS:wpTextbox1");
        check("ARGS:json.cells.12.source", r"ARGS:/^json\.cells\.\d+\.source$/");
        check("ARGS:json.array_0", r"ARGS:/^json\.array_\d+$/");
        check("ARGS:menu[3][title]", r"ARGS:/^menu\[\d+\]\[title\]$/");
        check("REQUEST_COOKIES:wp_0cc175b9c0f1b6a8", r"REQUEST_COOKIES:/^wp_[\w-]{16}$/");
    }

    #[test]
    fn special_characters_in_variable_names_are_escaped_in_regex_selector() {
        check("ARGS:größe", "ARGS:größe");
        check(r"ARGS:/^x\x7cARGS$/", r"ARGS:/^x\x7cARGS$/");
        check("ARGS:{{env}}$", r"ARGS:/^\x7b\x7benv\x7d\x7d\x24$/");
        check("ARGS:.*", r"ARGS:/^\.\x2a$/");
        check("XML:/*", "XML:/*");
    }

    #[test]
    fn body_content_in_arg_name_is_redacted() {
        check(r#"ARGS_NAMES:{"p":"horse battery"}"#, "ARGS_NAMES:…");
        check("ARGS_NAMES:password: horse", "ARGS_NAMES:…");
    }
}
