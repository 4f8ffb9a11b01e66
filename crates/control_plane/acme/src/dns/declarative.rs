//! Interpreter for declarative DNS providers. `declarative_providers.rs` has their definitions.

use std::collections::BTreeMap;

use http::Method;
use http::header::CONTENT_TYPE;
use serde_json::Value;

use super::api_client::{ApiClient, FORM_CONTENT_TYPE, ProviderEnv, scalar_to_string};
use super::{DnsProvider, ZoneRecord, service};
use crate::acme_client::AcmeError;

/// The request templates of a provider. Braces enclose placeholders:
///
/// - `{zone}`, `{name}`, `{relative}`, `{relative_or_at}`, `{text}`, `{quoted}` and `{ttl}`: fields
///   of the record
/// - `{id}` and others: values captured from an earlier response
/// - `{X_TOKEN}`: an environment variable. `{X_TOKEN|Y_TOKEN}` takes the first that is set,
///   `{X_URL=https://x}` has a default, and `{X_TEAM??team=}` is optional and prefixed with
///   `?team=` if set
pub(super) struct ProviderTemplate {
    pub(super) base_url: &'static str,
    pub(super) headers: &'static [(&'static str, &'static str)],
    pub(super) add_steps: &'static [RequestTemplate],
    pub(super) remove_steps: &'static [RequestTemplate],
    /// The JSON path and value that mark success, if the status code does not. List responses omit
    /// the field.
    pub(super) success_marker: Option<(&'static str, &'static str)>,
}

