//! Cache directives as a Structured Field dictionary (RFC 9213, 2.1; RFC 8941, 3.2).

use sfv::visitor::{DictionaryVisitor, EntryVisitor, Ignored, InnerListVisitor, ItemVisitor};
use sfv::{BareItemFromInput, KeyRef, Parser, Version};

/// The value of a dictionary member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Value {
    /// Boolean true, which is also the value of a bare key.
    True,
    /// A non-negative integer.
    Number(u64),
    Text(String),
    /// Any other type; no cache directive uses one.
    Other,
}

/// Parses a dictionary, which may be empty. Returns `None` if it is invalid.
pub(crate) fn parse_dictionary(text: &[u8]) -> Option<Vec<(&str, Value)>> {
    let parser = Parser::new(text).with_version(Version::Rfc8941);
    parser.parse_dictionary_with_visitor(Members(Vec::new())).ok()
}

/// Keeps repeated keys, so that a later `no-cache="a"` does not lift an earlier `no-cache`.
struct Members<'a>(Vec<(&'a str, Value)>);

impl<'a> DictionaryVisitor<'a> for Members<'a> {
    type Out = Vec<(&'a str, Value)>;

    fn entry(&mut self, key: &'a KeyRef) -> impl EntryVisitor<'a> {
        &mut self.0.push_mut((key.as_str(), Value::Other)).1
    }

    fn finish(self) -> Self::Out {
        self.0
    }
}

impl<'a> EntryVisitor<'a> for &mut Value {
    fn item(self) -> impl ItemVisitor<'a> {
        move |item: BareItemFromInput<'a>| {
            *self = match item {
                BareItemFromInput::Boolean(true) => Value::True,
                BareItemFromInput::Integer(number) => {
                    u64::try_from(number).map_or(Value::Other, Value::Number)
                }
                BareItemFromInput::String(text) => Value::Text(text.as_str().to_owned()),
                _ => Value::Other,
            };
            Ignored
        }
    }

    fn inner_list(self) -> impl InnerListVisitor<'a> {
        Ignored
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, expected: Option<&[(&str, Value)]>) {
        assert_eq!(parse_dictionary(text.as_bytes()).as_deref(), expected, "{text}");
    }

    #[test]
    fn valid_dictionaries_are_parsed() {
        check("", Some(&[]));
        check(
            "max-age=60 ,\tprivate=\"a, \\\"b\", x;y=1; z",
            Some(&[
                ("max-age", Value::Number(60)),
                ("private", Value::Text("a, \"b".to_owned())),
                ("x", Value::True),
            ]),
        );
        for other in ["1.5", "-1", "?0", "token/x", ":aGk=:", "(\"a\" b;c 2)", "()"] {
            check(&format!("a={other}, b=?1"), Some(&[("a", Value::Other), ("b", Value::True)]));
        }
    }

    #[test]
    fn malformed_dictionaries_are_rejected() {
        for text in [
            "Max-Age=600",
            "max-age=600,",
            ",max-age=600",
            "max-age=600,,x",
            "max-age =600",
            "max-age= 600",
            "max-age=",
            "max-age=600; private",
            "max-age=600 private",
            "max-age=1234567890123456",
            "max-age=1.",
            "max-age=1.2345",
            "max-age=\"600",
            "max-age=\"6\\00\"",
            "max-age='600'",
            "max-age=?2",
            "max-age=(1",
            "max-age=(1\"a\")",
            "max-age=600, &&&&&",
            "max-age=600, é",
            "=",
        ] {
            // A parameter behind a semicolon is none of the directives, but a good one.
            let expected =
                (text == "max-age=600; private").then(|| vec![("max-age", Value::Number(600))]);
            check(text, expected.as_deref());
        }
    }
}
