//! Derives JSON Schemas from the source of serde types. A derive macro would add its code to the
//! binary, and to the build of the configuration's 300 types.

use std::collections::{BTreeMap, HashMap};

use anyhow::{Context, Result, bail};
use serde_json::{Map, Value, json};
use syn::{Data, DeriveInput, Fields, GenericArgument, PathArguments, Type, Variant};

use super::rust_type_parser::{convert_case, doc_comment};
use super::serde_index::{SerdeIndex, SourceFile, attribute_keys};

/// The shapes of JSON that is built without a derived `Serialize`, by name.
pub(super) type UntypedObjects = BTreeMap<String, Shape>;

#[derive(serde::Deserialize)]
#[serde(untagged)]
pub(super) enum Shape {
    Alias(String),
    /// A key that ends in `?` is optional, and `..` is flattened.
    Object(BTreeMap<String, Shape>),
    /// An array whose items have this shape.
    Array([Box<Shape>; 1]),
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Direction {
    Request,
    Response,
}

pub(super) struct SchemaBuilder<'a> {
    index: &'a SerdeIndex,
    untyped: &'a UntypedObjects,
    direction: Direction,
    pub(super) components: Map<String, Value>,
}

/// The file of a type, and the schemas of its type parameters.
#[derive(Default)]
struct Scope<'a> {
    file: Option<&'a SourceFile>,
    parameters: HashMap<String, Value>,
}

type SerdeKeys = HashMap<String, String>;

impl<'a> SchemaBuilder<'a> {
    pub(super) fn new(index: &'a SerdeIndex, untyped: &'a UntypedObjects) -> Self {
        Self { index, untyped, direction: Direction::Response, components: Map::new() }
    }

    /// Returns the schema of a Rust type, or of several that are separated by `|`.
    pub(super) fn build(&mut self, types: &str, direction: Direction) -> Result<Value> {
        self.direction = direction;
        let all = types.split('|').map(|it| self.of_type(&syn::parse_str(it)?, &Scope::default()));
        Ok(any_of(all.collect::<Result<_>>()?))
    }

    fn of_type(&mut self, rust_type: &Type, scope: &Scope<'_>) -> Result<Value> {
        match rust_type {
            Type::Reference(it) => self.of_type(&it.elem, scope),
            Type::Slice(it) => self.of_type(&it.elem, scope).map(array),
            Type::Array(it) => self.of_type(&it.elem, scope).map(array),
            Type::Tuple(tuple) => {
                let items = tuple.elems.iter().map(|it| self.of_type(it, scope));
                let (items, count) = (any_of(items.collect::<Result<_>>()?), tuple.elems.len());
                Ok(json!({"type": "array", "items": items, "minItems": count, "maxItems": count}))
            }
            Type::Path(it) => self.of_path(&it.path, scope),
            _ => bail!("unsupported kind of type"),
        }
    }

    fn of_path(&mut self, path: &syn::Path, scope: &Scope<'_>) -> Result<Value> {
        let mut qualifiers: Vec<_> = path.segments.iter().map(|it| it.ident.to_string()).collect();
        let (name, mut arguments) = (qualifiers.pop().unwrap_or_default(), Vec::new());
        if super::rust_type_parser::is_string_newtype(&name) {
            return Ok(json!({"type": "string"}));
        }
        if let Some(PathArguments::AngleBracketed(all)) =
            path.segments.last().map(|it| &it.arguments)
        {
            for argument in &all.args {
                let GenericArgument::Type(argument) = argument else { continue };
                arguments.push(self.of_type(argument, scope)?);
            }
        }
        let (inner, untyped) = (arguments.last().cloned().unwrap_or_default(), self.untyped);
        Ok(match name.as_str() {
            _ if scope.parameters.contains_key(&name) => scope.parameters[&name].clone(),
            "Arc" | "Box" | "Cow" => inner,
            "Option" => any_of(vec![without_null(inner), json!({"type": "null"})]),
            "Vec" | "VecDeque" | "BTreeSet" => array(inner),
            "BTreeMap" | "HashMap" | "Map" | "Named" | "ObjectMap" => {
                json!({"type": "object", "additionalProperties": inner})
            }
            "Value" | "RawValue" => json!({}),
            "bool" => json!({"type": "boolean"}),
            "f32" | "f64" => json!({"type": "number"}),
            "u8" | "u16" | "u32" | "u64" | "usize" | "i32" | "i64" => json!({"type": "integer"}),
            "str" | "String" => json!({"type": "string"}),
            _ => match untyped.get(&name) {
                Some(shape @ Shape::Alias(_)) => self.of_shape(shape)?,
                Some(shape) => self.component(&name, |this| this.of_shape(shape))?,
                None => self.of_named(&qualifiers, &name, arguments, scope).context(name)?,
            },
        })
    }

