//! Query string parsing.

use util::percent;

/// Query parameters in their original order.
pub(super) struct Query<'a>(Vec<Parameter<'a>>);

pub(super) struct Parameter<'a> {
    pub(super) name: String,
    pub(super) value: String,
    /// The raw pair.
    raw: &'a str,
}

impl<'a> Query<'a> {
    pub(super) fn new(query: Option<&'a str>) -> Self {
        let decoded = |text: &str| percent::decode_form_lossy(text).into_owned();
        let parameter = |text: &'a str| {
            let (name, value) = text.split_once('=').unwrap_or((text, ""));
            Parameter { name: decoded(name), value: decoded(value), raw: text }
        };
        let parameters = query.into_iter().flat_map(|query| query.split('&'));
        Self(parameters.filter(|text| !text.is_empty()).map(parameter).collect())
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Parameter<'a>> {
        self.0.iter()
    }

    /// Returns the first value of a parameter. An empty name never matches.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        let found = self.iter().find(|parameter| !name.is_empty() && parameter.name == name);
        found.map(|parameter| parameter.value.as_str())
    }

    /// Serializes the query without the named parameters.
    pub(super) fn serialize_without(&self, names: &[&str]) -> String {
        let is_kept = |it: &&Parameter<'a>| it.name.is_empty() || !names.contains(&&*it.name);
        self.iter().filter(is_kept).map(|it| it.raw).collect::<Vec<_>>().join("&")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn session_token_is_removed_from_query() {
        let query = Query::new(Some("a=1&p_session_request=x%2By&b=c+d&a=2-3"));
        assert_eq!(query.get("p_session_request"), Some("x+y"));
        assert_eq!(query.serialize_without(&["p_session_request", ""]), "a=1&b=c+d&a=2-3");
        assert_eq!(Query::new(None).serialize_without(&[]), "");
    }
}
