//! Evaluates conditional blocks: `.if`, `.elif`, `.else` and `.endif`.

use crate::directive_support::is_listed;
use crate::haproxy::parse::Line;
use crate::source_files::{ParseError, SourceFiles, SourceSpan};

/// The stack of open conditional blocks, outermost first.
#[derive(Default)]
pub(super) struct ConditionalStack {
    blocks: Vec<Block>,
    /// What the last condition assumed about HAProxy's build.
    pub(super) build_assumption: Option<String>,
}

struct Block {
    span: SourceSpan,
    /// Whether the current branch is active.
    is_active: bool,
    /// Whether all later branches are inactive.
    skips_later_branches: bool,
}

impl ConditionalStack {
    /// Returns `true` if the current line is active.
    pub(super) fn is_active(&self) -> bool {
        self.blocks.iter().all(|block| block.is_active)
    }

    /// Processes a line. Returns `false` if it is not a conditional directive.
    pub(super) fn process_line(
        &mut self,
        line: &Line,
        files: &SourceFiles,
    ) -> Result<bool, ParseError> {
        let keyword = line.consume_word(0);
        match keyword {
            ".if" => {
                let skips_later_branches = !self.is_active();
                self.blocks.push(Block {
                    span: line.span.clone(),
                    is_active: false,
                    skips_later_branches,
                });
            }
            ".elif" | ".else" | ".endif" => {}
            _ => return Ok(false),
        }
        let Some(block) = self.blocks.last_mut() else {
            return Err(ParseError::with_span(
                &line.span,
                format!("{keyword} without a matching .if"),
            ));
        };
        if keyword == ".endif" {
            self.blocks.pop();
            return Ok(true);
        }
        block.is_active = false;
        if !block.skips_later_branches {
            let text = line.peek_rest(1).join(" ");
            block.is_active = keyword == ".else"
                || evaluate_condition(&text, files).ok_or_else(|| {
                    let message =
                        format!("failed to evaluate {text:?}; replace it with .if 1 or .if 0");
                    ParseError::with_span(&line.span, message)
                })?;
            block.skips_later_branches = block.is_active;
            if ["feature(", "version_", "ssllib_", "enabled("].iter().any(|it| text.contains(it)) {
                self.build_assumption = Some(format!(
                    "taken as {}, as by HAProxy {} on Linux with OpenSSL; write .if 1 or .if 0 if yours differs",
                    block.is_active,
                    haproxy_version(files)
                ));
            }
        }
        Ok(true)
    }

    /// Returns an error for each block that is still open at the end of the file.
    pub(super) fn into_unclosed_errors(self) -> impl Iterator<Item = ParseError> {
        self.blocks
            .into_iter()
            .map(|block| ParseError::with_span(&block.span, ".if without a matching .endif"))
    }
}

/// Evaluates a condition. Returns `None` if it is invalid or has an unknown predicate.
fn evaluate_condition(condition: &str, files: &SourceFiles) -> Option<bool> {
    let condition = condition.trim();
    if condition.len() > CONDITION_BYTES_MAX {
        return None;
    }
    let split = |operator: &str| {
        let is_outside = |at: &usize| {
            condition[..*at].matches('(').count() == condition[..*at].matches(')').count()
        };
        let at = condition.match_indices(operator).map(|(at, _)| at).find(is_outside)?;
        Some(
            evaluate_condition(&condition[..at], files)
                .zip(evaluate_condition(&condition[at + 2..], files)),
        )
    };
    if let Some(both) = split("||") {
        return both.map(|(one, other)| one || other);
    }
    if let Some(both) = split("&&") {
        return both.map(|(one, other)| one && other);
    }
    if let Some(negated) = condition.strip_prefix('!') {
        return evaluate_condition(negated, files).map(|it| !it);
    }
    match condition.strip_suffix(')').and_then(|call| call.split_once('(')) {
        None if condition.is_empty() => Some(false),
        None => Some(condition.parse::<i64>().ok()? != 0),
        Some(("", inner)) => evaluate_condition(inner, files),
        Some((name, arguments)) => evaluate_predicate(name, arguments, files),
    }
}

fn evaluate_predicate(name: &str, argument: &str, files: &SourceFiles) -> Option<bool> {
    let numbers = |text: &str| -> Vec<u32> {
        text.split(|c: char| !c.is_ascii_digit()).map_while(|it| it.parse().ok()).collect()
    };
    // The latest release of a branch.
    let is_at_least =
        |branch: &str| [numbers(branch), vec![u32::MAX]].concat() >= numbers(argument);
    Some(match (name, argument.split_once(',')) {
        ("defined", None) => files.env_var(argument).is_some(),
        ("streq", Some((one, other))) => one == other,
        ("strneq", Some((one, other))) => one != other,
        ("strstr", Some((text, part))) => text.contains(part),
        ("feature" | "enabled", None) => is_listed(ASSUMED_BUILD_FEATURES, argument),
        ("version_atleast", None) => is_at_least(haproxy_version(files)),
        ("version_before", None) => !is_at_least(haproxy_version(files)),
        ("openssl_version_atleast", None) => is_at_least("3"),
        ("openssl_version_before", None) => !is_at_least("3"),
        ("ssllib_name_startswith", None) => "OpenSSL".starts_with(argument),
        _ => return None,
    })
}

fn haproxy_version(files: &SourceFiles) -> &str {
    files.env_var("HAPROXY_BRANCH").unwrap_or("3.2")
}

/// The features of the usual Linux packages.
const ASSUMED_BUILD_FEATURES: &str = "
    ACCEPT4 CPU_AFFINITY CRYPT_H EPOLL FAST-FORWARD GETADDRINFO LIBCRYPT LINUX_CAP LINUX_SPLICE
    LINUX_TPROXY LUA NETFILTER NS OPENSSL PCRE2 PCRE2_JIT POLL PRCTL PROMEX QUIC REUSEPORT SLZ SPLICE
    SSL TFO THREAD TPROXY";

/// Bounds the recursion.
const CONDITION_BYTES_MAX: usize = 1000;

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn if_directive_predicates_and_boolean_operators_are_evaluated() {
        let files = SourceFiles::new("/".as_ref(), BTreeMap::from([("DEV".into(), "".into())]));
        let check =
            |text, expected| assert_eq!(evaluate_condition(text, &files), expected, "{text}");
        check("defined(DEV)", Some(true));
        check("! defined(DEV) || streq(a,b)", Some(false));
        check("0 && 1 || strneq(a,b) && strstr(abc,b)", Some(true));
        check("", Some(false));
        check("feature(OPENSSL) && !feature(WURFL)", Some(true));
        check("version_atleast(2.4-dev3) && version_before(3.10)", Some(true));
        check("(1 || 0) && 0", Some(false));
        check("1 || other(a)", None);
    }
}
