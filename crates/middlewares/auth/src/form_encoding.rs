//! `application/x-www-form-urlencoded` encoding for query strings and form bodies.

use clients::form_encode;
use util::percent;

/// Encodes name-value pairs.
pub fn encode_form<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let pairs = pairs.into_iter();
    let pairs = pairs.map(|(name, value)| format!("{}={}", form_encode(name), form_encode(value)));
    pairs.collect::<Vec<_>>().join("&")
}

/// Returns the first value of a parameter.
#[must_use]
pub fn find_parameter(query: &str, name: &str) -> Option<String> {
    let pairs = query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    let mut found = pairs.filter(|(found, _)| percent::decode_form_lossy(found) == name);
    found.next().map(|(_, value)| percent::decode_form_lossy(value).into_owned())
}

/// Removes all occurrences of a parameter and leaves the rest of the query unchanged.
#[must_use]
pub fn without_parameter(query: &str, name: &str) -> String {
    let is_kept = |pair: &&str| {
        percent::decode_form_lossy(pair.split('=').next().unwrap_or_default()) != name
    };
    query.split('&').filter(is_kept).collect::<Vec<_>>().join("&")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn query_parameters_are_decoded_and_removed() {
        let query = "a=1&t%6fken=x%20y+z&b&token=2";
        assert_eq!(find_parameter(query, "token").as_deref(), Some("x y z"));
        assert_eq!(find_parameter(query, "b").as_deref(), Some(""));
        assert_eq!(find_parameter(query, "Token"), None);
        assert_eq!(without_parameter(query, "token"), "a=1&b");
        assert_eq!(without_parameter("token=2", "token"), "");
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(200))]

        #[test]
        fn form_encoding_round_trips(name in "[^\u{fffd}]{1,8}", value in "[^\u{fffd}]{0,8}", query: String) {
            let written = encode_form([("x", "1"), (&name, &value)]);
            prop_assume!(name != "x");
            prop_assert_eq!(find_parameter(&written, &name), Some(value));
            let rest = without_parameter(&query, &name);
            prop_assert!(find_parameter(&rest, &name).is_none());
        }
    }
}
