//! The data that a caller passes to a template.

use std::collections::HashMap;

use gtmpl_ng::{Func, FuncError, Value};

use crate::value;

/// Fields that a template can select, such as `.Name`. Any other field is an error.
#[derive(Clone, Debug, Default)]
pub struct TemplateData {
    fields: Vec<(&'static str, Value)>,
}

impl TemplateData {
    /// Adds a string field.
    #[must_use]
    pub fn with_string(mut self, name: &'static str, text: impl Into<String>) -> Self {
        self.fields.push((name, Value::String(text.into())));
        self
    }

    /// Adds a string map field, for `{{ index .Labels "tier" }}`.
    #[must_use]
    pub fn with_string_map(
        mut self,
        name: &'static str,
        pairs: impl IntoIterator<Item = (impl Into<String>, impl Into<String>)>,
    ) -> Self {
        let entry = |(key, text): (_, _)| (Into::into(key), Value::String(Into::into(text)));
        let entries: HashMap<String, Value> = pairs.into_iter().map(entry).collect();
        self.fields.push((name, Value::Map(entries)));
        self
    }

    pub(crate) fn to_value(&self) -> Value {
        let texts: Vec<String> =
            self.fields.iter().map(|(_, field)| value::stringify(field)).collect();
        value::object("struct", format!("{{{}}}", texts.join(" ")), self.fields.iter().cloned())
    }
}

/// Function overrides for templates that are rendered with data.
pub(crate) const FUNCTION_OVERRIDES: &[(&str, Func)] = &[("index", index)];

/// Go's `index`. A missing key of a string map yields an empty string.
fn index(arguments: &[Value]) -> Result<Value, FuncError> {
    let is_text = |value: &Value| matches!(value, Value::String(_));
    match (gtmpl_ng::funcs::index(arguments)?, arguments.first()) {
        (Value::NoValue, Some(Value::Map(entries))) if entries.values().all(is_text) => {
            Ok(Value::from(""))
        }
        (found, _) => Ok(found),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Template;

    fn data() -> TemplateData {
        TemplateData::default()
            .with_string("Name", "my-app-v2")
            .with_string("ContainerName", "my_app.v2")
            .with_string_map("Labels", [("tier", "front"), ("a.b", "c")])
    }

    fn check(source: &str, expected: &str) {
        let template = Template::parse("rule", source).expect(source);
        assert_eq!(template.render(&data()).as_deref(), Ok(expected), "{source}");
    }

    // All as Traefik 3.7 does with `defaultRule`.
    #[test]
    fn templates_can_read_container_name_and_labels() {
        check("Host(`{{ normalize .ContainerName }}.{{ .Name }}`)", "Host(`my-app-v2.my-app-v2`)");
        check(
            "{{ index .Labels \"tier\" }}|{{ index .Labels \"a.b\" }}|{{ .Labels.tier }}",
            "front|c|front",
        );
        check("{{ index .Labels \"x\" }}|{{ .Labels.x }}", "|<no value>");
        check("{{ if eq (index .Labels \"x\") \"\" }}{{ default \"d\" .Labels.x }}{{ end }}", "d");
        check("{{ range $k, $v := .Labels }}{{ $k }}={{ $v }};{{ end }}", "a.b=c;tier=front;");
        check(
            "{{ .Labels }}|{{ . }}",
            "map[a.b:c tier:front]|{my-app-v2 my_app.v2 map[a.b:c tier:front]}",
        );
        check("{{ len .Labels }} {{ toJson .Labels }}", "2 {\"a.b\":\"c\",\"tier\":\"front\"}");
    }

    #[test]
    fn parsed_template_is_reusable_with_different_data() {
        let template = Template::parse("rule", "Host(`{{ .Name }}`)").expect("a template");
        for name in ["a", "b"] {
            let rule = template.render(&TemplateData::default().with_string("Name", name));
            assert_eq!(rule, Ok(format!("Host(`{name}`)")));
        }
    }

    #[test]
    fn template_errors_have_line_and_column() {
        let error = Template::parse("rule", "Host(`{{ nope }}`)").err().map(|error| error.column);
        assert_eq!(error, Some(Some(10)));
        for (source, column) in
            [("Host(`{{ .Nix }}`)", 10), ("{{ .Name.x }}", 4), ("{{ .name }}", 4)]
        {
            let template = Template::parse("rule", source).expect(source);
            let error = template.render(&data()).expect_err(source);
            assert_eq!((error.line, error.column), (Some(1), Some(column)), "{source}: {error}");
            assert!(error.message.contains("field"), "{source}: {error}");
        }
    }
}
