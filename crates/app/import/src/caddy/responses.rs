//! Translates the directives that answer a request: `redir`, `respond` and `error`.

use config::dynamic::Respond;

use crate::caddy::Reader;
use crate::caddy::captures::{PathCaptures, resolve_captures};
use crate::caddy::parse::Directive;
use crate::directive_support::is_listed;
use crate::middleware_steps::MiddlewareStep;
use crate::rule_flattening::FlowEffect;

impl Reader<'_> {
    pub(super) fn translate_redirect(
        &mut self,
        line: &Directive,
        captures: Option<&PathCaptures>,
    ) -> FlowEffect {
        let (to, code) = (line.consume_word(1), line.peek(2));
        if is_listed("permanent temporary html 301 302 303 307 308", code) {
            line.consume_word(2);
        }
        let location = resolve_captures(self.parse_template(to), captures);
        if code == "html" {
            self.report.mark_missing(
                &line.span,
                "redirects with a status code instead of an HTML page",
                "",
            );
        }
        if code == "303" {
            match MiddlewareStep::see_other(&location, &line.span) {
                Some(step) => return FlowEffect::Answer(vec![step]),
                None => self.report.mark_repeated_post(&line.span),
            }
        }
        let is_permanent = matches!(code, "permanent" | "301" | "308");
        let is_https = location.0.len() == 3
            && to.starts_with("https://{")
            && location == self.parse_template("https://{host}{uri}");
        let step = match is_https {
            true => Some(MiddlewareStep::https_redirect(is_permanent, "", &line.span)),
            false => MiddlewareStep::redirect("redirected", &location, is_permanent, &line.span),
        };
        match step {
            Some(step) => FlowEffect::Answer(vec![step.ignoring_rewrites(to.contains("orig_uri"))]),
            None => {
                let reason = "returns 404: the redirect target depends on an unsupported value";
                self.report.mark_broken(&line.span, reason, "add a redirectRegex middleware");
                self.report.add_deny_status(&line.span, 404);
                FlowEffect::Answer(vec![MiddlewareStep::respond(404, &line.span)])
            }
        }
    }

    pub(super) fn translate_respond(&mut self, line: &Directive) -> FlowEffect {
        let last = line.words.len() - 1;
        let status =
            Some(line.peek(last)).filter(|it| it.len() == 3).and_then(|it| it.parse().ok());
        if status.is_some() {
            line.consume_word(last);
        }
        let body = match (last, status) {
            (1, Some(_)) | (0, _) => line.find_line("body").map_or("", |line| line.consume_word(1)),
            _ => line.consume_word(1),
        };
        line.lines().iter().for_each(|line| self.report.mark_equivalent(&line.span, &["respond"]));
        if line.find_line("close").is_some() {
            self.report
                .mark_approximate(&line.span, "the connection stays open for further requests");
        }
        let status = status.unwrap_or(200_u16);
        let known = self.parse_template(body);
        if body.is_empty() {
            return FlowEffect::Answer(vec![MiddlewareStep::respond(status, &line.span)]);
        }
        let Some(body) = known.as_constant() else {
            self.report.mark_missing(
                &line.span,
                "the body is empty, because it depends on the request",
                "",
            );
            return FlowEffect::Answer(vec![MiddlewareStep::respond(status, &line.span)]);
        };
        let is_json = (body.starts_with('{') && body.ends_with('}'))
            || (body.starts_with('[') && body.ends_with(']'));
        let options = Respond {
            status: if status == 200 { 0 } else { status },
            body: body.to_owned(),
            content_type: if is_json { "application/json" } else { "" }.to_owned(),
            ..Default::default()
        };
        let desired_name = format!("answer-{status}");
        FlowEffect::Answer(vec![MiddlewareStep::new(&desired_name, options, &line.span)])
    }

    pub(super) fn translate_error(&mut self, line: &Directive) -> FlowEffect {
        // Caddy only logs the message.
        line.lines().iter().for_each(|it| self.skip(it));
        let status = line.consume_arguments().iter().find_map(|it| it.parse().ok()).unwrap_or(500);
        FlowEffect::Answer(vec![MiddlewareStep::respond(status, &line.span)])
    }
}
