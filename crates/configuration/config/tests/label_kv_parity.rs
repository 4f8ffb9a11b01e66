//! Checks that every file option can be written as a label and as a store key, with the same
//! result.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use config::decode::schema::{self, OptionInfo, OptionKind};
use config::decode_dynamic::{DecodedConfig, decode_dynamic};
use config::dynamic::Configuration;
use config::labels::{Labels, decode_keys};
use config::parse::{FileFormat, parse};
use proptest::prelude::*;
use serde_json::{Map, Value as Json, json};

/// An option and a value that it takes.
#[derive(Clone, Debug)]
struct Setting {
    /// The keys, with `<name>` and `[n]` where the user chooses.
    keys: Vec<String>,
    value: &'static str,
    kind: OptionKind,
}

/// Every option with every sample value that it takes.
static SETTINGS: LazyLock<Vec<Setting>> = LazyLock::new(|| {
    let options = schema::list_options::<Configuration>();
    let has_keys = |option: &&OptionInfo| {
        let items = format!("{}[n].", option.path);
        matches!(option.kind, OptionKind::Section | OptionKind::Map)
            || options.iter().any(|other| other.path.starts_with(&items))
    };
    let settings = options.iter().filter(|option| !has_keys(option)).flat_map(|option| {
        let path = option.path.replace("[n]", ".[n]");
        let keys: Vec<String> = path.split('.').map(str::to_owned).collect();
        let samples = match option.kind {
            OptionKind::Switch => &["true"][..],
            _ => SAMPLES,
        };
        samples.iter().map(move |value| Setting { keys: keys.clone(), value, kind: option.kind })
    });
    let is_taken = |setting: &Setting| {
        let decoded = decode_file([(&named(setting, 0), setting)]);
        decoded.diagnostics.is_empty() && decoded.rejected.is_empty()
    };
    settings.filter(is_taken).collect()
});
const SAMPLES: &[&str] =
    &["true", "7", "10s", "a b", "a, b", "{{$x}}", "200-299", "wrr", "lax", "http", "VersionTLS12"];

/// The keys of a setting with the names that `choice` stands for.
fn named(setting: &Setting, choice: usize) -> Vec<String> {
    // The settings of plug-ins are nested, so that their names cannot have dots.
    let may_have_dots =
        setting.kind == OptionKind::Value && !setting.keys.iter().any(|key| key == "plugin");
    let names = if may_have_dots { ["X-Name", "X.Dotted"] } else { ["Shop", "web_1"] };
    let last = setting.keys.len() - 1;
    let key = |(position, key): (usize, &String)| match key.as_str() {
        "<name>" if position == last => names[choice % 2].to_owned(),
        "<name>" => ["Shop", "web_1"][choice / 2 % 2].to_owned(),
        "[n]" => format!("[{}]", choice / 4 % 2),
        key => key.to_owned(),
    };
    setting.keys.iter().enumerate().map(key).collect()
}

/// What a file with these settings says. JSON is YAML.
fn decode_file<'a>(
    settings: impl IntoIterator<Item = (&'a Vec<String>, &'a Setting)>,
) -> DecodedConfig {
    let mut root = json!({});
    for (keys, setting) in settings {
        let mut node = &mut root;
        for key in keys {
            if !node.is_object() {
                *node = json!({});
            }
            node = &mut node[key];
        }
        if !node.is_object() {
            *node = match setting.kind {
                OptionKind::Switch => json!({}),
                OptionKind::List => setting.value.split(", ").collect(),
                _ => setting.value.into(),
            };
        }
    }
    let text = with_lists(root).to_string();
    decode_dynamic(parse(&text, "f", FileFormat::Yaml).expect("well-formed"))
}

/// Makes lists of mappings whose keys are `[0]`, `[1]`.
fn with_lists(json: Json) -> Json {
    let Json::Object(entries) = json else { return json };
    let entries: Map<_, _> =
        entries.into_iter().map(|(key, json)| (key, with_lists(json))).collect();
    match entries.keys().next() {
        Some(key) if key.starts_with('[') => entries.into_iter().map(|(_, item)| item).collect(),
        _ => Json::Object(entries),
    }
}

