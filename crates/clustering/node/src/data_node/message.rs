//! The message that a data node receives and stores: its envelope and its formats.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use cluster::{ConfigObject, EncodedConfig, EncodedSnapshot, Revision};
use control::{
    DowngradedConfig, ExportedProviderConfig, FragmentDecoder, WireFormatVersion,
    assemble_providers, decode_providers, downgrade,
};
use serde::de::{self, Deserializer, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::objects::SortedObjects;

/// Everything in a message except the providers.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ConfigEnvelope {
    /// ACME account thumbprints for HTTP-01 challenges, by hostname.
    pub(super) thumbprints: BTreeMap<String, Arc<str>>,
    /// Server overrides, for data nodes that do not get them separately.
    pub(super) orders: Vec<Value>,
    /// The seed for session ticket keys.
    pub(super) tickets: Option<[u8; 32]>,
    /// All seeds, the primary one first. Only revisions have them.
    #[serde(skip_serializing)]
    pub(super) seeds: Vec<[u8; 32]>,
    /// File versions, by the name in the middleware settings.
    pub(super) files: BTreeMap<String, String>,
    /// The resolvers with on-demand TLS.
    pub(super) on_demand: Vec<String>,
    /// Features without which no router may serve. There are none yet: a later release can list
    /// access restrictions here that are defined outside the objects.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) requires: Vec<String>,
    #[serde(flatten, skip_serializing)]
    pub(super) unknown: Map<String, Value>,
}

/// A decoded message.
pub(super) struct ConfigMessage {
    pub(super) envelope: ConfigEnvelope,
    pub(super) providers: Vec<ExportedProviderConfig>,
    /// The contents of the files that came with it, by version.
    pub(super) files: HashMap<String, Bytes>,
}

impl ConfigMessage {
    /// Decodes a snapshot from any release.
    ///
    /// # Errors
    /// Fails if the message as a whole is malformed. Objects that cannot be decoded get diagnostics
    /// instead.
    pub(super) fn decode(bytes: &[u8]) -> anyhow::Result<Self> {
        serde_json::from_slice::<UniqueKeys>(bytes)?;
        let mut fields: Map<String, Value> = serde_json::from_slice(bytes)?;
        let format = match fields.remove("format") {
            Some(format) => serde_json::from_value(format)?,
            None if fields.contains_key("files") => WireFormatVersion::SECOND,
            None => WireFormatVersion::FIRST,
        };
        if format == WireFormatVersion::FIRST {
            fields.remove(ON_DEMAND_FIELD);
        }
        let providers = fields.remove("providers").unwrap_or_default();
        let envelope: ConfigEnvelope = serde_json::from_value(fields.into())?;
        let required = envelope.requires.first().map(String::as_str);
        let providers = decode_providers(providers, format, required)?;
        Ok(Self::new(envelope, providers, HashMap::new()))
    }

    /// Like [`Self::decode`], but decodes only the objects that `decoder` has not seen last time.
    pub(super) fn from_revision(
        revision: &Revision,
        decoder: &mut FragmentDecoder,
    ) -> anyhow::Result<Self> {
        let SortedObjects { format, envelope, fragments, files } =
            SortedObjects::new(revision.objects())?;
        let providers =
            decoder.decode(&fragments, format, envelope.requires.first().map(String::as_str))?;
        Ok(Self::new(envelope, providers, files))
    }

    /// Is a [`cluster::SnapshotEncoder`].
    pub(super) fn encode(
        objects: &[(&str, &ConfigObject)],
        overrides: Vec<Value>,
        needs_all_formats: bool,
    ) -> serde_json::Result<EncodedSnapshot> {
        let SortedObjects { mut envelope, fragments, files, format } =
            SortedObjects::new(objects.iter().copied())?;
        let providers = assemble_providers(&fragments);
        envelope.orders = overrides;
        Ok(EncodedSnapshot {
            current: encode(&envelope.build_message(&providers, format)),
            earlier: match needs_all_formats {
                true => envelope.encode_legacy(&providers),
                false => Default::default(),
            },
            hash: cluster::content_version(&serde_json::to_vec(&(&providers, &envelope.files))?),
            files,
        })
    }

    fn new(
        envelope: ConfigEnvelope,
        mut providers: Vec<ExportedProviderConfig>,
        files: HashMap<String, Bytes>,
    ) -> Self {
        if let Some(first) = providers.first_mut() {
            let unknown =
                envelope.unknown.keys().map(|name| control::unknown_section_diagnostic(name));
            first.diagnostics.extend(unknown);
        }
        Self { envelope, providers, files }
    }
}

