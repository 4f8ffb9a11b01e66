//! Reads the configuration of a control node, one object at a time.
//!
//! An object is decoded completely or rejected. The routers that need a rejected object are closed
//! when the configuration is evaluated: see [`crate::evaluate::FailClosedPolicy`].

use std::collections::BTreeSet;
use std::sync::Arc;

use config::Diagnostic;
use config::decode::json::FieldError;
use config::decode_dynamic::{ConfigObjectKind, RejectedObject};
use config::dynamic::Configuration;
use config::wire_format::{
    WireFormatVersion, insert_object, router_skeleton, rule_widening, section_path,
};
use rule_language::{ConnectionRule, Rule, RuleSyntax};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::migrations::dangling_routers;
use super::optional_fields::{OPTIONAL_FIELDS_KEY, attach};
use super::{ExportedProviderConfig, RouterNames, srv_marker};

/// Reads the list of providers of a message. `missing_feature` is a feature that the message needs
/// and this release lacks; it closes all routers. The caller migrates an earlier `format` first.
///
/// # Errors
/// If the list or its sections have another shape, so that not even the routers are known.
pub fn decode_providers(
    providers: Value,
    format: WireFormatVersion,
    missing_feature: Option<&str>,
) -> Result<Vec<ExportedProviderConfig>, ProviderListError> {
    let Value::Array(providers) = providers else { return Err(ProviderListError::NotAList) };
    let reader = Reader { format, missing_feature };
    let all: Result<Vec<_>, _> =
        providers.into_iter().map(|it| reader.decode_provider(it)).collect();
    let mut all = all?;
    if all.iter().map(|it| &it.provider).collect::<BTreeSet<_>>().len() < all.len() {
        return Err(ProviderListError::DuplicateName);
    }
    if format < WireFormatVersion::CURRENT {
        let disabled: Vec<_> = all.iter().map(|it| dangling_routers(it, &all)).collect();
        all.iter_mut().zip(disabled).for_each(|(it, disabled)| it.disabled = disabled);
    } else if format > WireFormatVersion::CURRENT {
        // Objects that the control node could not build may have values that are invalid only here.
        all.iter_mut().for_each(|it| it.disabled = RouterNames::default());
    }
    Ok(all)
}

/// Returns the finding for an unknown top-level field. No router references it, so none fails
/// closed.
pub fn unknown_section_diagnostic(path: &str) -> Diagnostic {
    let message = format!("{} from a control node", FieldError::unknown_field(path));
    Diagnostic::error("unknown-key", message).with_hint("it is ignored; upgrade this data node")
}

/// Why not even the routers of a message are known.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum ProviderListError {
    #[error("providers: not a list")]
    NotAList,
    #[error("providers: duplicate name")]
    DuplicateName,
    #[error("{0}: not an object")]
    NotAnObject(String),
    #[error("{0}: invalid value")]
    InvalidValue(String),
    #[error("{OPTIONAL_FIELDS_KEY}: {0}")]
    OptionalFields(String),
}

struct Reader<'a> {
    format: WireFormatVersion,
    missing_feature: Option<&'a str>,
}

