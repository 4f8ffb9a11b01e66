//! Translates the Traefik 1 labels for authentication, IP allowlists, entry points and paths.

use std::collections::BTreeMap;

/// The guards among the labels of one service.
#[derive(Default)]
pub(super) struct Guards<'a> {
    /// The options of each kind of middleware, by their paths in current labels.
    middlewares: BTreeMap<&'static str, BTreeMap<&'static str, &'a str>>,
    /// The entry points that the service is limited to, separated by commas.
    pub(super) entry_points: Option<&'a str>,
    /// The conditions on the path that a request must meet, in the current rule syntax.
    pub(super) path_conditions: Vec<String>,
    /// A label that restricts access, and has no translation.
    pub(super) untranslated: Option<&'a str>,
}

impl<'a> Guards<'a> {
    pub(super) fn read(labels: &'a BTreeMap<String, String>) -> Self {
        let mut guards = Self::default();
        let mut header_field = None;
        for (label, value) in labels.iter().filter(|(label, value)| restricts_access(label, value))
        {
            let (key, value) = (label.to_ascii_lowercase(), value.trim());
            let key = key.strip_prefix("traefik.frontend.").unwrap_or_default();
            match OPTIONS.iter().find(|(old, ..)| *old == key) {
                Some((_, kind, option)) => {
                    let options = guards.middlewares.entry(kind).or_default();
                    if !DEPRECATED.contains(&key) || !options.contains_key(option) {
                        options.insert(option, value);
                    }
                }
                None if key == "auth.headerfield" => header_field = Some(value),
                None if key == "entrypoints" => guards.entry_points = Some(value),
                None if key == "rule" => match translate_matchers(value) {
                    Some(conditions) => guards.path_conditions.extend(conditions),
                    None => guards.untranslated = Some(label),
                },
                None => guards.untranslated = Some(label),
            }
        }
        // Options such as `removeHeader` ask for no login by themselves.
        let is_set =
            |option: &&str| ["sourcerange", "users", "usersfile", "address"].contains(option);
        guards.middlewares.retain(|_, options| options.keys().any(is_set));
        for kind in ["basicauth", "digestauth"] {
            if let Some(options) = guards.middlewares.get_mut(kind) {
                options.extend(header_field.map(|value| ("headerfield", value)));
            }
        }
        guards
    }

    /// Returns the first label that is about access, with or without a translation.
    pub(super) fn first_label(labels: &BTreeMap<String, String>) -> Option<&str> {
        labels.iter().find(|(label, value)| restricts_access(label, value)).map(|it| it.0.as_str())
    }

    /// Returns the label that lets an allowlist believe `X-Forwarded-For`, which any client can send.
    pub(super) fn ignored_label(labels: &BTreeMap<String, String>) -> Option<&str> {
        let name = format!("traefik.frontend.{FORWARDED_FOR}");
        let (label, value) = labels.iter().find(|it| it.0.eq_ignore_ascii_case(&name))?;
        let has_list = Guards::read(labels).middlewares.contains_key("ipallowlist");
        (has_list && value.trim().eq_ignore_ascii_case("true")).then_some(label.as_str())
    }

    /// Adds the current labels of the middlewares, and returns their names in Traefik 1's order.
    pub(super) fn write(&self, router: &str, labels: &mut BTreeMap<String, String>) -> Vec<String> {
        let mut names = Vec::new();
        for kind in ["ipallowlist", "basicauth", "digestauth", "forwardauth"] {
            let Some(options) = self.middlewares.get(kind) else { continue };
            let name = format!("{router}-{kind}");
            for (option, value) in options {
                let label = format!("traefik.http.middlewares.{name}.{kind}.{option}");
                labels.insert(label, (*value).to_owned());
            }
            names.push(name);
        }
        names
    }
}

/// Also matches the labels of a segment, such as `traefik.admin.frontend.auth.basic`.
fn restricts_access(label: &str, value: &str) -> bool {
    let label = label.to_ascii_lowercase();
    let is_set = !value.trim().is_empty() && !value.trim().eq_ignore_ascii_case("false");
    let option = label.strip_prefix("traefik.").and_then(|it| it.split_once("frontend."));
    is_set
        && option.is_some_and(|(_, option)| {
            option.starts_with("auth.")
                || option.starts_with("whitelist") && option != FORWARDED_FOR
                || option == "entrypoints"
                || option == "rule" && translate_matchers(value).is_none_or(|it| !it.is_empty())
        })
}

/// Returns the conditions by which a Traefik 1 rule limits the paths that reach the service, or
/// `None` if it has a limit without a translation. Other labels give the hostnames.
fn translate_matchers(matchers: &str) -> Option<Vec<String>> {
    let mut conditions = Vec::new();
    let mut strips_prefix = false;
    for matcher in matchers.split(';').filter(|matcher| !matcher.trim().is_empty()) {
        let (name, values) = matcher.split_once(':')?;
        let name = name.trim();
        let values: Vec<&str> = values.split(',').map(str::trim).collect();
        let is_plain_path = |path: &&str| path.starts_with('/') && !path.contains(['{', '`']);
        match name {
            "Host" | "HostRegexp" => {}
            "PathPrefix" if values.contains(&"/") => {}
            // Every path of the service is reachable below the prefix.
            "PathPrefixStrip" => strips_prefix = true,
            "Path" | "PathPrefix" if values.iter().all(is_plain_path) => {
                let paths = Vec::from_iter(values.iter().map(|path| format!("{name}(`{path}`)")));
                conditions.push(paths.join(" || "));
            }
            _ => return None,
        }
    }
    // Beside a stripped prefix, the paths are not the ones that the service sees.
    (conditions.is_empty() || !strips_prefix).then_some(conditions)
}

/// This only widens an allowlist.
const FORWARDED_FOR: &str = "whitelist.usexforwardedfor";
/// These yield to the label that has replaced them.
const DEPRECATED: [&str; 2] = ["whitelistsourcerange", "auth.basic"];
/// A label after `traefik.frontend.`, with its middleware and option.
const OPTIONS: [(&str, &str, &str); 16] = [
    ("whitelist.sourcerange", "ipallowlist", "sourcerange"),
    ("whitelistsourcerange", "ipallowlist", "sourcerange"),
    ("auth.basic", "basicauth", "users"),
    ("auth.basic.users", "basicauth", "users"),
    ("auth.basic.usersfile", "basicauth", "usersfile"),
    ("auth.basic.removeheader", "basicauth", "removeheader"),
    ("auth.digest.users", "digestauth", "users"),
    ("auth.digest.usersfile", "digestauth", "usersfile"),
    ("auth.digest.removeheader", "digestauth", "removeheader"),
    ("auth.forward.address", "forwardauth", "address"),
    ("auth.forward.authresponseheaders", "forwardauth", "authresponseheaders"),
    ("auth.forward.trustforwardheader", "forwardauth", "trustforwardheader"),
    ("auth.forward.tls.ca", "forwardauth", "tls.ca"),
    ("auth.forward.tls.cert", "forwardauth", "tls.cert"),
    ("auth.forward.tls.key", "forwardauth", "tls.key"),
    ("auth.forward.tls.insecureskipverify", "forwardauth", "tls.insecureskipverify"),
];