    fn of_named(
        &mut self,
        qualifiers: &[String],
        name: &str,
        arguments: Vec<Value>,
        from: &Scope<'_>,
    ) -> Result<Value> {
        let index = self.index;
        let (file, item) = index.resolve(qualifiers, name, from.file)?;
        let names = item.generics.type_params().map(|it| it.ident.to_string());
        let scope = Scope { file: Some(file), parameters: names.zip(arguments).collect() };
        if !scope.parameters.is_empty() {
            return self.of_item(item, &scope);
        }
        // Namesakes get as many of their modules as tell them apart.
        let namesakes = index.namesakes(name);
        let is_unique = |end: &&[String]| {
            namesakes.iter().filter(|it| it.0.modules.ends_with(end)).count() == 1
        };
        let prefix = (0..=file.modules.len()).rev().map(|at| &file.modules[at..]).find(is_unique);
        let name = [prefix.unwrap_or_default(), &[name.to_owned()]].concat().join(".");
        self.component(&name, |this| this.of_item(item, &scope))
    }

    fn component(
        &mut self,
        name: &str,
        build: impl FnOnce(&mut Self) -> Result<Value>,
    ) -> Result<Value> {
        if !self.components.contains_key(name) {
            // The placeholder ends the recursion of a type that contains itself.
            self.components.insert(name.to_owned(), Value::Null);
            let schema = build(self)?;
            self.components.insert(name.to_owned(), schema);
        }
        Ok(json!({"$ref": format!("{REFERENCE_PREFIX}{name}")}))
    }

    fn of_shape(&mut self, shape: &Shape) -> Result<Value> {
        let fields = match shape {
            Shape::Alias(types) => return self.build(types, self.direction),
            Shape::Array([item]) => return self.of_shape(item).map(array),
            Shape::Object(fields) => fields,
        };
        let mut object = new_object();
        for (key, shape) in fields {
            let (schema, is_required) = (self.of_shape(shape)?, !key.ends_with('?'));
            match key.trim_end_matches('?') {
                ".." => self.flatten(&mut object, &schema, is_required),
                key => add_property(&mut object, key, schema, is_required),
            }
        }
        Ok(object)
    }

    fn of_item(&mut self, item: &DeriveInput, scope: &Scope<'_>) -> Result<Value> {
        let serde = attribute_keys(&item.attrs, "serde");
        match (&item.data, serde.get("into")) {
            (_, Some(other)) => self.of_type(&syn::parse_str(other)?, scope),
            (Data::Struct(it), _) => self.of_fields(&it.fields, &serde, scope),
            (Data::Enum(it), _) => {
                let all = it.variants.iter().map(|it| self.of_variant(it, &serde, scope));
                Ok(any_of(all.collect::<Result<_>>()?))
            }
            (Data::Union(_), _) => bail!("unions are not supported"),
        }
    }

    fn of_variant(
        &mut self,
        variant: &Variant,
        serde: &SerdeKeys,
        scope: &Scope<'_>,
    ) -> Result<Value> {
        let mut own = attribute_keys(&variant.attrs, "serde");
        let name = json_name(&variant.ident, &own, serde)?;
        own.extend(serde.get("rename_all_fields").map(|it| ("rename_all".to_owned(), it.clone())));
        let content = self.of_fields(&variant.fields, &own, scope)?;
        let (word, mut object) = (json!({"type": "string", "enum": [name]}), new_object());
        match serde.get("tag") {
            None if serde.contains_key("untagged") => return Ok(content),
            None if variant.fields.is_empty() => return Ok(word),
            None => add_property(&mut object, &name, content, true),
            Some(tag) => {
                add_property(&mut object, tag, word, true);
                match serde.get("content") {
                    Some(key) => {
                        add_property(&mut object, key, content, !variant.fields.is_empty())
                    }
                    None => self.flatten(&mut object, &content, true),
                }
            }
        }
        Ok(object)
    }

