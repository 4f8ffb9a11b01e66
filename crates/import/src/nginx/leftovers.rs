//! Directives of which no rule, server or address is made.

use crate::nginx::Reader;
use crate::nginx::audit::is_marker;
use crate::nginx::directives::{is_setting, support};
use crate::nginx::parse::Directive;
use crate::support::{Support, is_listed};

impl Reader<'_> {
    /// Gives every line an outcome.
    pub(super) fn leftovers(&mut self, directives: &[Directive]) {
        for directive in directives {
            match is_listed("http stream events server location if limit_except", directive.name())
            {
                true => self.leftovers(directive.lines()),
                false => self.entries(directive.lines()),
            }
            if !self.report.has_seen(&directive.span) {
                self.leftover(directive);
            }
        }
    }

    fn leftover(&mut self, directive: &Directive) {
        let (name, span) = (directive.name(), &directive.span);
        let is_off = directive.arguments() == ["off"];
        match support(directive) {
            // The directive that it stands for is reported.
            Support::Read if is_marker(name) && directive.word(1) == "off" => {}
            Support::Harmless => self.report.unneeded(span),
            Support::Read if is_setting(name) || is_off => self.report.unneeded(span),
            Support::Read => {
                self.report.missing(span, "has no effect: no route uses this line", "")
            }
            Support::Omitted if name == "proxy_store" => {
                let reason = "nothing is kept: each request goes to a server";
                self.report.missing(span, reason, "see the middleware httpCache");
            }
            Support::Omitted | Support::Rejected(_) => self.report.omitted(span, name),
        }
    }

    /// The lines of a `map`, of `types` and the like are data.
    fn entries(&mut self, lines: &[Directive]) {
        for line in lines {
            self.report.unneeded(&line.span);
            self.entries(line.lines());
        }
    }
}
