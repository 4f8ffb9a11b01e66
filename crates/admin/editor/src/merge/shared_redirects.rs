//! Keeps the redirect to HTTPS that sites share.
//!
//! The site form creates that middleware with its first user, and deletes it with its last one. It
//! is thus in the diff of one site although it belongs to all, and holds neither a secret nor a check.

use std::collections::BTreeSet;

use config_edit::{DYNAMIC_SCHEMA, KeyPathSegment, ValueEdit};
use serde_json::Value;

use super::{Versions, format_of, parse_values};

/// Adds the `redirectScheme` middlewares that a router of `merged` needs, and that a side has.
/// `is_active` tells whether any file defines a name now. Returns `None` if there are none.
pub(crate) fn restore_shared_redirects(
    file: &str,
    merged: &str,
    texts: Versions<&str>,
    is_active: impl Fn(&str) -> bool,
) -> Option<String> {
    let values = parse_values(file, merged)?;
    let routers = values["http"]["routers"].as_object()?.values();
    let used = routers.filter_map(|router| router["middlewares"].as_array()).flatten();
    let mut missing = BTreeSet::from_iter(used.filter_map(Value::as_str));
    missing.retain(|name| values["http"]["middlewares"].get(*name).is_none());
    missing.first()?;
    let (mine, theirs) = (parse_values(file, texts.mine)?, parse_values(file, texts.theirs)?);
    let restore = |name: &str| {
        let [earlier, current] = [&mine, &theirs].map(|it| it["http"]["middlewares"].get(name));
        let middleware = current.or(earlier.filter(|_| !is_active(name)))?;
        let path = ["http", "middlewares", name].map(KeyPathSegment::from).to_vec();
        middleware.get("redirectScheme")?;
        Some(ValueEdit { path, value: Some(middleware.clone()) })
    };
    let edits = Vec::from_iter(missing.into_iter().filter_map(restore));
    edits.first()?;
    config_edit::edit(merged, file, format_of(file), &DYNAMIC_SCHEMA, &edits).ok()
}
