//! Builds the OpenAPI document from the API's endpoint table, `crates/admin/api/src/endpoints.yml`.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::schema_text::parse_yaml;
use super::serde_index::SerdeIndex;
use super::serde_schema::{Direction, SchemaBuilder, UntypedObjects};

/// The file's header explains the keys.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct EndpointTable {
    endpoints: BTreeMap<String, Endpoint>,
    parameters: Map<String, Value>,
    types: UntypedObjects,
    document: Value,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Endpoint {
    summary: String,
    parameters: Vec<String>,
    body: Option<String>,
    json: Option<String>,
    page: Option<String>,
    media: Option<String>,
    status: Option<u16>,
    anonymous: bool,
}

pub(super) fn build(repository: &Path) -> Result<Value> {
    let text = fs::read_to_string(repository.join("crates/admin/api/src/endpoints.yml"))?;
    let table: EndpointTable = serde_json::from_value(parse_yaml(&text)?)?;
    let index = SerdeIndex::new(&repository.join("crates"))?;
    let mut schemas = SchemaBuilder::new(&index, &table.types);
    let mut document = table.document.clone();
    for (call, endpoint) in &table.endpoints {
        let (method, path) = call.split_once(' ').context("an endpoint lacks its method")?;
        let method = method.to_lowercase();
        let mut operation =
            endpoint.operation(&method, path, &mut schemas).context(call.clone())?;
        operation["parameters"] = endpoint.all_parameters(&method, path, &table.parameters)?;
        document["paths"][path][method] = operation;
    }
    schemas.build("Error", Direction::Response)?;
    document["components"]["schemas"] = schemas.components.into();
    Ok(document)
}

impl Endpoint {
    fn operation(
        &self,
        method: &str,
        path: &str,
        schemas: &mut SchemaBuilder<'_>,
    ) -> Result<Value> {
        let mut response = json!({"description": "Success."});
        if let Some(name) = self.page.as_ref().map(|it| format!("Vec<{it}>")).or(self.json.clone())
        {
            let schema = schemas.build(&name, Direction::Response)?;
            response["content"]["application/json"]["schema"] = schema;
        }
        if let Some(media) = &self.media {
            response["content"][media] = json!({});
        }
        for name in ["X-Next-Page", "X-Total-Count"].into_iter().filter(|_| self.page.is_some()) {
            response["headers"][name]["$ref"] = format!("#/components/headers/{name}").into();
        }
        let relative = path.strip_prefix("/api").unwrap_or(path).replace('{', "by/");
        let words: Vec<_> =
            relative.split(['/', '}', '-', '.']).filter(|it| !it.is_empty()).collect();
        let mut operation = json!({
            "operationId": format!("{method}_{}", words.join("_")),
            "summary": self.summary,
            "tags": [words.first()],
            "responses": {"default": {"$ref": "#/components/responses/Error"}},
        });
        operation["responses"][self.status.unwrap_or(200).to_string()] = response;
        if let Some(name) = &self.body {
            let content =
                json!({"application/json": {"schema": schemas.build(name, Direction::Request)?}});
            operation["requestBody"] = json!({"required": true, "content": content});
        }
        if !self.anonymous && (method != "get" || path.starts_with(EDITOR_PREFIX)) {
            operation["security"] = json!([{"bearer": []}, {"token": []}, {"session": []}]);
        }
        Ok(operation)
    }

    fn all_parameters(
        &self,
        method: &str,
        path: &str,
        known: &Map<String, Value>,
    ) -> Result<Value> {
        let in_path = path.split('/').filter_map(|it| it.strip_prefix('{')?.strip_suffix('}'));
        let mut all: Vec<_> = in_path
            .map(|it| json!({"name": it, "in": "path", "required": true, "schema": {"type": "string"}}))
            .collect();
        let paging = ["page", "per_page", "total"].into_iter().filter(|_| self.page.is_some());
        let csrf =
            (method == "post" && path.starts_with(EDITOR_PREFIX)).then_some("X-Ferrovia-Edit");
        for name in self.parameters.iter().map(String::as_str).chain(paging).chain(csrf) {
            let mut parameter = json!({"name": name, "in": "query", "schema": {"type": "string"}});
            match known.get(name).with_context(|| format!("{path}: unknown parameter {name}"))? {
                Value::Object(keys) => {
                    keys.iter().for_each(|(key, it)| parameter[key] = it.clone())
                }
                description => parameter["description"] = description.clone(),
            }
            all.push(parameter);
        }
        Ok(all.into())
    }
}

const EDITOR_PREFIX: &str = "/api/edit/";
