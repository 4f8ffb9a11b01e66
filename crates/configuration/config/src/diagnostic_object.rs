//! The object that a diagnostic is about.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};

use crate::object_kind::ConfigObjectKind;

/// The identity of an object. Dereferences to its label, such as `router "web@file"`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct DiagnosticObject(Arc<LabeledIdentity>);

#[derive(Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
struct LabeledIdentity {
    label: String,
    identity: Option<(DiagnosticObjectKind, String)>,
}

/// The kind of a named object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum DiagnosticObjectKind {
    Dynamic(ConfigObjectKind),
    EntryPoint,
    CertificateResolver,
    File,
    Node,
}

impl DiagnosticObject {
    /// Creates a named object.
    pub fn new(kind: impl Into<DiagnosticObjectKind>, name: &str) -> Self {
        let kind = kind.into();
        let label = format!("{kind} {name:?}");
        Self(Arc::new(LabeledIdentity { label, identity: Some((kind, name.to_owned())) }))
    }

    /// Returns the kind and name, unless the object has only a label.
    pub fn identity(&self) -> Option<(DiagnosticObjectKind, &str)> {
        self.0.identity.as_ref().map(|(kind, name)| (*kind, name.as_str()))
    }

    /// Returns the kind and name of an object of the dynamic configuration.
    pub fn dynamic_identity(&self) -> Option<(ConfigObjectKind, &str)> {
        match self.identity()? {
            (DiagnosticObjectKind::Dynamic(kind), name) => Some((kind, name)),
            _ => None,
        }
    }
}

impl<K: Into<DiagnosticObjectKind>, N: AsRef<str>> From<(K, N)> for DiagnosticObject {
    fn from((kind, name): (K, N)) -> Self {
        Self::new(kind, name.as_ref())
    }
}

/// An object without a name, such as `tls.certificates[0] of file`.
impl From<String> for DiagnosticObject {
    fn from(label: String) -> Self {
        Self(Arc::new(LabeledIdentity { label, identity: None }))
    }
}

impl From<&str> for DiagnosticObject {
    fn from(label: &str) -> Self {
        label.to_owned().into()
    }
}

impl Deref for DiagnosticObject {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0.label
    }
}

impl fmt::Display for DiagnosticObject {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self)
    }
}

/// Writes the API fields `object` and `objectRef`.
impl Serialize for DiagnosticObject {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut fields = serializer.serialize_map(None)?;
        fields.serialize_entry("object", &self.0.label)?;
        if let Some((kind, name)) = self.dynamic_identity() {
            let [protocol, kind] = kind.section();
            let reference = serde_json::json!({"protocol": protocol, "kind": kind, "name": name});
            fields.serialize_entry("objectRef", &reference)?;
        }
        fields.end()
    }
}

impl From<ConfigObjectKind> for DiagnosticObjectKind {
    fn from(kind: ConfigObjectKind) -> Self {
        Self::Dynamic(kind)
    }
}

impl fmt::Display for DiagnosticObjectKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Dynamic(kind) => return kind.fmt(formatter),
            Self::EntryPoint => "entry point",
            Self::CertificateResolver => "certificate resolver",
            Self::File => "file",
            Self::Node => "node",
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::Diagnostic;

    #[test]
    fn diagnostic_json_has_object_and_object_ref() {
        let found = Diagnostic::error("syntax", "bad");
        let mut expected = json!({"severity": "error", "code": "syntax", "message": "bad"});
        assert_eq!(json!(found), expected);
        expected["object"] = json!("TCP router \"a@file\"");
        expected["objectRef"] = json!({"protocol": "tcp", "kind": "routers", "name": "a@file"});
        assert_eq!(json!(found.with_object((ConfigObjectKind::TcpRouter, "a@file"))), expected);
    }
}
