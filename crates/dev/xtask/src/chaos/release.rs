//! A release: files that an operator deploys to the control nodes, and the responses that show it.

use std::collections::BTreeMap;
use std::fs;

use anyhow::Result;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::node::Node;
use super::site;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Release {
    pub(super) number: u64,
    /// Whether `/staff` needs a password.
    has_password: bool,
    /// Whether `bob` may open `/team`.
    has_user: bool,
    /// Whether the protected site `/extra` and its file exist.
    has_site: bool,
    /// Whether a template names the control node in a response header of `/team`.
    has_node_header: bool,
}

/// The status, the release's number, or 1 for a correct header, for each request.
pub(super) type Responses = BTreeMap<&'static str, u64>;

impl Release {
    pub(super) fn first(has_node_header: bool) -> Self {
        Self { number: 1, has_password: true, has_user: true, has_site: true, has_node_header }
    }

    /// Returns a release that adds or removes at least one of the password, the user and the site.
    pub(super) fn successor(self, number: u64, random: &mut fastrand::Rng) -> Self {
        let changes = random.u8(1..8);
        Self {
            number,
            has_password: self.has_password ^ (changes & 1 != 0),
            has_user: self.has_user ^ (changes & 2 != 0),
            has_site: self.has_site ^ (changes & 4 != 0),
            ..self
        }
    }

    /// Writes the files that differ, as a configuration management tool does.
    pub(super) fn install(self, node: &Node) -> Result<()> {
        for (name, text) in self.files() {
            let path = format!("dynamic/{name}");
            match text {
                _ if fs::read_to_string(node.path(&path)).ok() == text => {}
                Some(text) => node.write_file(&path, &text)?,
                None => fs::remove_file(node.path(&path))?,
            }
        }
        Ok(())
    }

    fn files(self) -> [(&'static str, Option<String>); 3] {
        let users: &[&str] = if self.has_user { &["ann", "bob"] } else { &["ann"] };
        let staff: &[&str] = if self.has_password { &["team"] } else { &[] };
        let mut main = json!({"http": {
            "routers": {
                "release": router("/release", &["release"]),
                "staff": router("/staff", staff),
                "team": router("/team", &["team"]),
            },
            "middlewares": {"release": self.header(), "team": basic_auth(users)},
        }});
        if self.has_node_header {
            let headers =
                json!({"customResponseHeaders": {"X-Served-By": "{{ env `CHAOS_NODE` }}"}});
            main["http"]["middlewares"]["node"] = json!({"headers": headers});
            main["http"]["routers"]["team"] = router("/team", &["team", "node"]);
        }
        let extra = json!({"http": {"routers": {"extra": router("/extra", &["password"])}}});
        [
            ("release.yml", Some(format!("{main:#}"))),
            ("extra.yml", self.has_site.then(|| format!("{extra:#}"))),
            (WIKI_FILE, Some(self.wiki_text(&["wiki", "password"]))),
        ]
    }

    fn header(self) -> Value {
        json!({"headers": {"customResponseHeaders": {"X-Release": self.number.to_string()}}})
    }

    fn wiki_text(self, middlewares: &[&str]) -> String {
        let routers = json!({"wiki": router("/wiki", middlewares)});
        format!(
            "{:#}",
            json!({"http": {"routers": routers, "middlewares": {"wiki": self.header()}}})
        )
    }

    /// Returns the edit that removes the password of `/wiki`. No release has it.
    pub(super) fn hotfix(self) -> Value {
        json!([{"file": WIKI_FILE, "text": self.wiki_text(&["wiki"])}])
    }

    pub(super) fn responses(self) -> Responses {
        let status = |is_denied| if is_denied { 401 } else { 200 };
        Responses::from([
            ("release", self.number),
            ("wiki release", self.number),
            ("/wiki", 401),
            ("/staff", status(self.has_password)),
            ("/extra", status(self.has_site)),
            ("bob", status(!self.has_user)),
            ("node header", self.has_node_header.into()),
        ])
    }

    pub(super) fn responses_with_hotfix(self) -> Responses {
        self.responses().into_iter().chain([("/wiki", 200)]).collect()
    }
}

pub(super) fn fetch_responses(node: &Node) -> Result<Responses> {
    let log_in =
        |user| format!("Authorization: Basic {}\r\n", STANDARD.encode(format!("{user}:secret")));
    let mut responses = Responses::new();
    for (name, path) in [("release", "/release"), ("wiki release", "/wiki")] {
        let response = site::get(node, path, &log_in("ann"))?;
        responses.insert(name, response.head.header("X-Release").unwrap_or("0").parse()?);
    }
    for path in ["/wiki", "/staff", "/extra"] {
        responses.insert(path, site::get(node, path, "")?.status.into());
    }
    responses.insert("bob", site::get(node, "/team", &log_in("bob"))?.status.into());
    // A data node has the value of any control node.
    let is_expected =
        |name: &str| if node.is_control { name == node.name() } else { !name.is_empty() };
    let team = site::get(node, "/team", &log_in("ann"))?;
    responses
        .insert("node header", team.head.header("X-Served-By").is_some_and(is_expected).into());
    Ok(responses)
}

pub(super) fn router(path: &str, middlewares: &[&str]) -> Value {
    let rule = format!("PathPrefix(`{path}`)");
    json!({"rule": rule, "entryPoints": ["web"], "service": "app", "middlewares": middlewares})
}

pub(super) fn basic_auth(users: &[&str]) -> Value {
    let entries = Vec::from_iter(users.iter().map(|user| format!("{user}:{PASSWORD_HASH}")));
    json!({"basicAuth": {"users": entries}})
}

pub(super) const WIKI_FILE: &str = "wiki.yml";
/// Of the password `secret`.
pub(super) const PASSWORD_HASH: &str = "{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=";
