//! Rewrites errors for people. Traefik's API has Go's texts, and so have [`CompileError`]s.

use std::sync::LazyLock;

use regex::Regex;

use super::CompileError;

impl CompileError {
    /// Returns the message without the names of Go's packages, types and call sites.
    pub fn plain_message(&self) -> String {
        static REWRITES: LazyLock<Vec<(Regex, &str)>> = LazyLock::new(|| {
            let compile = |(pattern, text)| Some((Regex::new(pattern).ok()?, text));
            GO_TEXTS.into_iter().filter_map(compile).collect()
        });
        let rewrite = |message: String, (pattern, text): &(Regex, &str)| {
            pattern.replace_all(&message, *text).into_owned()
        };
        REWRITES.iter().fold(self.message.clone(), rewrite)
    }
}

/// Patterns and their replacements, in order.
const GO_TEXTS: [(&str, &str); 22] = [
    (r"(?s)^error while parsing rule .*?: (?:parsing|adding) rule ", "invalid rule "),
    (r"^error while (?:parsing|adding) rule ", "invalid rule "),
    (r"error while (?:adding|checking) rule (\w+): ", "$1: "),
    (r"initializing IP checker for \w+ matcher: |compiling \w+ matcher: ", ""),
    (r"error occurred during origin parsing: |creating HTTP code ranges: ", ""),
    (r"media type: mime: ", "media type: "),
    (r"cannot parse CIDR(?:s| whitelist) \[.*?\]: |, IP\w+Lister not created", ""),
    (
        r"parsing CIDR trusted IPs <nil>: invalid CIDR address: (.*)",
        r#""$1" is not an IP address, or a range such as 192.0.2.0/24"#,
    ),
    (r"failed to parse argument: (\S+), error: strconv\..*", "$1 is not a valid number"),
    (
        r"strconv\.Atoi: parsing (.*): invalid syntax",
        "$1 is not a status code; write 404, or a range such as 500-599",
    ),
    (
        r"(?:error compiling reg(?:ex|ular expression) .*?: )?error parsing regexp: ",
        "invalid regular expression: ",
    ),
    (r"error parsing BasicUser: (.*)", r#"the user "$1" is not of the form name:hash"#),
    (r"error parsing DigestUser: (.*)", r#"the user "$1" is not of the form name:realm:hash"#),
    (
        r#"error parsing server URL (.*?): (?:parse ".*": (?:net/url: )?)?"#,
        "invalid server URL $1: ",
    ),
    (r"reflect: cannot use .* as type string in Call", "each argument must be a text in backticks"),
    (r"obtaining build tree", "expected a matcher, such as Host(`example.org`)"),
    (r"expected (?:selector )?identifier, got: \*ast\.\w+", "expected the name of a function"),
    (
        r"expected int, got \w+",
        "compare a ratio with a number such as 1.0, and all else with a whole one",
    ),
    (r"(^|: )1:(\d+): ", "${1}column $2: "),
    (r"missing ',' before newline in argument list", "missing ')'"),
    (r"illegal rune literal", "single quotes are not allowed"),
    (r"(column \d+: expected (?:.*, found )?)'EOF'", "${1}the end"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn go_texts_are_rewritten_and_others_stay() {
        GO_TEXTS.iter().for_each(|(pattern, _)| assert!(Regex::new(pattern).is_ok(), "{pattern}"));
        let check = |message: &str, expected: &str| {
            assert_eq!(CompileError::new("invalid-rule", message).plain_message(), expected);
        };
        check(
            "cannot parse CIDRs [::1 nas]: parsing CIDR trusted IPs <nil>: invalid CIDR address: nas",
            r#""nas" is not an IP address, or a range such as 192.0.2.0/24"#,
        );
        check(
            "error while parsing rule Host(`a`: parsing rule Host(`a`: 1:9: missing ',' before \
             newline in argument list",
            "invalid rule Host(`a`: column 9: missing ')'",
        );
        check(
            "error compiling regular expression (a: error parsing regexp: missing closing ): `(a`",
            "invalid regular expression: missing closing ): `(a`",
        );
        check("1:1: expected operand, found 'EOF'", "column 1: expected operand, found the end");
        let own = r#"the service "mime: 'EOF'" does not exist"#;
        check(own, own);
    }
}
