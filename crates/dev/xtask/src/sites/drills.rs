//! The drills, and how they run on a site that is up.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::group_of;
use super::load::{Load, Transfers};
use super::outcome::Outcome;
use super::request::TIMEOUT;
use super::script::SiteScript;
use crate::cli_args::Options;

type Drill = (&'static str, Goal);

#[derive(Clone, Copy, PartialEq)]
enum Goal {
    NoFailure,
    ShortGap,
    /// The site goes down, returns without an operator, and then fails no request.
    Return,
}

const UPDATE: Drill = ("update", Goal::NoFailure);
const ROLLOUT: Drill = ("rollout", Goal::NoFailure);
const ROLLBACK: Drill = ("rollback", Goal::NoFailure);
const DRILLS: [Drill; 9] = [
    ROLLOUT,
    UPDATE,
    ROLLBACK,
    ("broken-update", Goal::NoFailure),
    ("crash", Goal::ShortGap),
    ("power-loss", Goal::ShortGap),
    ("drain", Goal::NoFailure),
    ("reboot", Goal::NoFailure),
    ("cold-start", Goal::Return),
];
const GAP_MAX: Duration = Duration::from_secs(3);
const TAIL_TIME: Duration = Duration::from_secs(2);
const DEFAULT_TRANSFER_SECONDS: u64 = 15;

pub(super) struct DrillPlan {
    drills: Vec<Drill>,
    seed: u64,
    has_short_transfers: bool,
}

impl DrillPlan {
    pub(super) fn from_options(options: &mut Options) -> Result<Self> {
        let mut drills = Vec::new();
        for drill in
            options.take_list("--drill", "drill", &DRILLS, |drill, name| drill.0 == name)?
        {
            if drill == ROLLBACK && drills.last() != Some(&UPDATE) {
                drills.push(UPDATE);
            }
            drills.push(drill);
        }
        let seed = options.take_seed()?.unwrap_or_else(|| fastrand::u64(..1_000_000));
        Ok(Self { drills, seed, has_short_transfers: options.take_flag("--short") })
    }

    pub(super) fn run(&self, script: &SiteScript) -> Result<()> {
        if let Some(group) = group_of(&script.name) {
            let result = script.call(&format!("run_{group}"));
            print!("{}", script.take_file("report").unwrap_or_default());
            return result;
        }
        fs::write(script.directory.join("seed"), self.seed.to_string())?;
        let targets = fs::read_to_string(script.directory.join("targets"));
        let load = Load::new(&targets.context("`up` named no target")?, self.transfers(script)?)?;
        load.await_ready()?;
        let mut meets_goals = true;
        for &drill in &self.drills {
            meets_goals &= run_drill(script, &load, drill)?;
        }
        ensure!(meets_goals, "a drill missed its goal");
        Ok(())
    }

    fn transfers(&self, script: &SiteScript) -> Result<Transfers> {
        if self.has_short_transfers {
            return Ok(Transfers::Short);
        }
        let seconds = match fs::read_to_string(script.directory.join("transfer-seconds")) {
            Ok(seconds) => seconds.trim().parse().context("transfer_seconds")?,
            Err(_) => DEFAULT_TRANSFER_SECONDS,
        };
        Ok(Transfers::Long(Duration::from_secs(seconds)))
    }
}

/// Runs a drill and its recovery. Returns `true` if both meet their goals.
fn run_drill(script: &SiteScript, load: &Load, drill: Drill) -> Result<bool> {
    let (name, goal) = drill;
    let function = format!("drill_{}", name.replace('-', "_"));
    let recovery = function.replace("drill_", "recover_");
    if !script.defines(&function)? {
        println!("  {name:<14} does not apply");
        return Ok(true);
    }
    let action = || script.call(&function);
    let outcome = match goal {
        Goal::NoFailure => load.run_during(TAIL_TIME, action)?,
        // The tail exceeds the longest allowed gap, so that an outage without an end misses the goal.
        Goal::ShortGap => load.run_during(GAP_MAX + TIMEOUT + TAIL_TIME, action)?,
        Goal::Return => {
            action()?;
            load.await_ready()?;
            load.run_during(TAIL_TIME, || Ok(()))?
        }
    };
    let mut is_met = report(name, &outcome, (goal == Goal::ShortGap).then_some(GAP_MAX));
    let evidence = script.take_file("evidence").context("the drill gave no evidence")?;
    evidence.lines().for_each(|line| println!("      {line}"));
    ensure!(drill != ROLLOUT || outcome.has_new_version(), "the old version still responds");
    if script.defines(&recovery)? {
        let outcome = load.run_during(GAP_MAX + TAIL_TIME, || script.call(&recovery))?;
        is_met &= report("  recovery", &outcome, None);
        script.take_file("evidence");
    }
    Ok(is_met)
}

/// Prints an outcome. Returns `true` if it meets its goal.
fn report(name: &str, outcome: &Outcome, gap_max: Option<Duration>) -> bool {
    let goal = gap_max.map_or("no failure".to_owned(), |gap| format!("a gap of at most {gap:?}"));
    let is_met = outcome.meets(gap_max);
    println!("  {name:<14} {outcome}; {}: {goal}", if is_met { "ok" } else { "MISSED" });
    if !is_met {
        outcome.print_failures();
    }
    is_met
}