impl Reader<'_> {
    fn decode_provider(
        &self,
        mut value: Value,
    ) -> Result<ExportedProviderConfig, ProviderListError> {
        srv_marker::remove(&mut value);
        let mut fields = into_map(value, "provider")?;
        let mut remote = ExportedProviderConfig {
            provider: take_field(&mut fields, "provider")?,
            reuses_addresses: take_field(&mut fields, "reusesAddresses")?,
            disabled: take_field(&mut fields, "disabled")?,
            ..ExportedProviderConfig::default()
        };
        let mut configuration = fields.remove("configuration").unwrap_or_default();
        let optional =
            fields.remove(OPTIONAL_FIELDS_KEY).map(serde_json::from_value::<Vec<_>>).transpose();
        let optional =
            optional.map_err(|error| ProviderListError::OptionalFields(error.to_string()))?;
        let unknown = attach(&mut configuration, optional.unwrap_or_default());
        remote.diagnostics.extend(unknown.iter().map(|path| unknown_section_diagnostic(path)));
        remote.diagnostics.extend(fields.keys().map(|name| unknown_section_diagnostic(name)));
        for (protocol, sections) in into_map(configuration, "configuration")? {
            if ConfigObjectKind::ALL.into_iter().all(|kind| section_path(kind)[0] != protocol) {
                remote.diagnostics.push(unknown_section_diagnostic(&protocol));
                continue;
            }
            for (name, objects) in into_map(sections, &protocol)? {
                match ConfigObjectKind::ALL
                    .into_iter()
                    .find(|kind| section_path(*kind) == [&protocol, &name])
                {
                    Some(kind) => self.decode_objects(&mut remote, kind, objects)?,
                    None => remote
                        .diagnostics
                        .push(unknown_section_diagnostic(&format!("{protocol}.{name}"))),
                }
            }
        }
        Ok(remote)
    }

    fn decode_objects(
        &self,
        remote: &mut ExportedProviderConfig,
        kind: ConfigObjectKind,
        objects: Value,
    ) -> Result<(), ProviderListError> {
        let objects: Vec<(String, Value)> = match objects {
            Value::Array(items) if kind == ConfigObjectKind::Certificate => {
                items.into_iter().enumerate().map(|(index, it)| (index.to_string(), it)).collect()
            }
            named => into_map(named, &section_path(kind).join("."))?.into_iter().collect(),
        };
        for (name, object) in objects {
            let checked = self.check_router(remote, kind, &name, &object);
            let read = checked
                .and_then(|()| insert_object(&mut remote.configuration, kind, &name, &object));
            if let Err(error) = read {
                self.reject(remote, kind, &name, &object);
                let found = Diagnostic::error(error.code(), format!("{error} from a control node"));
                let found = found.with_object((kind, &name));
                remote.diagnostics.push(found.with_hint("upgrade this data node"));
            }
        }
        Ok(())
    }

    /// Checks what the type of a router cannot express.
    fn check_router(
        &self,
        remote: &ExportedProviderConfig,
        kind: ConfigObjectKind,
        name: &str,
        object: &Value,
    ) -> Result<(), FieldError> {
        let Some(disabled) = remote.disabled.for_kind(kind) else { return Ok(()) };
        if let Some(feature) = self.missing_feature {
            return Err(FieldError::unknown_keyword("requires", feature));
        }
        // If the control node does not know the matcher either, it is a typo.
        if self.format < WireFormatVersion::CURRENT || disabled.contains(name) {
            return Ok(());
        }
        let mut matchers =
            rule_widening::matcher_names(object["rule"].as_str().unwrap_or_default());
        match matchers.find(|matcher| !is_known_matcher(kind, matcher)) {
            Some(matcher) => Err(FieldError::unknown_keyword("rule", matcher)),
            None => Ok(()),
        }
    }

    fn reject(
        &self,
        remote: &mut ExportedProviderConfig,
        kind: ConfigObjectKind,
        name: &str,
        object: &Value,
    ) {
        match kind {
            // A rejected certificate would keep all earlier ones in service.
            ConfigObjectKind::Certificate => {}
            // Without a service the router fails, but it still reserves its entry points.
            ConfigObjectKind::UdpRouter => {
                insert_valid_fields(&mut remote.configuration, kind, name, router_skeleton(object));
                remote.disabled.udp.remove(name);
            }
            ConfigObjectKind::Router | ConfigObjectKind::TcpRouter => {
                let mut skeleton = router_skeleton(object);
                skeleton["isUnreadable"] = true.into();
                let mut legible = Configuration::default();
                if rule_widening::widen_router(&mut skeleton, &mut |matcher| {
                    is_known_matcher(kind, matcher)
                }) {
                    insert_valid_fields(&mut legible, kind, name, skeleton);
                }
                let legible = Some(Arc::new(legible));
                remote.unsupported.push(RejectedObject {
                    valid_part: legible,
                    ..RejectedObject::new(kind, name)
                });
            }
            _ => remote.unsupported.push(RejectedObject::new(kind, name)),
        }
    }
}

fn insert_valid_fields(
    into: &mut Configuration,
    kind: ConfigObjectKind,
    name: &str,
    skeleton: Value,
) {
    let mut valid = Map::new();
    let _ = insert_object(into, kind, name, &Map::new().into());
    for (field, value) in into_map(skeleton, "").unwrap_or_default() {
        valid.insert(field.clone(), value);
        if insert_object(into, kind, name, &valid.clone().into()).is_err() {
            valid.remove(&field);
        }
    }
}

fn take_field<T: DeserializeOwned + Default>(
    fields: &mut Map<String, Value>,
    name: &str,
) -> Result<T, ProviderListError> {
    let Some(value) = fields.remove(name) else { return Ok(T::default()) };
    serde_json::from_value(value).map_err(|_| ProviderListError::InvalidValue(name.to_owned()))
}

fn into_map(value: Value, what: &str) -> Result<Map<String, Value>, ProviderListError> {
    match value {
        Value::Object(fields) => Ok(fields),
        Value::Null => Ok(Map::new()),
        _ => Err(ProviderListError::NotAnObject(what.to_owned())),
    }
}

fn is_known_matcher(kind: ConfigObjectKind, name: &str) -> bool {
    [RuleSyntax::V3, RuleSyntax::V2].into_iter().any(|syntax| match kind {
        ConfigObjectKind::Router => Rule::has_matcher(name, syntax),
        _ => ConnectionRule::has_matcher(name, syntax),
    })
}

#[cfg(test)]
mod tests;
