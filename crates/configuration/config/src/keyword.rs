//! The type of an option that takes one of a few keywords.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// An enum of the keywords that an option accepts.
pub trait KeywordSet: Copy {
    /// Parses the option's value. Each set decides whether case matters.
    fn parse_option(text: &str) -> Option<Self>;
}

/// An option's text, and the keyword that it names.
///
/// Any string decodes, and is serialized, compared and formatted as written. An unknown value
/// therefore reaches diagnostics, the API and other nodes unchanged.
#[derive(Clone, PartialEq, Eq)]
pub struct Keyword<T> {
    text: Box<str>,
    known: Option<T>,
}

impl<T: KeywordSet> Keyword<T> {
    /// Returns the keyword, or `None` if the text names none.
    pub fn known(&self) -> Option<T> {
        self.known
    }

    /// Returns the text as written.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns `true` if the text is empty.
    pub fn is_empty(&self) -> bool {
        self.text.is_empty()
    }
}

impl<T: KeywordSet> From<String> for Keyword<T> {
    fn from(text: String) -> Self {
        let known = T::parse_option(&text);
        Self { text: text.into_boxed_str(), known }
    }
}

impl<T: KeywordSet> From<&str> for Keyword<T> {
    fn from(text: &str) -> Self {
        Self::from(text.to_owned())
    }
}

impl<T: KeywordSet> Default for Keyword<T> {
    fn default() -> Self {
        Self::from(String::new())
    }
}

impl<T> fmt::Debug for Keyword<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.text, formatter)
    }
}

impl<T> fmt::Display for Keyword<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(&self.text)
    }
}

impl<T> Serialize for Keyword<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.text)
    }
}

impl<'de, T: KeywordSet> Deserialize<'de> for Keyword<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer).map(Self::from)
    }
}
