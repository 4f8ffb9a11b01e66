//! Renders an explanation for the terminal.

use std::fmt::Write;

use crate::Explanation;
use crate::server_summary::describe_state;

/// Whether to use ANSI colors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutputStyle {
    Plain,
    Colour,
}

/// Renders an explanation as text, without a trailing newline.
pub fn render(explanation: &Explanation, style: OutputStyle) -> String {
    let mut page = TextOutput { text: String::new(), style };
    let Explanation { request, entry_point, tls, answer, sent, hints, .. } = explanation;
    let request_line = format!("{} {}", request.method, request.url);
    page.write_styled("request", BOLD, &request_line, &format!(" from {}", request.from));
    if let Some(entry_point) = entry_point {
        let rest = format!(" at {}: {}", entry_point.address, entry_point.why);
        page.write_styled("entry point", BOLD, &entry_point.name, &rest);
    }
    if let Some(tls) = tls {
        page.write_label("TLS", PLAIN);
        if let Some(name) = &tls.options {
            page.write(PLAIN, &format!("options {name}, "));
        }
        page.write(PLAIN, &tls.why);
        if let Some(certificate) = &tls.certificate {
            match &certificate.trouble {
                Some(trouble) => {
                    page.write(PLAIN, ", but ");
                    page.write(RED, trouble);
                }
                None => page.write(PLAIN, &format!(" (valid until {})", certificate.not_after)),
            }
        }
    }
    page.write_routers(explanation);
    for middleware in &explanation.middlewares {
        let rest = format!(" ({}): {}", middleware.kind, middleware.effect);
        page.write_styled("middleware", BOLD, &middleware.name, &rest);
    }
    for service in &explanation.services {
        let rest = format!(" ({}): {}", service.kind, service.why);
        page.write_styled("service", BOLD, &service.name, &rest);
        service.steps.iter().for_each(|step| page.write_line("", step));
    }
    for server in &explanation.servers {
        let colour = if server.status == "UP" { GREEN } else { RED };
        let rest = format!(" {}, {}", server.url, describe_state(server));
        page.write_styled("server", colour, &server.status, &rest);
    }
    if let Some(sent) = sent {
        let line = format!("{} {}, Host: {}", sent.method, sent.target, sent.host);
        page.write_line("upstream", &line);
    }
    if let Some(answer) = answer {
        let reason = answer.reason.as_ref().map(|reason| format!(" ({reason})"));
        page.write_styled("response", RED, &answer.text, &reason.unwrap_or_default());
    }
    for hint in hints {
        let place = hint.place.as_ref().map(|place| format!("{place}: ")).unwrap_or_default();
        page.write_label("hint", YELLOW);
        page.write(PLAIN, &format!("{place}{}", hint.text));
    }
    page.text.push_str("\n\n");
    page.write(BOLD, &explanation.summary);
    page.text
}

struct TextOutput {
    text: String,
    style: OutputStyle,
}

impl TextOutput {
    fn write_routers(&mut self, explanation: &Explanation) {
        for router in &explanation.routers {
            let color = if router.matches { GREEN } else { PLAIN };
            let place = router.place.as_ref().map(|place| format!(" [{place}]"));
            let head = format!(", priority {}{}", router.priority, place.unwrap_or_default());
            let rule = if router.matches { format!("{} ", router.rule) } else { String::new() };
            self.write_styled(
                "router",
                color,
                &router.name,
                &format!("{head}: {rule}{}", router.why),
            );
        }
        if explanation.routers_left_out > 0 {
            let text = format!("and {} more, for other hosts", explanation.routers_left_out);
            self.write_line("", &text);
        }
    }

    /// Writes a line with its label in the first column.
    fn write_line(&mut self, label: &str, text: &str) {
        self.write_styled(label, PLAIN, text, "");
    }

    /// Writes a line whose subject has a color.
    fn write_styled(&mut self, label: &str, color: Color, subject: &str, rest: &str) {
        self.write_label(label, PLAIN);
        self.write(color, subject);
        self.write(PLAIN, rest);
    }

    /// Starts a line.
    fn write_label(&mut self, label: &str, color: Color) {
        if !self.text.is_empty() {
            self.text.push('\n');
        }
        self.write(color, label);
        self.text.push_str(&" ".repeat(LABEL_WIDTH.saturating_sub(label.len())));
    }

    /// Continues the line. All text passes through here, so that none can bring its own colors.
    fn write(&mut self, color: Color, text: &str) {
        let text = util::terminal::escape_line(text);
        match color.filter(|_| self.style == OutputStyle::Colour) {
            Some(code) => _ = write!(self.text, "\x1b[{code}m{text}\x1b[0m"),
            None => self.text.push_str(&text),
        }
    }
}

/// An ANSI color code.
type Color = Option<&'static str>;

const LABEL_WIDTH: usize = 13;
const PLAIN: Color = None;
const BOLD: Color = Some("01");
const RED: Color = Some("31");
const GREEN: Color = Some("32");
const YELLOW: Color = Some("33");
