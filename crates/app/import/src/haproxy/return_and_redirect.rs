//! Translates `return` and `redirect`.

use config::dynamic::{Named, Respond};

use crate::haproxy::Reader;
use crate::haproxy::bind::BindAddress;
use crate::haproxy::parse::Line;
use crate::haproxy::sample::parse_log_format;
use crate::middleware_steps::MiddlewareStep;
use crate::string_template::{RequestVariable, StringTemplate};

impl Reader<'_> {
    /// Translates `return`, `deny` and `tarpit`.
    pub(super) fn translate_reply(
        &mut self,
        line: &Line,
        keyword: &str,
        bind: &BindAddress,
    ) -> MiddlewareStep {
        let status = line.consume_option("deny_status").or(line.consume_option("status"));
        let status = status.and_then(|it| it.parse().ok()).unwrap_or(match keyword {
            "return" => 200,
            "tarpit" => 500,
            _ => 403,
        });
        let has_content =
            ["content-type", "errorfile", "hdr"].iter().any(|it| line.peek_rest(2).contains(it));
        if line.consume_flag("default-errorfiles") || keyword != "return" && !has_content {
            return self.respond_with_error(status, bind, &line.span);
        }
        match self.parse_reply(line, status, bind) {
            Some(it) => {
                let name = format!("answer-{}", it.status);
                let status = if it.status == 200 { 0 } else { it.status };
                MiddlewareStep::new(&name, Respond { status, ..it }, &line.span)
            }
            None => MiddlewareStep::respond(status, &line.span),
        }
    }

    /// Parses the content and headers of a response. Reports why if it returns `None`.
    pub(super) fn parse_reply(
        &mut self,
        line: &Line,
        status: u16,
        bind: &BindAddress,
    ) -> Option<Respond> {
        if let Some(path) = line.consume_option("errorfile") {
            return self.read_error_file(line, path);
        }
        let text = line.consume_option("string").or(line.consume_option("lf-string"));
        let body = match (text, line.consume_option("file").or(line.consume_option("lf-file"))) {
            (Some(text), _) if line.consume_flag("string") => Some(text.to_owned()),
            (Some(text), _) => parse_log_format(text, bind).as_constant().map(str::to_owned),
            (None, Some(path)) => self.files.borrow_mut().read_verbatim(path, &line.span).ok(),
            (None, None) => Some(String::new()),
        };
        let Some(body) = body else {
            let reason =
                "the body is empty, because it depends on the request or its file is missing";
            self.report.mark_missing(&line.span, reason, "");
            return None;
        };
        let mut headers = Named::new();
        for at in line.consume_occurrences("hdr") {
            if let Some(value) = parse_log_format(line.consume_word(at + 2), bind).as_constant() {
                headers.insert(line.consume_word(at + 1).to_owned(), value.to_owned());
            }
        }
        Some(Respond {
            status,
            body,
            content_type: line.consume_option("content-type").unwrap_or_default().to_owned(),
            headers,
            close: false,
        })
    }

    /// Translates `redirect scheme https code 301`.
    pub(super) fn translate_redirect(
        &mut self,
        line: &Line,
        at: usize,
        bind: &BindAddress,
    ) -> Option<MiddlewareStep> {
        let (at, span) = (redirect_type_index(line, at), &line.span);
        let (kind, to) = (line.consume_word(at), line.consume_word(at + 1));
        let code = line.consume_option("code");
        let is_permanent = matches!(code, Some("301" | "308"));
        let target = parse_log_format(to, bind);
        self.report_copied_header(line, &target);
        let see_other = MiddlewareStep::see_other(&target, span)
            .filter(|_| code == Some("303") && kind == "location");
        if code == Some("303") && see_other.is_none() {
            self.report.mark_repeated_post(span);
        }
        let keeps_query = !line.consume_flag("drop-query");
        let rest = if keeps_query { RequestVariable::Uri } else { RequestVariable::Path };
        let is_slashed = line.consume_flag("append-slash") && !keeps_query;
        if let (true, "prefix", Some(prefix)) = (is_slashed, kind, target.as_constant()) {
            let prefix = prefix.trim_end_matches('/').replace('$', "$$");
            let (regex, to) = (r"^https?://[^/]+([^?]*?)/?(\?.*)?$", format!("{prefix}$1/"));
            return Some(MiddlewareStep::redirect_regex(
                "with-slash",
                regex,
                &to,
                is_permanent,
                span,
            ));
        }
        for word in ["set-cookie", "clear-cookie", "append-slash"] {
            if line.consume_flag(word) {
                self.report.mark_missing(
                    span,
                    &format!("the redirect option {word} is ignored"),
                    "",
                );
            }
        }
        let mut location = StringTemplate::default();
        match kind {
            "scheme" if to == "https" && keeps_query => {
                return Some(MiddlewareStep::https_redirect(is_permanent, "", span));
            }
            "scheme" => {
                location.push(target);
                location.push(StringTemplate::from_text("://"));
                location.push(StringTemplate::from_variable(RequestVariable::Host));
                location.push(StringTemplate::from_variable(rest));
            }
            "prefix" => {
                let is_root = to == "/";
                location.push(if is_root { StringTemplate::default() } else { target });
                location.push(StringTemplate::from_variable(rest));
            }
            _ => location.push(target),
        }
        let step = see_other
            .or_else(|| MiddlewareStep::redirect("redirected", &location, is_permanent, span));
        if step.is_none() {
            let reason = "returns 404: the redirect target depends on an unsupported value";
            self.report.mark_broken(span, reason, "add a redirectRegex middleware");
            self.report.add_deny_status(span, 404);
            return Some(MiddlewareStep::respond(404, span));
        }
        let ignores_rewrites = REQUESTED_PATH_FORMATS.iter().any(|it| to.contains(it));
        step.map(|step| step.ignoring_rewrites(ignores_rewrites))
    }
}

/// Returns the index of the redirect type, which `code 301` may precede.
pub(super) fn redirect_type_index(line: &Line, at: usize) -> usize {
    let is_kind = |place: &usize| ["location", "prefix", "scheme"].contains(&line.peek(*place));
    (at..line.words.len()).find(is_kind).unwrap_or(at)
}

/// The log formats that no rewrite changes.
const REQUESTED_PATH_FORMATS: [&str; 2] = ["capture.req.uri", "%HP"];
