//! Lists the intentional differences from Traefik that the scenarios declare
//! (`cargo xtask differences`).

use std::collections::BTreeMap;
use std::fmt::Write as _;

use anyhow::Result;
use testkit::scenario::{ExpectationOverride, Scenario, ScenarioFile};

use crate::cli_args::Options;
use crate::external_programs::workspace_root;

/// Prints Markdown tables of all declared differences and missing features.
pub(crate) fn run(options: Options) -> Result<()> {
    options.finish()?;
    let scenarios = workspace_root().join("scenarios");
    let mut differences = Table::default();
    let mut unsupported = Table::default();
    for file in ScenarioFile::list(&scenarios, "")? {
        let scenario = file.load()?;
        collect(&file.name, &scenario, &mut differences, &mut unsupported);
    }
    print!(
        "## Intentional differences\n\n{}\n## Not supported yet\n\n{}",
        differences.to_markdown("Reason"),
        unsupported.to_markdown("Feature"),
    );
    Ok(())
}

/// The scenarios for each reason, each with one example.
#[derive(Debug, Default)]
struct Table(BTreeMap<String, BTreeMap<String, Row>>);

#[derive(Debug)]
struct Row {
    response_count: usize,
    example: String,
}

fn collect(name: &str, scenario: &Scenario, differences: &mut Table, unsupported: &mut Table) {
    if let Some(what) = &scenario.later {
        unsupported.add(what, name, 1, "the whole scenario");
        return;
    }
    for step in &scenario.request {
        if let Some(ours) = &step.ours {
            let example = format!("{}: {}", step.label(), describe_override(ours));
            differences.add(&ours.reason, name, 1, &example);
        }
    }
    for mark in &scenario.differs {
        let table = if mark.is_missing_feature() { &mut *unsupported } else { &mut *differences };
        let line = mark.lines().next().unwrap_or_default();
        let example = match mark.at.first() {
            Some(label) => format!("{label}: {line}"),
            None => line.to_owned(),
        };
        table.add(&mark.reason, name, mark.at.len().max(1), &example);
    }
}

fn describe_override(ours: &ExpectationOverride) -> String {
    let mut parts: Vec<String> = ours.refuse.iter().map(|status| format!("is {status}")).collect();
    parts.extend(ours.parts.iter().map(|(part, value)| format!("{part} is {value}")));
    if !ours.ignore.is_empty() {
        parts.push(format!("{} not compared", ours.ignore.join(", ")));
    }
    parts.join(", ")
}

impl Table {
    fn add(&mut self, reason: &str, scenario: &str, response_count: usize, example: &str) {
        let row = self
            .0
            .entry(reason.to_owned())
            .or_default()
            .entry(scenario.to_owned())
            .or_insert_with(|| Row { response_count: 0, example: example.to_owned() });
        row.response_count += response_count;
    }

    fn to_markdown(&self, heading: &str) -> String {
        let mut text =
            format!("| {heading} | Scenario | Responses | Example |\n|---|---|---|---|\n");
        for (reason, rows) in &self.0 {
            for (scenario, Row { response_count, example }) in rows {
                let (reason, example) = (format_cell(reason), format_cell(example));
                let _ =
                    writeln!(text, "| {reason} | `{scenario}` | {response_count} | {example} |");
            }
        }
        text
    }
}

/// Formats a table cell: one line, truncated, with Markdown escaped.
fn format_cell(text: &str) -> String {
    let mut cell = String::new();
    for (number, character) in text.chars().enumerate() {
        if number == CELL_CHARACTERS_MAX {
            cell.push('…');
            break;
        }
        match character {
            '\n' | '\r' => cell.push(' '),
            '|' | '<' | '>' | '*' | '_' | '`' | '\\' | '[' | ']' => cell.extend(['\\', character]),
            other => cell.push(other),
        }
    }
    cell
}

const CELL_CHARACTERS_MAX: usize = 160;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_row_lists_each_scenario_once_and_sums_responses() {
        let mut table = Table::default();
        table.add("so", "a/b", 1, "GET /x|y");
        table.add("so", "a/b", 2, "GET /z");
        let text = table.to_markdown("Reason");
        assert!(text.ends_with("| so | `a/b` | 3 | GET /x\\|y |\n"), "{text}");
    }

    #[test]
    fn table_cell_has_newlines_replaced_and_long_text_truncated() {
        assert_eq!(format_cell("a\nb"), "a b");
        assert_eq!(format_cell(&"x".repeat(1000)).chars().count(), CELL_CHARACTERS_MAX + 1);
    }
}
