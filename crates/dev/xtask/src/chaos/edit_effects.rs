//! Drills for edits that cannot take effect everywhere. A response or a finding must say so.

use std::time::Instant;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::deployments::FOLLOW_TIMEOUT;
use super::faults::Fault;
use super::node::{Node, WAIT_TIMEOUT};
use super::release::{PASSWORD_HASH, basic_auth, router};
use super::{Run, network, site};

impl Run<'_> {
    /// Protects a site with a users file that only one node has.
    pub(super) fn check_unbuildable_edit(&self, author: &Node) -> Result<()> {
        self.edit(author, json!([set_router(&[])]))?;
        author.write_file("users", &format!("ann:{PASSWORD_HASH}\n"))?;
        // Each node runs in a directory below its own.
        let login = set("middlewares", json!({"basicAuth": {"usersFile": "../users"}}));
        let response = self.edit(author, json!([login, set_router(&[NAME])]))?;
        for node in self.cluster.members().filter(|node| node.is_control) {
            let mut missing = response["missingOn"].as_array().into_iter().flatten();
            let is_named = missing.any(|entry| entry["node"] == node.name());
            let status = site::get(node, PATH, "")?.status;
            ensure!(
                is_named != (status == 401),
                "{} responds with {status}: {response}",
                node.name()
            );
        }
        self.edit(author, json!([{"file": FILE, "text": EMPTY_FILE}]))?;
        self.await_status(200)?;
        Ok(std::fs::remove_file(author.path("users"))?)
    }

    /// Deletes a middleware on one side of a partition, and starts using it on the other.
    pub(super) fn check_broken_merge(&mut self, isolated: usize, other: usize) -> Result<()> {
        if self.cluster.topology.requires_store() {
            return Ok(());
        }
        let mut sides = [isolated, other].map(|index| &self.cluster.nodes[index]);
        self.random.shuffle(&mut sides);
        let [deleting, protecting] = sides;
        self.edit(deleting, json!([set("middlewares", basic_auth(&["ann"])), set_router(&[])]))?;
        self.editors.record_fault();
        self.partition(Fault::ControlPartition, isolated, false)?;
        let removal = json!({"file": FILE, "path": ["http", "middlewares", NAME], "remove": true});
        let deletion = self.edit(deleting, json!([removal]))?["id"].take();
        let protection = self.edit(protecting, json!([set_router(&[NAME])]))?["id"].take();
        network::restore_links()?;
        self.editors.set_active(false);
        self.await_convergence()?;
        let lists = |node: &Node, list: &str, id: &Value| -> Result<bool> {
            let differences = site::api_get(node, "/api/edit/sync")?;
            Ok(differences[list].as_array().into_iter().flatten().any(|edit| edit["id"] == *id))
        };
        let is_open = lists(deleting, "lost", &protection)?;
        ensure!(is_open != lists(deleting, "lost", &deletion)?, "not exactly one edit has lost");
        self.await_status(if is_open { 200 } else { 401 })?;
        self.edit(deleting, json!([{"file": FILE, "text": EMPTY_FILE}]))?;
        if is_open {
            for node in sides {
                let is_listed = lists(node, "conflicts", &protection)?;
                ensure!(is_listed, "{} does not report the lost password", node.name());
            }
            site::api_request(deleting, "/api/edit/sync", Some(&json!({"dismiss": [protection]})))?;
            ensure!(!lists(deleting, "conflicts", &protection)?, "a dismissed conflict stays");
        }
        self.await_status(200)
    }

    /// Applies changes, and returns the response.
    pub(super) fn edit(&self, node: &Node, changes: Value) -> Result<Value> {
        self.log(&format!("  edit of {} at {}", changes[0]["file"], node.name()));
        let request = json!({"changes": changes});
        let response = self.retry(Instant::now() + WAIT_TIMEOUT, || {
            let response = site::api_request(node, "/api/edit/apply", Some(&request))?;
            ensure!(response.status != 503, "{}: {response:?}", node.name());
            Ok(response)
        })?;
        ensure!(response.status == 200, "{}: an edit failed: {response:?}", node.name());
        Ok(serde_json::from_str(&response.body)?)
    }

    fn await_status(&self, expected: u16) -> Result<()> {
        let check = |node: &Node| {
            let status = site::get(node, PATH, "")?.status;
            ensure!(status == expected, "{}: {PATH} gets {status}, not {expected}", node.name());
            Ok(())
        };
        self.retry(Instant::now() + FOLLOW_TIMEOUT, || self.cluster.members().try_for_each(check))
    }
}

fn set(section: &str, value: Value) -> Value {
    json!({"file": FILE, "path": ["http", section, NAME], "value": value})
}

fn set_router(middlewares: &[&str]) -> Value {
    set("routers", router(PATH, middlewares))
}

const FILE: &str = "vault.yml";
const NAME: &str = "vault";
const PATH: &str = "/vault";
const EMPTY_FILE: &str = "http:\n  middlewares:\n    unused:\n      compress: {}\n";
