//! hot path
//!
//! `Query` of v2: `name=value` templates, or name and value pairs. Each must match the first value
//! of its parameter.

use go_compat::go_regex::GoRegex;

use crate::go_text::{decode_lossy, quote};
use crate::matchers::v2::template::{Template, TemplateTarget};
use crate::matchers::{Definition, HttpMatcher, v2};

pub(super) const DEFINITION: Definition = Definition { name: "Query", argument_counts: &[], build };

fn build(arguments: &[Vec<u8>]) -> Result<HttpMatcher, String> {
    let parts: Vec<Vec<u8>> = arguments
        .iter()
        .flat_map(|argument| argument.splitn(2, |byte| *byte == b'=').map(<[u8]>::to_vec))
        .collect();
    let mut parameters: Vec<Parameter> = Vec::new();
    let mut variables: Vec<String> = Vec::new();
    for (name, value) in v2::argument_pairs(&parts)? {
        let text = [name, b"=", value].concat();
        let template = Template::parse(&text)?;
        let regex = template.compile(TemplateTarget::Query)?;
        let names: Vec<String> = template.variable_names().map(str::to_owned).collect();
        if let Some(duplicate) = names.iter().find(|name| variables.contains(name)) {
            return Err(format!("mux: duplicated route variable {}", quote(duplicate.as_bytes())));
        }
        variables.extend(names);
        // Split the template again, because a name may contain an equals sign.
        let name = text.split(|byte| *byte == b'=').next().unwrap_or_default();
        parameters.push(Parameter { name: name.into(), regex });
    }
    Ok(HttpMatcher::V2Query(parameters.into()))
}

pub struct Parameter {
    pub name: Box<[u8]>,
    regex: GoRegex,
}

impl Parameter {
    #[inline]
    pub fn matches_first_value(&self, value: Option<&[u8]>) -> bool {
        // Allocates, because the regex covers name and value together. v2 exists only for
        // migration.
        let subject = match value {
            Some(value) => [&*self.name, b"=", value].concat(),
            None => Vec::new(),
        };
        self.regex.is_match(&decode_lossy(&subject))
    }
}
