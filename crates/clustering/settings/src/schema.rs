//! The fields of an entry. The dashboard builds its forms from them.

use serde::Serialize;

/// A type of entry, such as a webhook. It accepts only the listed fields.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct EntryKind {
    pub id: &'static str,
    pub label: &'static str,
    pub fields: &'static [Field],
}

/// One string value. It is required by default.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Field {
    pub key: &'static str,
    pub label: &'static str,
    pub is_secret: bool,
    pub is_destination: bool,
    pub is_required: bool,
    pub(crate) is_multiline: bool,
    is_advanced: bool,
    hint: &'static str,
    pub example: &'static str,
    pub choices: &'static [(&'static str, &'static str)],
}

impl Field {
    pub const fn text(key: &'static str, label: &'static str) -> Self {
        Self {
            key,
            label,
            is_secret: false,
            is_destination: false,
            is_required: true,
            is_multiline: false,
            is_advanced: false,
            hint: "",
            example: "",
            choices: &[],
        }
    }

    /// Creates a field whose value the API never returns.
    pub const fn secret(key: &'static str, label: &'static str) -> Self {
        Self { is_secret: true, ..Self::text(key, label) }
    }

    /// Marks a field that decides who receives the secrets. Changing it clears them.
    pub const fn destination(self) -> Self {
        Self { is_destination: true, ..self }
    }

    pub const fn optional(self) -> Self {
        Self { is_required: false, ..self }
    }

    /// Makes the field optional, and collapses it in the form.
    pub const fn advanced(self) -> Self {
        Self { is_advanced: true, ..self.optional() }
    }

    pub const fn multiline(self) -> Self {
        Self { is_multiline: true, ..self }
    }

    pub const fn hint(self, hint: &'static str) -> Self {
        Self { hint, ..self }
    }

    pub const fn example(self, example: &'static str) -> Self {
        Self { example, ..self }
    }

    /// Limits the field to these values, each with a label. The first is the default.
    pub const fn choices(self, choices: &'static [(&'static str, &'static str)]) -> Self {
        Self { choices, ..self }
    }

    pub(crate) fn validate(&self, value: &str) -> Result<(), String> {
        let is_forbidden = |it: char| it.is_control() && !(self.is_multiline && it.is_whitespace());
        let problem = match value {
            "" if self.is_required => "is required",
            "" => return Ok(()),
            _ if value.len() > VALUE_BYTES_MAX => "is longer than 8 KiB",
            _ if value.contains(is_forbidden) => "contains a control character",
            _ if self.choices.is_empty() || self.choices.iter().any(|it| it.0 == value) => {
                return Ok(());
            }
            _ => "is not one of the choices",
        };
        Err(format!("{} {problem}", self.label))
    }
}

const VALUE_BYTES_MAX: usize = 8 << 10;
