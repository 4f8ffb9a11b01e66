//! Reports the `global` section and all lines that produce no rule, server or listener.

use crate::directive_support::SupportLevel;
use crate::haproxy::Reader;
use crate::haproxy::bind_options::requires_tls13;
use crate::haproxy::environment::unset_variable_message;
use crate::haproxy::keyword_allowlist::{is_harmless_global, support_level};
use crate::haproxy::parse::{Line, Section};
use crate::haproxy::proxy_section::parse_duration;

impl Reader<'_> {
    pub(super) fn translate_global(&mut self, section: &Section) {
        for line in &section.lines {
            match line.consume_word(0) {
                "crt-base" => self.crt_base = line.consume_word(1).to_owned(),
                "ca-base" => self.ca_base = line.consume_word(1).to_owned(),
                "ssl-server-verify" => self.verifies_server_certs = line.consume_word(1) != "none",
                "ssl-default-bind-options" if requires_tls13(line) => {
                    // TLS 1.3 makes the other options moot.
                    line.consume_rest(1);
                    self.model.update_default_tls(|it| it.min_version = "VersionTLS13".into());
                    self.report.mark_equivalent(&line.span, &["tls.options.default.minVersion"]);
                }
                "lua-load" | "lua-load-per-thread" => {
                    let reason = "Lua scripts are not supported; see the rules that use them";
                    self.report.mark_missing(&line.span, reason, "");
                }
                name if !is_harmless_global(name) => self.report.mark_omitted(&line.span, name),
                _ => {}
            }
            self.report.mark_unneeded(&line.span);
        }
    }

    /// Assigns an outcome to every remaining line.
    pub(super) fn report_remaining_lines(&mut self, sections: &[Section]) {
        for section in sections {
            section.name();
            self.report.mark_equivalent(&section.header.span, &[]);
            for line in &section.lines {
                self.report_unset_variables(line);
                if self.report.has_line(&line.span) {
                    continue;
                }
                match section.kind() {
                    "userlist" => {
                        line.consume_word(1);
                        for option in ["password", "insecure-password", "groups", "users"] {
                            line.consume_option(option);
                        }
                        self.report.mark_equivalent(&line.span, &[]);
                    }
                    "resolvers" if line.consume_prefix(&["nameserver"]) => {
                        line.consume_rest(1);
                        self.report.mark_approximate(&line.span, RESOLVERS_REASON);
                    }
                    "resolvers" | "http-errors" | "crt-store" => {
                        self.report.mark_unneeded(&line.span)
                    }
                    "peers" => {
                        let reason = "each instance keeps its own stick table";
                        self.report.mark_missing(
                            &line.span,
                            reason,
                            "use sticky cookies, which need no shared state",
                        );
                    }
                    "backend"
                        if line.peek(0) == "stick"
                            && !self.used_backends.contains_key(&section.header.span) =>
                    {
                        self.report.mark_unneeded(&line.span)
                    }
                    "defaults" | "frontend" | "backend" | "listen" => {
                        self.report_remaining_line(line)
                    }
                    kind => {
                        let reason = format!("{kind:?} sections are not supported");
                        self.report.mark_missing(&line.span, &reason, "");
                    }
                }
            }
        }
    }

    /// Reports conditions on variables that HAProxy's environment may have, and this one lacks.
    fn report_unset_variables(&mut self, line: &Line) {
        for (name, _) in
            line.words.iter().filter_map(|it| it.text.strip_prefix("env(")?.split_once(')'))
        {
            if self.files.borrow().env_var(name).is_none() {
                line.consume_rest(1);
                self.report.mark_approximate(&line.span, &unset_variable_message(name));
            }
        }
    }

    fn report_remaining_line(&mut self, line: &Line) {
        let span = &line.span;
        match (line.consume_word(0), line.consume_word(1)) {
            (
                "timeout",
                "connect" | "server" | "client" | "http-keep-alive" | "http-request" | "queue"
                | "check",
            ) if parse_duration(line.consume_word(2)).is_some() => {
                self.report.mark_equivalent(
                    span,
                    &["serversTransport.forwardingTimeouts", "entryPoints.*.transport"],
                );
            }
            ("option", "forwardfor")
                if line.consume_option("except").is_some() | line.consume_flag("if-none") =>
            {
                self.report.mark_approximate(span, "X-Forwarded-For is set for all clients")
            }
            ("option", "forwardfor") => {
                self.report.mark_equivalent(span, &["entryPoints.*.forwardedHeaders"]);
            }

            ("option", "prefer-last-server") => {
                self.report.mark_approximate(span, "each request of a connection is balanced anew");
            }
            ("rsprep" | "rspirep" | "rspidel" | "rspdel", _) => {
                let reason = "responses are not rewritten";
                let hint = "HAProxy removed this keyword in 2.1; see replacePathRegex and headers";
                self.report.mark_missing(span, reason, hint);
            }
            (keyword, option) => match support_level(line) {
                // No frontend uses the section, or another line overrides this one.
                SupportLevel::Read | SupportLevel::Harmless => self.report.mark_unneeded(span),
                SupportLevel::Omitted | SupportLevel::Rejected(_) => {
                    self.report
                        .mark_omitted(span, if keyword == "option" { option } else { keyword });
                }
            },
        }
    }
}

const RESOLVERS_REASON: &str =
    "names are resolved by the system's DNS servers; set the resolvers option to use others";