    fn of_fields(
        &mut self,
        fields: &Fields,
        serde: &SerdeKeys,
        scope: &Scope<'_>,
    ) -> Result<Value> {
        let (mut object, is_request) = (new_object(), self.direction == Direction::Request);
        for field in fields {
            let own = attribute_keys(&field.attrs, "serde");
            let has = |key: &str| own.contains_key(key);
            if has("skip")
                || has(if is_request { "skip_deserializing" } else { "skip_serializing" })
            {
                continue;
            }
            let mut schema = match has("serialize_with") || has("with") {
                true => json!({}),
                false => self.of_type(&field.ty, scope)?,
            };
            let Some(ident) = &field.ident else {
                return Ok(if fields.len() == 1 { schema } else { array(json!({})) });
            };
            if has("flatten") {
                self.flatten(&mut object, &schema, true);
                continue;
            }
            let present = without_null(schema.clone());
            let is_optional = match is_request {
                true => has("default") || serde.contains_key("default") || present != schema,
                false => has("skip_serializing_if"),
            };
            if is_optional && !is_request {
                schema = present;
            }
            // The schema of dynamic files describes the options.
            let is_option =
                scope.file.is_some_and(|it| it.modules.iter().any(|it| it == "dynamic"));
            if let Some(doc) =
                Some(doc_comment(&field.attrs)).filter(|it| !it.is_empty() && !is_option)
            {
                schema["description"] = doc.into();
            }
            add_property(&mut object, &json_name(ident, &own, serde)?, schema, !is_optional);
        }
        if is_request && serde.contains_key("deny_unknown_fields") {
            object["additionalProperties"] = false.into();
        }
        Ok(object)
    }

    /// Adds the properties of `schema`. Of alternatives, only the common ones stay required.
    fn flatten(&self, object: &mut Value, schema: &Value, is_required: bool) {
        let alternatives = self.alternatives(schema);
        for (key, property) in
            alternatives.iter().filter_map(|it| it["properties"].as_object()).flatten()
        {
            let requires =
                |it: &&Value| it["required"].as_array().is_some_and(|it| it.contains(&json!(key)));
            let is_required = is_required && alternatives.iter().all(requires);
            add_property(object, key, property.clone(), is_required);
        }
    }

    fn alternatives<'s>(&'s self, schema: &'s Value) -> Vec<&'s Value> {
        let name = schema["$ref"].as_str().and_then(|it| it.strip_prefix(REFERENCE_PREFIX));
        match (name, schema["anyOf"].as_array()) {
            (Some(name), _) => self.alternatives(&self.components[name]),
            (_, Some(all)) => all.iter().flat_map(|it| self.alternatives(it)).collect(),
            _ => vec![schema],
        }
    }
}

fn json_name(ident: &syn::Ident, own: &SerdeKeys, container: &SerdeKeys) -> Result<String> {
    match (own.get("rename"), container.get("rename_all")) {
        (Some(name), _) => Ok(name.clone()),
        (None, Some(case)) => convert_case(ident, case),
        (None, None) => Ok(ident.to_string()),
    }
}

fn new_object() -> Value {
    json!({"type": "object", "properties": {}, "required": []})
}

fn add_property(object: &mut Value, key: &str, schema: Value, is_required: bool) {
    let known = object["properties"].get(key).cloned();
    if let Some(required) =
        object["required"].as_array_mut().filter(|_| is_required && known.is_none())
    {
        required.push(key.into());
    }
    object["properties"][key] = any_of(known.into_iter().chain([schema]).collect());
}

fn array(items: Value) -> Value {
    json!({"type": "array", "items": items})
}

fn any_of(mut all: Vec<Value>) -> Value {
    all.dedup_by(|a, b| {
        let keys = |it: &Value| {
            ["type", "enum", "$ref", "anyOf", "items", "properties"].map(|key| it[key].clone())
        };
        keys(a) == keys(b)
    });
    let words: Option<Vec<_>> = all.iter().map(|it| it["enum"].as_array().cloned()).collect();
    match words {
        _ if all.len() == 1 => all.remove(0),
        Some(words) => json!({"type": "string", "enum": words.concat()}),
        None => json!({"anyOf": all}),
    }
}

fn without_null(mut schema: Value) -> Value {
    if schema["anyOf"][1]["type"] == "null" { schema["anyOf"][0].take() } else { schema }
}

const REFERENCE_PREFIX: &str = "#/components/schemas/";
