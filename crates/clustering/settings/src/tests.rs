use replication::{ReplicatedStore, StoreSettings};
use serde_json::{Value, json};

use crate::*;

struct Hooks;

impl Section for Hooks {
    fn id(&self) -> &'static str {
        "hooks"
    }

    fn kinds(&self) -> &'static [EntryKind] {
        const FIELDS: &[Field] = &[
            Field::text("host", "Host").destination(),
            Field::text("note", "Note").optional(),
            Field::secret("url", "URL").destination().optional(),
            Field::secret("token", "Token").optional(),
        ];
        &[
            EntryKind { id: "a", label: "A", fields: FIELDS },
            EntryKind { id: "b", label: "B", fields: FIELDS },
        ]
    }

    fn validate(&self, entry: &Entry) -> Result<(), String> {
        match entry.value("note") {
            "echo" => Err(format!("bad {}", entry.value("token"))),
            _ => Ok(()),
        }
    }
}

async fn open(node: &str) -> (ReplicatedStore, SettingsStore) {
    let records = ReplicatedStore::open(StoreSettings::new(node)).await.expect("a store");
    (records.clone(), SettingsStore::new(records))
}

async fn apply(store: &SettingsStore, change: Value) -> Result<(), String> {
    let change = serde_json::from_value(change).expect("a change");
    store.apply(&Hooks, change).await.map_err(|error| error.to_string())
}

fn original() -> Value {
    json!({"name": "x", "kind": "a", "values": {"host": "h", "url": "hidden-1", "token": "hidden-2"}})
}

/// Replaces the original entry, and expects its token or an error.
async fn check(kind: &str, values: Value, expected: Result<&str, &str>) {
    let (_, store) = open("one").await;
    apply(&store, original()).await.expect("a valid entry");
    let result = apply(&store, json!({"name": "x", "kind": kind, "values": values})).await;
    let token = result.map(|()| store.list("hooks")[0].value("token").to_owned());
    assert_eq!(token.as_deref().map_err(String::as_str), expected, "{values}");
    assert!(!store.to_public_json(&Hooks).to_string().contains("hidden"));
}

#[tokio::test]
async fn saved_token_is_cleared_when_the_host_or_url_setting_changes() {
    check("a", json!({"host": " h ", "note": "n"}), Ok("hidden-2")).await;
    check("a", json!({"host": "h", "token": ""}), Ok("")).await;
    check("a", json!({"host": "other"}), Ok("")).await;
    check("a", json!({"host": "other", "token": "${NEW}"}), Ok("${NEW}")).await;
    check("a", json!({"host": "h", "url": "hidden-1"}), Ok("")).await;
    check("a", json!({"host": "h", "url": ""}), Ok("")).await;
    check("b", json!({"host": "h"}), Ok("")).await;
}

#[tokio::test]
async fn invalid_entries_are_rejected_without_quoting_secrets() {
    check("c", json!({}), Err("unknown type \"c\"")).await;
    check("a", json!({"host": " "}), Err("Host is required")).await;
    check("a", json!({"host": "h", "Token": "t"}), Err("unknown field \"Token\"")).await;
    check("a", json!({"host": "h\r\nx"}), Err("Host contains a control character")).await;
    check("a", json!({"host": "h".repeat(9000)}), Err("Host is longer than 8 KiB")).await;
    check("a", json!({"host": "h", "note": "echo"}), Err("bad [secret]")).await;
}

#[tokio::test]
async fn a_removal_wins_over_a_concurrent_change() {
    for names in [["one", "two"], ["two", "one"]] {
        let ((first, remover), (second, editor)) = (open(names[0]).await, open(names[1]).await);
        apply(&remover, original()).await.expect("a valid entry");
        second.merge(first.list(""));
        apply(&remover, json!({"name": "x", "remove": true})).await.expect("a removal");
        apply(&editor, original()).await.expect("a valid entry");
        second.merge(first.list(""));
        assert_eq!(editor.list("hooks"), []);
        apply(&editor, original()).await.expect("a valid entry");
        assert_eq!(editor.list("hooks").len(), 1);
    }
}
