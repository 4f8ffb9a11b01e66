//! The Structured Fields (RFC 9651) of message signatures.
//!
//! `sfv`'s own types lose the signed text and keep the last of two equal keys. These visitors keep
//! the text and reject such keys, because another parser could choose a different one.

use std::borrow::Cow;

use sfv::visitor::{
    BareItemVisitor, DictionaryVisitor, EntryVisitor, Ignored, InnerListVisitor, ItemVisitor,
    ListVisitor, ParameterVisitor,
};
use sfv::{BareItemFromInput, KeyRef, Parser};

/// An item or an inner list, with its parameters.
#[derive(Default)]
pub(crate) struct FieldMember<'a> {
    /// `None` for an inner list.
    pub(crate) value: Option<BareItemFromInput<'a>>,
    pub(crate) items: Vec<FieldMember<'a>>,
    pub(crate) parameters: Vec<(&'a str, BareItemFromInput<'a>)>,
}

impl<'a> FieldMember<'a> {
    pub(crate) fn parse(text: &'a str) -> Option<Self> {
        let parser = (text.len() <= MEMBER_BYTES_MAX).then(|| Parser::new(text))?;
        let [member] =
            <[Self; 1]>::try_from(parser.parse_list_with_visitor(Self::default()).ok()?).ok()?;
        has_unique_keys(&member.parameters, PARAMETERS_MAX).then_some(member)
    }

    pub(crate) fn parameter(&self, name: &str) -> Option<&BareItemFromInput<'a>> {
        self.parameters.iter().find(|(own, _)| *own == name).map(|(_, value)| value)
    }
}

/// Splits a dictionary into keys and raw values.
pub(crate) fn split_dictionary(field: &str) -> Option<Vec<(&str, &str)>> {
    let keys = Parser::new(field).parse_dictionary_with_visitor(Keys(Vec::new())).ok()?;
    let ends = keys.iter().skip(1).map(|next| subslice_offset(field, next)).chain([field.len()]);
    let members = keys.iter().zip(ends).map(|(key, end)| {
        let value = field.get(subslice_offset(field, key) + key.len()..end)?.strip_prefix('=')?;
        Some((*key, value.trim_end_matches([' ', '\t', ','])))
    });
    members.collect::<Option<Vec<_>>>().filter(|members| has_unique_keys(members, MEMBERS_MAX))
}

/// Returns a string as a slice of the input. Strings with escapes are not needed, and are rejected.
pub(crate) fn borrowed_str<'a>(item: &BareItemFromInput<'a>) -> Option<&'a str> {
    match *item {
        BareItemFromInput::String(Cow::Borrowed(text)) => Some(text.as_str()),
        _ => None,
    }
}

/// Returns the position of `part`, which must be a slice of `field`.
pub(crate) fn subslice_offset(field: &str, part: &str) -> usize {
    part.as_ptr().addr() - field.as_ptr().addr()
}

fn has_unique_keys<T>(pairs: &[(&str, T)], count_max: usize) -> bool {
    pairs.len() <= count_max
        && (0..pairs.len()).all(|at| pairs[..at].iter().all(|it| it.0 != pairs[at].0))
}

/// The keys of a dictionary, up to the first one above the limit.
struct Keys<'a>(Vec<&'a str>);

impl<'a> DictionaryVisitor<'a> for Keys<'a> {
    type Out = Vec<&'a str>;

    fn entry(&mut self, key: &'a KeyRef) -> impl EntryVisitor<'a> {
        if self.0.len() <= MEMBERS_MAX {
            self.0.push(key.as_str());
        }
        Ignored
    }

    fn finish(self) -> Self::Out {
        self.0
    }
}

impl<'a> ListVisitor<'a> for FieldMember<'a> {
    type Out = Vec<Self>;

    fn entry(&mut self) -> impl EntryVisitor<'a> {
        self.items.push_mut(Self::default())
    }

    fn finish(self) -> Self::Out {
        self.items
    }
}

impl<'a> EntryVisitor<'a> for &mut FieldMember<'a> {
    fn item(self) -> impl ItemVisitor<'a> {
        self
    }

    fn inner_list(self) -> impl InnerListVisitor<'a> {
        self
    }
}

impl<'a> BareItemVisitor<'a> for &mut FieldMember<'a> {
    type Out = Self;

    fn bare_item(self, value: BareItemFromInput<'a>) -> Self {
        self.value = Some(value);
        self
    }
}

impl<'a> InnerListVisitor<'a> for &mut FieldMember<'a> {
    fn item(&mut self) -> impl ItemVisitor<'a> {
        self.items.push_mut(FieldMember::default())
    }

    fn finish(self) -> impl ParameterVisitor<'a> {
        self
    }
}

impl<'a> ParameterVisitor<'a> for &mut FieldMember<'a> {
    type Out = ();

    fn parameter(&mut self, key: &'a KeyRef) -> impl BareItemVisitor<'a> {
        move |value: BareItemFromInput<'a>| self.parameters.push((key.as_str(), value))
    }

    fn finish(self) {}
}

/// Maximum number of dictionary members, and therefore of signatures per request.
const MEMBERS_MAX: usize = 8;
/// Bounds the memory of a parsed member. Real ones have a few hundred bytes.
const MEMBER_BYTES_MAX: usize = 8 << 10;
/// The minimum that a parser must support (RFC 9651, 3.1.2).
const PARAMETERS_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dictionary_split_preserves_raw_member_values_and_quoted_commas() {
        let found = split_dictionary(" a=( \"x\\\", b=\"  01 ); p ,\tb=\", \" ");
        assert_eq!(found, Some(vec![("a", "( \"x\\\", b=\"  01 ); p"), ("b", "\", \"")]));
    }

    #[test]
    fn structured_field_member_with_duplicate_parameters_or_over_limits_is_rejected() {
        let parameters =
            |count| (0..count).fold("a".to_owned(), |text, it| format!("{text};p{it}"));
        assert!(FieldMember::parse(&parameters(PARAMETERS_MAX)).is_some());
        for text in [
            "",
            "a, b",
            "();p=1;p=2",
            &parameters(PARAMETERS_MAX + 1),
            &"a".repeat(MEMBER_BYTES_MAX + 1),
        ] {
            assert!(FieldMember::parse(text).is_none(), "{text}");
        }
    }
}
