//! Text output of `ferrovia diff`: groups similar differences and shows examples of each group.

use std::fmt::Write;

use config_check::diagnostic_output::pluralize;
use explain::ExplainRequest;
use explain::diff::{ChangeKind, ConfigDiff, GuardLoss, GuardSummary, RoutingChange};
use util::shell;
use util::terminal::{escape_line, push_line};

/// Renders the comparison, without a trailing newline.
pub(super) fn render_text(comparison: &ConfigDiff) -> String {
    let ConfigDiff { changes, lost_guards, no_effect_routers, .. } = comparison;
    let mut text = String::new();
    write_lost_guards(&mut text, lost_guards);
    for kind in changes.chunk_by(|one, other| one.kind == other.kind) {
        write_change_group(&mut text, kind);
    }
    text.push_str(&match changes.len() {
        0 if !lost_guards.is_empty() => pluralize(lost_guards.len(), "difference"),
        0 => "no requests are affected".to_owned(),
        number => pluralize(number, "difference"),
    });
    if !no_effect_routers.is_empty() {
        let names: Vec<&str> =
            no_effect_routers.iter().take(NAMES_MAX).map(String::as_str).collect();
        let names = names.join(", ");
        let _ =
            write!(text, "\nchanged, but no affected request was found: {}", escape_line(&names));
        if let Some(more) = no_effect_routers.len().checked_sub(NAMES_MAX).filter(|more| *more > 0)
        {
            let _ = write!(text, " and {more} more");
        }
    }
    text
}

/// Unlike other changes, these are never abridged.
fn write_lost_guards(text: &mut String, losses: &[GuardLoss]) {
    if losses.is_empty() {
        return;
    }
    let list = |guards: &[GuardSummary]| {
        let names = guards.iter().map(|guard| format!("{} ({})", guard.name, guard.kind));
        names.collect::<Vec<_>>().join(", ")
    };
    let _ = writeln!(text, "Access control removed: {}", losses.len());
    for GuardLoss { request, previous_router, router, lost, remaining } in losses {
        write_request(text, request);
        text.push('\n');
        let remaining = match remaining.is_empty() {
            true => "unprotected".to_owned(),
            false => format!("protected only by {}", list(remaining)),
        };
        push_line(
            text,
            format_args!("      was router {previous_router}, protected by {}", list(lost)),
        );
        push_line(text, format_args!("      is  router {router}, {remaining}"));
    }
    text.push('\n');
}

fn write_change_group(text: &mut String, changes: &[RoutingChange]) {
    let heading = match changes[0].kind {
        ChangeKind::EntryPoint => "Entry points changed",
        ChangeKind::NoLongerServed => "No longer served",
        ChangeKind::NowServed => "Newly served",
        ChangeKind::OtherAnswer => "Response changed",
        ChangeKind::OtherService => "Service changed",
        ChangeKind::OtherMiddlewares => "Middlewares changed",
        ChangeKind::OtherSettings => "Settings changed",
        ChangeKind::OtherTls => "TLS handshake changed",
    };
    let _ = writeln!(text, "{heading}: {}", changes.len());
    let groups: Vec<&[RoutingChange]> =
        changes.chunk_by(|one, other| one.causes == other.causes).collect();
    for group in groups.iter().take(GROUPS_MAX) {
        let causes = group[0].causes.join("; ");
        if !causes.is_empty() {
            let number = if group.len() > 1 { format!(": {}", group.len()) } else { String::new() };
            push_line(text, format_args!("  {causes}{number}"));
        }
        // With many causes one example of each is enough.
        let shown = if groups.len() > EXAMPLES_MAX { 1 } else { EXAMPLES_MAX };
        group.iter().take(shown).for_each(|change| write_example(text, change));
        write_omitted_count(text, "    ", group.len(), shown);
    }
    write_omitted_count(text, "  ", groups.len(), GROUPS_MAX);
    text.push('\n');
}

fn write_example(text: &mut String, change: &RoutingChange) {
    let RoutingChange { request, was, is, behind, also_on, .. } = change;
    // A change without an example request, such as an entry point's timeout.
    if was.is_empty() {
        return;
    }
    write_request(text, request);
    if !also_on.is_empty() {
        let _ = write!(text, " (also on {})", escape_line(&also_on.join(", ")));
    }
    if let Some(middleware) = behind {
        let _ = write!(text, " (if {} allows it)", escape_line(middleware));
    }
    let _ = match was == is {
        true => writeln!(text, "\n      {}", escape_line(is)),
        false => writeln!(text, "\n      was {}\n      is  {}", escape_line(was), escape_line(is)),
    };
}

fn write_request(text: &mut String, request: &ExplainRequest) {
    // Connections and datagrams have no method.
    let method = shell::quote(request.method.as_deref().unwrap_or("GET"));
    let method = if request.url.starts_with("http") { format!("{method} ") } else { String::new() };
    let _ = write!(text, "    {method}{}", shell::quote(&request.url));
    for (name, value) in &request.headers {
        let _ = write!(text, " -H {}", shell::quote(&format!("{name}: {value}")));
    }
    if let Some(from) = &request.from {
        let _ = write!(text, " --from {from}");
    }
}

fn write_omitted_count(text: &mut String, indent: &str, total: usize, shown: usize) {
    if let Some(more) = total.checked_sub(shown).filter(|more| *more > 0) {
        let _ = writeln!(text, "{indent}… and {more} more (use --json to list all)");
    }
}

/// Display limits: causes per kind, requests per cause, and router names.
const GROUPS_MAX: usize = 10;
const EXAMPLES_MAX: usize = 3;
const NAMES_MAX: usize = 5;
