//! Clients that edit through all control nodes at once, while the faults happen.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};

use super::edit_ledger::{self, Edit, Objects, Outcome};
use super::node::{Node, Phase};
use super::site;

#[derive(Default)]
pub(super) struct Editors(Mutex<State>);

#[derive(Default)]
struct State {
    is_active: bool,
    is_stopped: bool,
    has_fault: bool,
    /// The objects at the last convergence, and the edits since.
    settled: Objects,
    edits: Vec<Edit>,
    /// Settled objects that no edit has tried to delete yet.
    deletable: Vec<String>,
    edit_count: usize,
    outcome_counts: BTreeMap<&'static str, usize>,
    failures: Vec<String>,
}

impl Editors {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn edit_until_stopped(&self, index: usize, node: &Node, mut random: fastrand::Rng) {
        while !self.state().is_stopped {
            thread::sleep(Duration::from_millis(random.u64(20..400)));
            let is_serving = node.status().phase == Phase::Serving;
            let begun = is_serving.then(|| self.state().begin_edit(index, &mut random));
            let Some((position, request)) = begun.flatten() else { continue };
            let outcome = self.send(node, &request).unwrap_or_else(|error| {
                self.state().failures.push(format!("{}: {request}: {error:#}", node.name()));
                Outcome::Unknown
            });
            self.state().edits[position].outcome = outcome;
        }
    }

    fn send(&self, node: &Node, request: &Value) -> Result<Outcome> {
        let response = site::api_request(node, "/api/edit/apply", Some(request));
        let has_fault = self.state().has_fault;
        let response = match response {
            Err(_) if has_fault => return Ok(Outcome::Unknown),
            response => response?,
        };
        node.append_line("edits.log", &format!("{request} {} {}", response.status, response.body))?;
        let body: Value = serde_json::from_str(&response.body).unwrap_or_default();
        Ok(match response.status {
            200 => Outcome::Acknowledged {
                id: body["id"].as_str().context("no ID")?.to_owned(),
                at: Instant::now(),
                is_on_all_nodes: !has_fault && body["missingOn"] == json!([]),
            },
            409 | 412 => Outcome::Rejected,
            503 => Outcome::Unknown,
            _ => bail!("an edit failed: {response:?}"),
        })
    }

    pub(super) fn set_active(&self, is_active: bool) {
        self.state().is_active = is_active;
    }

    pub(super) fn stop(&self) {
        self.state().is_stopped = true;
    }

    pub(super) fn record_fault(&self) {
        self.state().has_fault = true;
    }

    /// Excuses the loss of the edits that only this node had to have.
    pub(super) fn record_wipe(&self, node: usize) {
        for edit in self.state().edits.iter_mut().filter(|it| it.node == node) {
            edit.is_wiped =
                !matches!(edit.outcome, Outcome::Acknowledged { is_on_all_nodes: true, .. });
        }
    }

    /// Expects none of the settled objects any more.
    pub(super) fn forget_objects(&self) {
        let mut state = self.state();
        state.settled.clear();
        state.deletable.clear();
    }

    pub(super) fn check_idle(&self) -> Result<()> {
        let is_idle = self.state().edits.iter().all(|it| it.outcome != Outcome::InFlight);
        ensure!(is_idle, "an edit has no response");
        Ok(())
    }

    /// Checks the objects that all nodes agree on, and makes them the base of the next round.
    pub(super) fn settle(&self, objects: Objects, lost: &[&str]) -> Result<()> {
        let state = &mut *self.state();
        edit_ledger::check(&state.settled, &state.edits, &objects, lost)?;
        for edit in state.edits.drain(..) {
            let name = match &edit.outcome {
                Outcome::Acknowledged { .. } if edit.is_in_effect(&objects) => KEPT,
                Outcome::Acknowledged { id, .. } if lost.contains(&id.as_str()) => {
                    "lost a conflict"
                }
                Outcome::Acknowledged { .. } => "wiped",
                Outcome::Rejected => "rejected",
                Outcome::InFlight | Outcome::Unknown => "unacknowledged",
            };
            *state.outcome_counts.entry(name).or_default() += 1;
        }
        state.deletable = objects.keys().filter(|it| !it.contains("shared")).cloned().collect();
        (state.settled, state.has_fault) = (objects, false);
        Ok(())
    }

    /// Returns the number of acknowledged edits that were in effect after their round.
    pub(super) fn kept_count(&self) -> usize {
        self.state().outcome_counts.get(KEPT).copied().unwrap_or_default()
    }

    pub(super) fn failures(&self) -> Vec<String> {
        self.state().failures.clone()
    }

    pub(super) fn summary(&self) -> String {
        let state = self.state();
        format!("{} {:?}", state.edit_count, state.outcome_counts)
    }
}

impl State {
    /// Records a random edit. Returns its position and its request.
    fn begin_edit(&mut self, node: usize, random: &mut fastrand::Rng) -> Option<(usize, Value)> {
        if !self.is_active {
            return None;
        }
        self.edit_count += 1;
        let (number, file) = (self.edit_count, random.usize(..FILE_COUNT));
        // An object's name starts with that of its file.
        let mut names = vec![format!("{PREFIX}{file}-{number}")];
        if random.usize(..3) == 0 {
            names.push(format!("{PREFIX}{}-{number}", (file + 1) % FILE_COUNT));
        }
        if random.usize(..3) == 0 {
            names.push(format!("{PREFIX}{}-shared", random.usize(..FILE_COUNT)));
        }
        let mut changes = Vec::from_iter(names.into_iter().map(|it| (it, Some(number))));
        // A node that has lost its state could not delete an object.
        while !self.has_fault && !self.deletable.is_empty() && random.usize(..4) > 0 {
            changes.push((self.deletable.swap_remove(random.usize(..self.deletable.len())), None));
        }
        let request = json!({"changes": Value::from_iter(changes.iter().map(change_to_json))});
        let (started, outcome) = (Instant::now(), Outcome::InFlight);
        self.edits.push(Edit { number, node, changes, started, outcome, is_wiped: false });
        Some((self.edits.len() - 1, request))
    }
}

fn change_to_json((name, value): &(String, Option<usize>)) -> Value {
    let file = format!("{}.yml", name.split('-').next().unwrap_or_default());
    let mut change = json!({"file": file, "path": ["http", "middlewares", name]});
    match value {
        Some(number) => change["value"] = json!({"addPrefix": {"prefix": format!("/{number}")}}),
        None => change["remove"] = true.into(),
    }
    change
}

/// Returns the edited objects that are active on a node.
pub(super) fn fetch_objects(node: &Node) -> Result<Objects> {
    let all = site::api_get(node, "/api/rawdata")?;
    let parse = |(name, middleware): (&String, &Value)| {
        let number = middleware["addPrefix"]["prefix"].as_str()?.strip_prefix('/')?.parse().ok()?;
        Some((name.strip_suffix("@file")?.to_owned(), number))
    };
    Ok(all["middlewares"].as_object().into_iter().flatten().filter_map(parse).collect())
}

const PREFIX: &str = "part";
const FILE_COUNT: usize = 4;
const KEPT: &str = "kept";
