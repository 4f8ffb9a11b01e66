//! Assembles the directives of one server with everything that it inherits and uses.

use std::collections::{BTreeMap, BTreeSet};

use nginx::Support;
use nginx::parse::Directive;
use util::CompactSort;

use crate::directive_support::is_listed;
use crate::nginx::Reader;
use crate::nginx::connection_directives::is_handled_by_importer;
use crate::nginx::directive_inheritance::{DirectiveScope, descendants};
use crate::nginx::include::parse_builtin;
use crate::nginx::service::edit_blocks;
use crate::nginx::simple::is_synthetic;
use crate::nginx::site_context::SiteContext;
use crate::nginx::variables::{defined_variable, is_overridable, referenced_variables};

impl Reader<'_> {
    /// Returns the content of an `http` block with only this server, which comes last.
    pub(super) fn assemble_server(
        &mut self,
        server: &Directive,
        scope: &DirectiveScope<'_>,
        context: &SiteContext,
    ) -> Vec<Directive> {
        let mut lines = scope.http_block().to_vec();
        lines.push(server.clone());
        edit_blocks(&mut lines, &mut |block| {
            block.retain(is_used_by_service);
            *block = block.drain(..).flat_map(compact_types_block).collect();
            block.iter_mut().for_each(|line| self.make_absolute(line));
        });
        let mut inherited = self.collect_used_maps(&lines, server);
        if bind_server_port(&mut lines) {
            let map = format!("map $host {LISTEN_PORT} {{ default {}; }}", context.port);
            inherited.extend(parse_builtin(&server.span, &map));
        }
        // A site's own file does not show the table of the main file.
        if !self.has_http_block && scope.get_any(&["types", "include"]).is_none() {
            inherited.extend(parse_builtin(&server.span, "include mime.types;"));
        }
        if context.keeps_repeated_slashes {
            inherited.extend(parse_builtin(&server.span, "merge_slashes off;"));
        }
        inherited.extend(lines);
        inherited
    }

    fn make_absolute(&mut self, line: &mut Directive) {
        if let [name, path] = &mut line.words[..]
            && is_listed("root alias", &name.text)
            && !path.text.starts_with(['/', '$'])
            && let Ok(absolute) = std::path::absolute(self.resolve_path(&path.text))
        {
            // nginx resolves it against its prefix, which depends on the build.
            if !self.files.borrow().is_directory(&self.resolve_path(&path.text)) {
                let reason = format!("the relative path is taken as {}", absolute.display());
                let hint = "if nginx -V shows another prefix, write an absolute path";
                self.report.mark_missing(&line.span, &reason, hint);
            }
            path.text = absolute.display().to_string();
        }
    }

    /// Returns the maps that a server uses, directly or through other maps.
    fn collect_used_maps(&mut self, lines: &[Directive], server: &Directive) -> Vec<Directive> {
        let own = descendants(lines);
        let mut pending: Vec<String> =
            own.iter().flat_map(|line| referenced_variables(line)).collect();
        let (mut seen, mut found) = (BTreeSet::new(), Vec::new());
        while let Some(name) = pending.pop() {
            if !seen.insert(name.clone()) {
                continue;
            }
            if let Some(map) = self.maps.get(&name) {
                pending.extend(map.children().iter().chain([map]).flat_map(referenced_variables));
                found.push(map.clone());
            } else if !own.iter().any(|line| assigns_variable(line, &name)) {
                let has_capture =
                    |map: &&Directive| map.children().iter().any(|it| assigns_variable(it, &name));
                match self.maps.values().find(has_capture) {
                    Some(map) => pending.extend(defined_variable(map)),
                    None => found.extend(self.define_external_variable(&name, server)),
                }
            }
        }
        found.compact_sort_by(|one, other| one.span.cmp(&other.span));
        found
    }

    /// Defines a variable that comes from another server, or from a main file that was not read.
    fn define_external_variable(&mut self, name: &str, server: &Directive) -> Vec<Directive> {
        if self.set_variables.contains(name) && !is_overridable(name) {
            return parse_builtin(&server.span, &format!("map $host ${name} {{ default ''; }}"));
        }
        if name != "connection_upgrade" {
            return Vec::new();
        }
        self.report
            .add_hint("$connection_upgrade is not defined; assuming the usual map for WebSockets");
        parse_builtin(
            &server.span,
            "map $http_upgrade $connection_upgrade { default upgrade; '' close; }",
        )
    }
}

/// Replaces `$server_port` in upstream addresses by a variable with a known value, so that they can
/// be bound. A constant would change how nginx treats the URI. Returns `true` if there was one.
fn bind_server_port(lines: &mut Vec<Directive>) -> bool {
    let mut is_used = false;
    edit_blocks(lines, &mut |block| {
        let passes = block.iter_mut().filter(|it| it.name().ends_with("_pass"));
        for line in passes.filter(|it| referenced_variables(it).any(|name| name == "server_port")) {
            is_used = true;
            for word in &mut line.words {
                word.text = word.text.replace("$server_port", LISTEN_PORT);
            }
        }
    });
    is_used
}

const LISTEN_PORT: &str = "$imported_server_port";

/// Returns `false` for directives that became other objects, or that the service would ignore.
fn is_used_by_service(line: &Directive) -> bool {
    let name = line.name();
    let is_inert = match nginx::directive_support(name) {
        Some(support) => matches!(support, Support::Harmless | Support::Ignored),
        None => line.arguments() == ["off"],
    };
    !(is_inert || is_handled_by_importer(name) || is_synthetic(name) || name == "merge_slashes")
}

/// Returns `true` if a line assigns a variable, possibly as a named capture.
fn assigns_variable(line: &Directive, name: &str) -> bool {
    let capture = format!("<{name}>");
    is_listed("set auth_request_set", line.name())
        && referenced_variables(line).next().is_some_and(|it| it == name)
        || line.words.iter().any(|word| word.text.to_lowercase().contains(&capture))
}

/// Shortens a table of types that has all standard extensions to its differences.
fn compact_types_block(mut line: Directive) -> Vec<Directive> {
    if line.name() != "types" {
        return vec![line];
    }
    let entries = line.children().iter();
    let entries = entries
        .flat_map(|it| it.arguments().into_iter().map(|end| (end.to_lowercase(), it.name())));
    let mut table: BTreeMap<String, &str> = entries.collect();
    for (extension, media_type) in nginx::standard_types() {
        match table.get(extension) {
            None => return vec![line],
            Some(own) if *own == media_type => _ = table.remove(extension),
            Some(_) => {}
        }
    }
    let entry = |(extension, media_type): (&String, &&str)| {
        Directive::new(&[media_type, extension], None, &line.span)
    };
    line.block = Some(table.iter().map(entry).collect());
    let mut lines = parse_builtin(&line.span, "include mime.types;");
    lines.extend(Some(line).filter(|it| !it.children().is_empty()));
    lines
}