/// One request: method and path; a JSON or form body; and the placeholders to capture from the
/// response, each with its path.
///
/// `id data/0/id` captures from the first element of `data`, `id data/name={zone}/id` from the
/// element whose `name` is the zone.
pub(super) type RequestTemplate = (&'static str, &'static str, &'static str);

struct DeclarativeProvider {
    template: &'static ProviderTemplate,
    api: ApiClient,
    variables: Placeholders,
}

/// Placeholder values, by name.
type Placeholders = BTreeMap<String, String>;

pub(super) fn new(
    table: &'static ProviderTemplate,
    variables: &ProviderEnv<'_>,
) -> Result<Box<dyn DnsProvider>, String> {
    let steps = [table.add_steps, table.remove_steps].into_iter().flatten();
    let templates = steps.flat_map(|(line, body, _)| [*line, *body]);
    let templates =
        templates.chain([table.base_url]).chain(table.headers.iter().map(|(_, it)| *it));
    let mut known = Placeholders::new();
    for word in
        templates.flat_map(placeholder_names).filter(|word| word.starts_with(char::is_uppercase))
    {
        if !known.contains_key(word) {
            known.insert(word.to_owned(), resolve_variable(word, variables)?);
        }
    }
    let plain =
        |template| render_template(template, str::to_owned, |word| known.get(word).cloned());
    let header = |(name, template): &(&'static str, &'static str)| {
        let value = plain(template)?;
        let value = match value.strip_prefix("Basic ").and_then(|pair| pair.split_once(':')) {
            Some((user, password)) => {
                clients::basic(user, password).to_str().unwrap_or_default().to_owned()
            }
            None => value,
        };
        Ok((*name, value))
    };
    let headers = table.headers.iter().map(header).collect::<Result<Vec<_>, String>>()?;
    let api = variables.api_client(&plain(table.base_url)?, &headers)?;
    Ok(Box::new(DeclarativeProvider { template: table, api, variables: known }))
}

fn resolve_variable(placeholder: &str, variables: &ProviderEnv<'_>) -> Result<String, String> {
    if let Some((name, before)) = placeholder.split_once('?') {
        let value = variables.optional(&[name]).map(|value| clients::form_encode(&value));
        return Ok(value.map(|value| format!("{before}{value}")).unwrap_or_default());
    }
    match placeholder.split_once('=') {
        Some((name, default)) => {
            Ok(variables.optional(&[name]).unwrap_or_else(|| default.to_owned()))
        }
        None => variables.required(&placeholder.split('|').collect::<Vec<_>>()),
    }
}

impl DeclarativeProvider {
    /// Runs the steps and captures values from their responses.
    async fn run_steps(
        &self,
        steps: &[RequestTemplate],
        entry: &ZoneRecord,
        mut captured: Placeholders,
    ) -> Result<String, AcmeError> {
        for (line, body, gives) in steps {
            let value = |word: &str| {
                let own = captured.get(word).or_else(|| self.variables.get(word)).cloned();
                own.or_else(|| entry.placeholder_value(word))
            };
            let (method, path) = line.split_once(' ').unwrap_or(("GET", line));
            let method = Method::try_from(method).map_err(AcmeError::rejected)?;
            let path =
                render_template(path, clients::form_encode, value).map_err(AcmeError::rejected)?;
            let is_json = body.starts_with(['{', '[']);
            let (kind, encode): (_, fn(&str) -> String) = match is_json {
                true => ("application/json", escape_json),
                false => (FORM_CONTENT_TYPE, clients::form_encode),
            };
            let headers = [(CONTENT_TYPE, kind)];
            let headers = if body.is_empty() { &[][..] } else { &headers };
            let body = render_template(body, encode, value).map_err(AcmeError::rejected)?;
            let response = self.api.send(method, &path, headers, body).await?;
            let answer: Value = response.json().unwrap_or_default();
            let shown = || {
                let shown = &response.body[..response.body.len().min(EXCERPT_BYTES_MAX)];
                String::from_utf8_lossy(shown).into_owned()
            };
            if let Some((place, expected)) = self.template.success_marker
                && (answer.is_null()
                    || select_json_path(&answer, place)
                        .is_some_and(|it| scalar_to_string(it).as_deref() != Some(expected)))
            {
                return Err(AcmeError::rejected(format!(
                    "the DNS provider responded with {}",
                    shown()
                )));
            }
            let mut parts = Vec::new();
            for (word, place) in gives.split(", ").filter_map(|it| it.split_once(' ')) {
                let place =
                    render_template(place, str::to_owned, value).map_err(AcmeError::rejected)?;
                let part = select_json_path(&answer, &place)
                    .and_then(scalar_to_string)
                    .ok_or_else(|| {
                        let (word, name) = (word.replace('_', " "), &entry.name);
                        AcmeError::rejected(format!(
                            "the DNS provider returned no {word} for {name}: {}",
                            shown()
                        ))
                    })?;
                parts.push((word.to_owned(), part));
            }
            captured.extend(parts);
        }
        serde_json::to_string(&captured).map_err(AcmeError::rejected)
    }

    async fn add_record(&self, entry: &ZoneRecord) -> Result<String, AcmeError> {
        self.run_steps(self.template.add_steps, entry, Placeholders::new()).await
    }

    async fn remove_record(&self, entry: &ZoneRecord, id: &str) -> Result<(), AcmeError> {
        let given = serde_json::from_str(id).unwrap_or_default();
        self.run_steps(self.template.remove_steps, entry, given).await.map(|_| ())
    }

    /// An existing record can be found only if the removal steps identify it by content.
    async fn find_record(&self, _: &ZoneRecord) -> Result<Option<String>, AcmeError> {
        let remove = self.template.remove_steps;
        let needs_id =
            remove.iter().any(|(line, body, _)| format!("{line}{body}").contains("{id}"));
        let finds_id = remove.iter().any(|(.., gives)| gives.starts_with("id "));
        Ok((finds_id || !needs_id).then(|| "{}".to_owned()))
    }
}

service!(DeclarativeProvider, finds records);

impl ZoneRecord {
    fn placeholder_value(&self, placeholder: &str) -> Option<String> {
        Some(match placeholder {
            "zone" => self.zone.clone(),
            "name" => self.name.clone(),
            "relative" => self.relative_name().to_owned(),
            "relative_or_at" => self.relative_name_or_apex().to_owned(),
            "text" => self.value.clone(),
            "quoted" => self.quoted_value(),
            "ttl" => self.ttl.to_string(),
            _ => return None,
        })
    }
}

/// Returns the placeholders of a template. A brace that is not followed by a letter is JSON.
fn placeholder_names(template: &'static str) -> impl Iterator<Item = &'static str> {
    let parts = template.split('{').skip(1).filter_map(|part| part.split_once('}'));
    parts.map(|(word, _)| word).filter(|word| word.starts_with(|it: char| it.is_ascii_alphabetic()))
}

/// Substitutes the placeholders of a template.
fn render_template(
    template: &str,
    encode: impl Fn(&str) -> String,
    value: impl Fn(&str) -> Option<String>,
) -> Result<String, String> {
    let mut filled = String::new();
    let mut rest = template;
    while let Some((before, after)) = rest.split_once('{') {
        filled.push_str(before);
        rest = after;
        match after.split_once('}') {
            Some((word, after)) if word.starts_with(|it: char| it.is_ascii_alphabetic()) => {
                let value = value(word).ok_or_else(|| format!("the record's {word} is unknown"))?;
                // Optional variables are already encoded.
                let is_done = word.contains('?');
                filled.push_str(&if is_done { value } else { encode(&value) });
                rest = after;
            }
            _ => filled.push('{'),
        }
    }
    Ok(filled + rest)
}

/// Escapes `text` for use inside a JSON string.
fn escape_json(text: &str) -> String {
    let quoted = Value::from(text).to_string();
    quoted[1..quoted.len() - 1].to_owned()
}

/// Returns the value at a path in a JSON response.
fn select_json_path<'a>(response: &'a Value, path: &str) -> Option<&'a Value> {
    path.split('/').try_fold(response, |value, part| {
        let Some((key, wanted)) = part.split_once('=') else {
            return value.get(part).or_else(|| value.get(part.parse::<usize>().ok()?));
        };
        let is_wanted = |it: &&Value| scalar_to_string(&it[key]).is_some_and(|text| text == wanted);
        match value {
            Value::Array(all) => all.iter().find(is_wanted),
            Value::Object(all) => all.values().find(is_wanted),
            _ => None,
        }
    })
}

const EXCERPT_BYTES_MAX: usize = 500;

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn placeholders_are_substituted_with_json_or_url_escaping() {
        let value = |word: &str| (word == "a").then(|| "x\"/y".to_owned());
        let filled = render_template(r#"{"k":"{a}","l":{"m":1}}"#, escape_json, value);
        assert_eq!(filled.as_deref(), Ok(r#"{"k":"x\"/y","l":{"m":1}}"#));
        assert_eq!(
            render_template("/{a}/", clients::form_encode, value).as_deref(),
            Ok("/x%22%2Fy/")
        );
        assert!(render_template("/{b}", str::to_owned, value).is_err());
    }

    #[test]
    fn json_path_selects_values_from_a_response() {
        let response = json!({
            "data": [{"id": 1, "name": "a"}, {"id": 2, "name": "b"}],
            "map": {"7": {"t": "x", "id": "7"}},
        });
        for (place, expected) in [
            ("data/1/id", Some("2")),
            ("data/name=a/id", Some("1")),
            ("map/t=x/id", Some("7")),
            ("data/name=c/id", None),
            ("other/id", None),
        ] {
            assert_eq!(
                select_json_path(&response, place).and_then(scalar_to_string).as_deref(),
                expected,
                "{place}"
            );
        }
    }
}
