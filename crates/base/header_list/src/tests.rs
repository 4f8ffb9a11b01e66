use http::HeaderMap;
use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

/// What is done to a list and to a map.
#[derive(Clone, Debug)]
enum Step {
    Insert(usize, u16),
    Append(usize, u16),
    Remove(usize),
    Retain(u16),
    /// Three fields that were prepared.
    Prepared(u16),
}

/// Names that the `http` crate knows and others, so that both kinds are compared.
const NAMES: [&str; 5] = ["accept", "x-one", "x-two", "vary", "x-three"];

fn step() -> impl Strategy<Value = Step> {
    let name = 0..NAMES.len();
    prop_oneof![
        (name.clone(), any::<u16>()).prop_map(|(name, value)| Step::Insert(name, value)),
        (name.clone(), any::<u16>()).prop_map(|(name, value)| Step::Append(name, value)),
        name.prop_map(Step::Remove),
        any::<u16>().prop_map(Step::Retain),
        any::<u16>().prop_map(Step::Prepared),
    ]
}

fn lines<'a>(fields: impl Iterator<Item = (&'a HeaderName, &'a HeaderValue)>) -> Vec<String> {
    fields.map(|(name, value)| format!("{name}: {value:?}")).collect()
}

proptest! {
    #[test]
    fn header_list_behaves_like_header_map(steps in vec(step(), 0..40)) {
        let mut list = HeaderList::new();
        let mut map = HeaderMap::new();
        for step in steps {
            match step {
                Step::Insert(name, value) => {
                    list.insert(NAMES[name], value.into());
                    map.insert(NAMES[name], HeaderValue::from(value));
                }
                Step::Append(name, value) => {
                    list.append(NAMES[name], value.into());
                    map.append(NAMES[name], HeaderValue::from(value));
                }
                Step::Remove(name) => {
                    assert_eq!(list.remove(NAMES[name]), map.remove(NAMES[name]));
                }
                Step::Prepared(value) => {
                    let names = &NAMES[1..4];
                    let fields = names.iter().map(|name| {
                        (HeaderName::from_static(name), HeaderValue::from(value))
                    });
                    let prepared = EncodedHeaders::new(fields.collect(), []).expect("names of their own");
                    list.insert_encoded(&Arc::new(prepared));
                    for name in names {
                        map.insert(*name, HeaderValue::from(value));
                    }
                }
                Step::Retain(least) => {
                    let least = HeaderValue::from(least);
                    list.retain(|_, value| *value >= least);
                    let kept: HeaderMap = map
                        .iter()
                        .filter(|(_, value)| **value >= least)
                        .map(|(name, value)| (name.clone(), value.clone()))
                        .collect();
                    map = kept;
                }
            }
            assert_eq!(list.len(), map.len());
            for name in NAMES {
                assert_eq!(list.get(name), map.get(name));
                assert_eq!(list.contains_key(name), map.contains_key(name));
                assert!(list.get_all(name).eq(map.get_all(name)));
            }
            assert_eq!(HeaderList::from(map.clone()), list);
            assert_eq!(HeaderMap::from(list.clone()), map);
        }
    }
}

fn list(fields: &[(&'static str, &'static str)]) -> HeaderList {
    let field = |(name, value): &(&'static str, &'static str)| {
        (HeaderName::from_static(name), HeaderValue::from_static(value))
    };
    fields.iter().map(field).collect()
}

#[test]
fn headers_keep_insertion_order() {
    let mut headers = list(&[("x-one", "1"), ("accept", "a"), ("x-one", "2"), ("via", "v")]);
    headers.insert("accept", HeaderValue::from_static("b"));
    assert_eq!(
        lines(headers.iter()),
        [r#"x-one: "1""#, r#"accept: "b""#, r#"x-one: "2""#, r#"via: "v""#]
    );
    headers.insert("x-one", HeaderValue::from_static("3"));
    assert_eq!(lines(headers.iter()), [r#"x-one: "3""#, r#"accept: "b""#, r#"via: "v""#]);
}

#[test]
fn header_lookup_is_case_insensitive() {
    let headers = list(&[("x-one", "1"), ("accept", "a")]);
    assert_eq!(headers.get("X-One"), headers.get("x-one"));
    assert_eq!(headers["ACCEPT"], "a");
    assert_eq!(headers.get("x-on"), None);
}

#[test]
fn equality_ignores_order_between_different_headers() {
    let headers = list(&[("x-one", "1"), ("accept", "a"), ("accept", "b")]);
    assert_eq!(headers, list(&[("accept", "a"), ("x-one", "1"), ("accept", "b")]));
    assert_ne!(headers, list(&[("accept", "b"), ("x-one", "1"), ("accept", "a")]));
    assert_ne!(headers, list(&[("accept", "a"), ("accept", "b")]));
}

#[test]
fn exceeding_header_map_capacity_does_not_panic() {
    let headers: HeaderList = (0..40_000_u32)
        .map(|number| (HeaderName::try_from(format!("x{number}")).expect("a name"), number.into()))
        .collect();
    let map = HeaderMap::from(headers);
    assert!(map.len() > 20_000, "{}", map.len());
}

#[test]
fn pre_encoded_headers_stay_encoded_until_modified() {
    let fields = list(&[("x-one", "1"), ("x-two", "2")]);
    let prepared = Arc::new(EncodedHeaders::new(fields, *b"lines").expect("names of their own"));
    let is_whole = |headers: &HeaderList| headers.split_encoded().1.is_some();

    let mut headers = list(&[("accept", "a")]);
    headers.insert_encoded(&prepared);
    headers.append("via", HeaderValue::from_static("v"));
    assert!(is_whole(&headers));
    assert_eq!(headers, list(&[("accept", "a"), ("x-one", "1"), ("x-two", "2"), ("via", "v")]));
    headers.append("x-two", HeaderValue::from_static("3"));
    assert!(!is_whole(&headers));
    assert!(headers.get_all("x-two").eq(["2", "3"]));

    let mut headers = list(&[("x-one", "0")]);
    headers.insert_encoded(&prepared);
    assert!(!is_whole(&headers));
    assert_eq!(headers, list(&[("x-one", "1"), ("x-two", "2")]));
}

#[test]
fn duplicate_headers_cannot_be_pre_encoded() {
    assert!(EncodedHeaders::new(list(&[("via", "1"), ("x-two", "2"), ("via", "3")]), []).is_none());
}
