//! Converts the types of `config` to the shortest YAML that reads back as the same value.
//!
//! Readers build those types, so the compiler checks every option's name and type.

use std::fmt;

use config::Duration;
use config::decode::json::decode;
use config::dynamic::{self, Middleware};
use serde::de::{DeserializeOwned, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Value, json};

use crate::yaml::YamlValue;

/// The options of one kind of middleware.
pub(crate) trait MiddlewareOptions {
    fn into_middleware(self) -> Middleware;
}

macro_rules! middleware_options {
    ($($field:ident: $options:ident,)*) => {$(
        impl MiddlewareOptions for dynamic::$options {
            fn into_middleware(self) -> Middleware {
                Middleware { $field: Some(self.into()), ..Middleware::default() }
            }
        }
    )*};
}

middleware_options! {
    add_prefix: AddPrefix,
    basic_auth: BasicAuth,
    compress: Compress,
    errors: ErrorPage,
    filter_request: FilterRequest,
    forward_auth: ForwardAuth,
    headers: Headers,
    http_cache: HttpCache,
    in_flight_req: InFlightReq,
    ip_allow_list: IpAllowList,
    rate_limit: RateLimit,
    redirect_regex: RedirectRegex,
    redirect_scheme: RedirectScheme,
    replace_path: ReplacePath,
    replace_path_regex: ReplacePathRegex,
    replace_text: ReplaceText,
    respond: Respond,
    retry: Retry,
    rewrite_headers: RewriteHeaders,
    rewrite_location: RewriteLocation,
    strip_prefix: StripPrefix,
    strip_prefix_regex: StripPrefixRegex,
    waf: Waf,
}

impl YamlValue {
    /// Returns the options of `value` that differ from their defaults, in the order of its fields.
    pub(crate) fn from_config<T: Serialize + DeserializeOwned>(value: &T) -> Self {
        // JSON text keeps the order of the fields, which `serde_json::Value` would sort.
        let text = serde_json::to_string(value).expect("options have strings as keys");
        let mut tree: Self = serde_json::from_str(&text).expect("imports write no fractions");
        tree.shorten(&|written| serde_json::to_value(decode::<T>(&written).ok()?).ok());
        tree
    }

    /// Reads options back.
    pub(crate) fn to_config<T: DeserializeOwned + Default>(&self) -> T {
        decode(&self.to_json()).unwrap_or_default()
    }

    /// Removes defaults and shortens durations. `load` returns what Ferrovia makes of a value that
    /// is written at this position, so an empty map yields the defaults.
    fn shorten(&mut self, load: &dyn Fn(Value) -> Option<Value>) {
        match self {
            Self::Map(entries) => {
                let defaults = load(json!({})).unwrap_or_default();
                // An empty list is not serialized, but must be written to override a default.
                for (key, default) in defaults.as_object().into_iter().flatten() {
                    if default.is_array() && !entries.iter().any(|(known, _)| known == key) {
                        entries.push((key.clone(), Self::List(Vec::new())));
                    }
                }
                entries.retain_mut(|(key, value)| {
                    let key = key.as_str();
                    value.shorten_unless_default(defaults.get(key), &|it| {
                        Some(load(json!({ key: it }))?.get_mut(key)?.take())
                    })
                });
            }
            Self::List(values) => {
                for value in values {
                    value.shorten(&|it| Some(load(json!([it]))?.get_mut(0)?.take()));
                }
            }
            Self::Text(text) => {
                let milliseconds = Duration::parse(text).ok().map(|it| it.as_nanos() / 1_000_000);
                let short = milliseconds.and_then(|it| u64::try_from(it).ok()).map(format_duration);
                if let Some(short) = short.filter(|it| load(json!(it)) == Some(json!(text))) {
                    *text = short;
                }
            }
            Self::Number(_) | Self::Switch(_) => {}
        }
    }

    /// Shortens a value and returns `true`, unless it equals its default.
    fn shorten_unless_default(
        &mut self,
        default: Option<&Value>,
        load: &dyn Fn(Value) -> Option<Value>,
    ) -> bool {
        if default.is_some_and(|it| *it == self.to_json()) {
            return false;
        }
        self.shorten(load);
        // A section that is present by default needs no empty map.
        !(self.is_empty() && default.is_some_and(Value::is_object))
    }

