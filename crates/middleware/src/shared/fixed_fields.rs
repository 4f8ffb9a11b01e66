//! Header fields that a middleware puts into every message, the same each time.

use std::sync::Arc;

use header_list::{HeaderList, Prepared};

/// Fields that are put into a message at once, if nothing speaks against it.
pub(crate) enum FixedFields {
    AtOnce(Arc<Prepared>),
    /// See [`codec::prepare`].
    OneByOne(HeaderList),
    Nothing,
}

impl FixedFields {
    pub(crate) fn new(fields: HeaderList) -> Self {
        match codec::prepare(fields.clone()) {
            _ if fields.is_empty() => Self::Nothing,
            Some(prepared) => Self::AtOnce(prepared),
            None => Self::OneByOne(fields),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        matches!(self, Self::Nothing)
    }

    /// Puts them in the place of all fields of their names.
    #[inline]
    pub(crate) fn set(&self, headers: &mut HeaderList) {
        match self {
            Self::AtOnce(prepared) => headers.insert_prepared(prepared),
            Self::OneByOne(fields) => {
                for (name, value) in fields {
                    headers.insert(name, value.clone());
                }
            }
            Self::Nothing => {}
        }
    }

    /// Puts them behind those that there are.
    #[inline]
    pub(crate) fn add(&self, headers: &mut HeaderList) {
        match self {
            Self::AtOnce(prepared) => headers.append_prepared(prepared),
            Self::OneByOne(fields) => {
                for (name, value) in fields {
                    headers.append(name, value.clone());
                }
            }
            Self::Nothing => {}
        }
    }
}