impl ConfigEnvelope {
    /// Encodes the message for data nodes that report no format, and lists the objects that fail
    /// closed on them. If the formats need different documents, each is unreadable in the other
    /// format.
    fn encode_legacy(&self, providers: &[Value]) -> (Vec<EncodedConfig>, Vec<String>) {
        let [first, mut second] = [WireFormatVersion::FIRST, WireFormatVersion::SECOND]
            .map(|it| downgrade(providers, it));
        let reasons = |it: &DowngradedConfig, WireFormatVersion(number)| -> Vec<String> {
            it.closed_objects.iter().map(|reason| format!("format {number}: {reason}")).collect()
        };
        let closed = [
            reasons(&first, WireFormatVersion::FIRST),
            reasons(&second, WireFormatVersion::SECOND),
        ]
        .concat();
        if first.providers == second.providers {
            let format = if closed.is_empty() {
                WireFormatVersion::CURRENT
            } else {
                WireFormatVersion::SECOND
            };
            return (vec![encode(&self.build_message(&second.providers, format))], closed);
        }
        second.exclude_first_format();
        let mut first = self.build_message(&first.providers, WireFormatVersion::FIRST);
        // The first format ignores this field, and the second one needs a list.
        first[ON_DEMAND_FIELD] = false.into();
        (
            vec![
                encode(&self.build_message(&second.providers, WireFormatVersion::SECOND)),
                encode(&first),
            ],
            closed,
        )
    }

    fn build_message(&self, providers: &[Value], format: WireFormatVersion) -> Value {
        let mut message = serde_json::to_value(self).unwrap_or_default();
        message["format"] = format.0.into();
        message["providers"] = providers.into();
        message
    }
}

fn encode(message: &Value) -> EncodedConfig {
    EncodedConfig::new(serde_json::to_vec(message).unwrap_or_default())
}

/// Any JSON without duplicate keys. `Value` would keep the last one and ignore the others.
struct UniqueKeys;

impl<'de> Deserialize<'de> for UniqueKeys {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Self)
    }
}

macro_rules! accept {
    ($($method:ident($($type:ty)?)),*) => {
        $(fn $method<E>(self $(, _: $type)?) -> Result<Self, E> {
            Ok(self)
        })*
    };
}

impl<'de> Visitor<'de> for UniqueKeys {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("JSON")
    }

    accept!(visit_unit(), visit_bool(bool), visit_str(&str));
    accept!(visit_i64(i64), visit_u64(u64), visit_f64(f64));

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self, A::Error> {
        while items.next_element::<Self>()?.is_some() {}
        Ok(self)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Self, A::Error> {
        let mut keys = HashSet::new();
        while let Some((key, Self)) = fields.next_entry::<String, Self>()? {
            if let Some(key) = keys.replace(key) {
                return Err(de::Error::custom(format!("duplicate field {key:?}")));
            }
        }
        Ok(self)
    }
}

const ON_DEMAND_FIELD: &str = "on_demand";
const _: () = assert!(WireFormatVersion::CURRENT.0 == cluster::CONFIG_FORMAT_VERSION);

#[cfg(test)]
mod tests {
    use super::*;

    /// The file `last/new` as the first release wrote it. Every later one reads it.
    const STORED: &[u8] = include_bytes!("../../../../ferrovia/tests/stored/last-new");

    #[test]
    fn what_the_first_release_has_kept_is_read() {
        let end = STORED.iter().position(|byte| *byte == b'\n').expect("a line with the version");
        let (version, configuration) = (&STORED[..end], &STORED[end + 1..]);
        assert_eq!(cluster::content_version(configuration).as_bytes(), version);
        let message = ConfigMessage::decode(configuration).expect("it can be read");
        let routers = &message.providers[0].configuration.http.routers;
        assert_eq!(routers["a"].rule, "PathPrefix(`/`)");
        assert!(message.envelope.tickets.is_some());
        // Before there were orders and tickets.
        let early = ConfigMessage::decode(br#"{"providers": [], "thumbprints": {}}"#);
        assert!(early.expect("it can be read").envelope.orders.is_empty());
    }

    #[test]
    fn a_malformed_message_is_rejected_as_a_whole() {
        let check = |text: &str| assert!(ConfigMessage::decode(text.as_bytes()).is_err(), "{text}");
        check("{}");
        check(r#"{"providers": [], "files": 1}"#);
        check(r#"{"providers": [{"provider": "a"}, {"provider": "a"}]}"#);
        check(r#"{"providers": [{"configuration": {"http": {"routers": []}}}]}"#);
        check(r#"{"providers": [{"configuration": {"http": {}, "http": {}}}]}"#);
    }
}