    fn to_json(&self) -> Value {
        match self {
            Self::Text(text) => json!(text),
            Self::Number(number) => json!(number),
            Self::Switch(is_on) => json!(is_on),
            Self::List(values) => values.iter().map(Self::to_json).collect(),
            Self::Map(entries) => {
                entries.iter().map(|(key, it)| (key.clone(), it.to_json())).collect()
            }
        }
    }
}

/// Copies words into a list option.
pub(crate) fn to_strings<'a>(words: impl IntoIterator<Item = &'a str>) -> Vec<String> {
    words.into_iter().map(str::to_owned).collect()
}

/// Returns an optional section, or `None` if it has only defaults.
pub(crate) fn non_default<T: Default + PartialEq>(section: T) -> Option<T> {
    Some(section).filter(|it| *it != T::default())
}

/// Formats milliseconds in the largest exact unit.
pub(crate) fn format_duration(milliseconds: u64) -> String {
    for (length, unit) in [(3_600_000, "h"), (60_000, "m"), (1000, "s")] {
        if milliseconds >= length && milliseconds.is_multiple_of(length) {
            return format!("{}{unit}", milliseconds / length);
        }
    }
    if milliseconds == 0 { "0s".to_owned() } else { format!("{milliseconds}ms") }
}

impl<'de> Deserialize<'de> for YamlValue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(OrderedVisitor)
    }
}

/// Builds a value in the order of the input, without the options that are `null`.
struct OrderedVisitor;

impl<'de> Visitor<'de> for OrderedVisitor {
    type Value = YamlValue;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("the value of an option")
    }

    fn visit_bool<E>(self, is_on: bool) -> Result<YamlValue, E> {
        Ok(YamlValue::Switch(is_on))
    }

    fn visit_i64<E>(self, number: i64) -> Result<YamlValue, E> {
        Ok(YamlValue::Number(number))
    }

    fn visit_u64<E>(self, number: u64) -> Result<YamlValue, E> {
        Ok(YamlValue::Number(number.try_into().unwrap_or(i64::MAX)))
    }

    fn visit_str<E>(self, text: &str) -> Result<YamlValue, E> {
        Ok(YamlValue::Text(text.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<YamlValue, A::Error> {
        let values = std::iter::from_fn(|| list.next_element().transpose());
        values.collect::<Result<_, _>>().map(YamlValue::List)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<YamlValue, A::Error> {
        let mut entries = Vec::new();
        while let Some((key, value)) = map.next_entry::<String, Option<YamlValue>>()? {
            entries.extend(value.map(|value| (key, value)));
        }
        Ok(YamlValue::Map(entries))
    }
}

#[cfg(test)]
mod tests {
    use config::dynamic::{FileServer, ServerHealthCheck, ServersLoadBalancer};
    use config::static_config::{EntryPoint, Http3};

    use super::*;

    fn check<T>(value: &T, expected: &str)
    where
        T: Serialize + DeserializeOwned + Default + PartialEq + fmt::Debug,
    {
        let (tree, mut text) = (YamlValue::from_config(value), String::new());
        tree.write(&mut text, 0);
        assert_eq!(text.split_whitespace().collect::<Vec<_>>().join(" "), expected);
        assert_eq!(tree.to_config::<T>(), *value);
    }

    #[test]
    fn generated_yaml_omits_default_values() {
        check(&ServersLoadBalancer::default(), "{}");
        check(&EntryPoint { http3: Some(Http3::default()), ..Default::default() }, "http3: {}");
        check(&FileServer { index: Vec::new(), ..Default::default() }, "index: []");
    }

    #[test]
    fn durations_drop_zero_units_but_lookalike_strings_are_unchanged() {
        let (interval, body) = (Duration::from_secs(60), "1m0s".to_owned());
        check(
            &ServerHealthCheck { interval, body, ..Default::default() },
            "interval: 1m body: \"1m0s\"",
        );
    }
}