/// A few settings, each under names of its own; one value for each option.
fn settings() -> impl Strategy<Value = BTreeMap<Vec<String>, Setting>> {
    let setting = (0..SETTINGS.len(), 0..8_usize).prop_map(|(index, choice)| {
        let setting = SETTINGS[index].clone();
        (named(&setting, choice), setting)
    });
    proptest::collection::vec(setting, 1..12).prop_map(|settings| settings.into_iter().collect())
}

/// The label for an option, if there is one. Load balancers have one server there, without an address.
fn label(keys: &[String]) -> Option<String> {
    let path = keys.join(".").replace(".[", "[").replace(".servers[0].", ".server.");
    let is_for_files = ["tls.", "http.serversT", "tcp.serversT"]
        .iter()
        .any(|p| path.starts_with(p))
        || [".parentRefs", ".servers[", ".server.address", ".weighted.", ".mirroring."]
            .iter()
            .chain(&[".failover.", ".highestRandomWeight.", ".files.", ".nginx.", ".accelRedirect"])
            .chain(&[".statiq"])
            .any(|key| path.contains(key));
    (!is_for_files).then(|| format!("traefik.{path}"))
}

/// Names that lead deep into the reader, mixed with anything.
fn names() -> impl Strategy<Value = String> {
    let pieces = [
        "http",
        "tcp",
        "tls",
        "routers",
        "services",
        "middlewares",
        "loadbalancer",
        "server",
        "port",
        "url",
        "domains",
        "headers",
        "customrequestheaders",
        "x",
        "0",
        "[0]",
        "[",
        "]",
        ".",
        "/",
        "",
    ];
    let piece = prop_oneof![
        9 => proptest::sample::select(pieces.to_vec()).prop_map(str::to_owned),
        1 => any::<char>().prop_map(String::from),
    ];
    (prop_oneof![Just("."), Just("/")], proptest::collection::vec(piece, 0..90))
        .prop_map(|(separator, pieces)| format!("traefik{separator}{}", pieces.join(separator)))
}

proptest! {
    #[test]
    fn kv_keys_decode_to_same_config_as_files(settings in settings()) {
        let pairs: Vec<_> = settings
            .iter()
            .map(|(keys, setting)| {
                let name = format!("traefik/{}", keys.join("/"));
                (name.replace(['[', ']'], ""), setting.value)
            })
            .collect();
        let pairs = pairs.iter().map(|(name, value)| (name.as_str(), *value));
        let decoded = decode_keys("key", "traefik", pairs);
        prop_assert_eq!(decoded.diagnostics, []);
        prop_assert_eq!(decoded.configuration, decode_file(&settings).configuration);
    }

    #[test]
    fn labels_decode_to_same_config_as_files(settings in settings()) {
        let (settings, labels): (BTreeMap<_, _>, Vec<_>) = settings
            .into_iter()
            .filter_map(|(keys, setting)| {
                let label = (label(&keys)?, setting.value);
                Some(((keys, setting), label))
            })
            .unzip();
        let pairs = labels.iter().map(|(name, value)| (name.as_str(), *value));
        let decoded = Labels::new("label", "traefik", pairs).decode().objects;
        prop_assert_eq!(decoded.diagnostics, []);
        prop_assert_eq!(decoded.configuration, decode_file(&settings).configuration);
    }

    #[test]
    fn arbitrary_labels_and_keys_do_not_panic(
        pairs in proptest::collection::vec((names(), "(true|false|80|a,b||.*)"), 0..12),
    ) {
        let pairs = || pairs.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let labels = Labels::new("label", "traefik", pairs());
        labels.decode();
        labels.decode_settings::<Configuration>();
        decode_keys("key", "traefik", pairs());
    }
}
