//! Why an object is not built, or not as it is written.

use std::borrow::Cow;

/// An error of one object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    /// What is wrong, in Traefik's words.
    pub message: String,
    /// One of [`config::codes::CODES`].
    pub code: &'static str,
    /// Path of the value at fault, such as `weighted.services[0].name`; empty: the object as a whole.
    /// Of a router's lists only the list is named: entry points give routers other ones than are
    /// written, and [`Self::name`] finds the element.
    pub field: Cow<'static, str>,
    /// What the value names, if that does not exist or is broken itself.
    pub name: String,
    /// What would mend it, where that is known.
    pub hint: Option<String>,
}

impl Error {
    /// Makes an error of an object as a whole.
    pub fn new(code: &'static str, message: impl Into<String>) -> Self {
        Self {
            // Messages quote invalid values, and the API shows them.
            message: config::redacted_url(&message.into()).into_owned(),
            code,
            field: Cow::Borrowed(""),
            name: String::new(),
            hint: None,
        }
    }

    /// Says which value is at fault.
    #[must_use]
    pub(crate) fn at(self, field: impl Into<Cow<'static, str>>) -> Self {
        Self { field: field.into(), ..self }
    }

    /// Says which name is meant.
    #[must_use]
    pub(crate) fn naming(self, name: &str) -> Self {
        Self { name: name.to_owned(), ..self }
    }

    /// Makes the error of the object that names the faulty one in a field.
    #[must_use]
    pub(crate) fn through(self, field: impl Into<Cow<'static, str>>, name: &str) -> Self {
        // A name that nothing has is the fault of whoever uses it first, a circle that of all in it.
        let is_missing = self.field.is_empty() && !self.name.is_empty();
        let is_own = is_missing || self.code == "circular-reference";
        let code = if is_own { self.code } else { "broken-reference" };
        Self { code, ..self }.at(field).naming(name)
    }
}
