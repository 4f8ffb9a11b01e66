//! Lines that no rule, server or address is made of.

use crate::haproxy::Reader;
use crate::haproxy::door::wants_tls13;
use crate::haproxy::keywords::{is_harmless_global, support};
use crate::haproxy::parse::{Line, Section};
use crate::support::Support;

impl Reader<'_> {
    pub(super) fn global(&mut self, section: &Section) {
        for line in &section.lines {
            match line.word(0) {
                "crt-base" => self.crt_base = line.word(1).to_owned(),
                "ca-base" => self.ca_base = line.word(1).to_owned(),
                "ssl-server-verify" => self.verifies_servers = line.word(1) != "none",
                "ssl-default-bind-options" if wants_tls13(line) => {
                    self.tls_option("minVersion", "VersionTLS13".into());
                    self.report.same(&line.span, &["tls.options.default.minVersion"]);
                }
                "lua-load" | "lua-load-per-thread" => {
                    let reason = "scripts do not run; see the rules that use them";
                    self.report.missing(&line.span, reason, "");
                }
                "setenv" | "presetenv" => {
                    let reason = "the variable is not set for this import";
                    self.report.close(&line.span, reason);
                }
                name if !is_harmless_global(name) => self.report.omitted(&line.span, name),
                _ => {}
            }
            self.report.unneeded(&line.span);
        }
    }

    /// Gives every line an outcome.
    pub(super) fn leftovers(&mut self, sections: &[Section]) {
        for section in sections {
            self.report.same(&section.head.span, &[]);
            for line in &section.lines {
                if self.report.knows(&line.span) {
                    continue;
                }
                match section.kind() {
                    "userlist" | "global" => self.report.same(&line.span, &[]),
                    "resolvers" => {
                        self.report.same_but_look(&line.span, &["resolvers"], RESOLVERS_HINT);
                    }
                    "peers" => {
                        let reason = "each instance remembers clients for itself";
                        self.report.missing(&line.span, reason, "sticky cookies need no memory");
                    }
                    "defaults" | "frontend" | "backend" | "listen" => self.left_over(line),
                    kind => {
                        let reason = format!("Ferrovia has no counterpart of {kind:?}");
                        self.report.missing(&line.span, &reason, "");
                    }
                }
            }
        }
    }

    fn left_over(&mut self, line: &Line) {
        let span = &line.span;
        match (line.word(0), line.word(1)) {
            (
                "timeout",
                "connect" | "server" | "client" | "http-keep-alive" | "http-request" | "queue"
                | "check",
            ) => {
                self.report.same(
                    span,
                    &["serversTransport.forwardingTimeouts", "entryPoints.*.transport"],
                );
            }
            ("option", "forwardfor") => {
                self.report.same(span, &["entryPoints.*.forwardedHeaders"]);
            }

            ("errorloc" | "errorloc302" | "errorloc303", _) => {
                let reason = "errors are answered, and not redirected";
                self.report.missing(span, reason, "see the middleware errors");
            }
            ("rsprep" | "rspirep" | "rspidel" | "rspdel", _) => {
                let reason = "nothing is replaced here";
                let hint = "HAProxy has no such line since 2.1; see replacePathRegex and headers";
                self.report.missing(span, reason, hint);
            }
            (keyword, option) => match support(line) {
                // No frontend leads to the section, or another line overrides this one.
                Support::Read | Support::Harmless => self.report.unneeded(span),
                Support::Omitted | Support::Rejected(_) => {
                    self.report.omitted(span, if keyword == "option" { option } else { keyword });
                }
            },
        }
    }
}

const RESOLVERS_HINT: &str =
    "names are looked up by the system's DNS servers; the option resolvers names others";
