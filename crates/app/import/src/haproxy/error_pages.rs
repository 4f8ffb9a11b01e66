//! Translates `errorfile`, `errorfiles`, `errorloc` and `http-error`. Each defines a whole response,
//! with its own status.

use config::dynamic::{ErrorPage, Named, Respond};

use crate::directive_support::is_listed;
use crate::haproxy::Reader;
use crate::haproxy::bind::BindAddress;
use crate::haproxy::parse::Line;
use crate::haproxy::proxy_section::ProxySection;
use crate::middleware_steps::MiddlewareStep;
use crate::source_files::SourceSpan;

impl Reader<'_> {
    /// Adds the error responses of a section to the scope. A backend's override the frontend's.
    pub(super) fn enter_error_scope(&mut self, proxy: &ProxySection<'_>) {
        for line in proxy.lines() {
            if line.peek(0) != "errorfiles" {
                self.define_error(line);
                continue;
            }
            self.report.mark_equivalent(&line.span, &[]);
            let (name, statuses) = (line.consume_word(1), line.consume_rest(2));
            let sections = self.sections.iter().filter(|it| it.kind() == "http-errors");
            for file in sections.filter(|it| it.name() == name).flat_map(|it| &it.lines) {
                if statuses.is_empty() || statuses.contains(&file.peek(1)) {
                    self.define_error(file);
                }
            }
        }
    }

    fn define_error(&mut self, line: &Line) {
        let status = match line.peek(0) {
            "errorfile" | "errorloc" | "errorloc302" | "errorloc303" => line.consume_word(1),
            "http-error" => line.consume_option("status").unwrap_or_default(),
            _ => return,
        };
        if let Ok(status) = status.parse() {
            self.report.mark_unneeded(&line.span);
            self.scope.error_lines.insert(status, line.clone());
        }
    }

    /// Responds as HAProxy does when it generates this status.
    pub(super) fn respond_with_error(
        &mut self,
        status: u16,
        bind: &BindAddress,
        span: &SourceSpan,
    ) -> MiddlewareStep {
        match self.error_response(status, bind) {
            Some(it) => MiddlewareStep::new(&format!("answer-{}", it.status), it, span),
            None => MiddlewareStep::respond(status, span),
        }
    }

    /// Returns the response that replaces a status in this scope.
    pub(super) fn error_response(&mut self, status: u16, bind: &BindAddress) -> Option<Respond> {
        let line = self.scope.error_lines.get(&status)?.clone();
        let response = match line.peek(0) {
            "errorfile" => self.read_error_file(&line, line.consume_word(2))?,
            "http-error" => self.parse_reply(&line, status, bind)?,
            keyword => Respond {
                status: if keyword == "errorloc303" { 303 } else { 302 },
                headers: Named::from_iter([(
                    "Location".to_owned(),
                    line.consume_word(2).to_owned(),
                )]),
                ..Default::default()
            },
        };
        // The stock pages show only the status.
        let is_stock = response.body.starts_with(&format!("<html><body><h1>{status} "))
            && response.body.len() < STOCK_PAGE_BYTES_MAX;
        if is_stock && response.status == status {
            return None;
        }
        self.report.mark_equivalent(&line.span, &["http.middlewares"]);
        Some(response)
    }

    pub(super) fn read_error_file(&mut self, line: &Line, path: &str) -> Option<Respond> {
        let read = self.files.borrow_mut().read_verbatim(path, &line.span);
        let invalid = || format!("{path}: invalid HTTP response");
        let response = read.and_then(|text| parse_response(&text).ok_or_else(invalid));
        if let Err(problem) = &response {
            let reason = format!("the error page is missing: {problem}");
            self.report.mark_missing(&line.span, &reason, "see the errors middleware");
        }
        response.ok()
    }

    /// Returns the pages for the errors that forwarding a request can cause.
    pub(super) fn import_error_pages(&mut self, bind: &BindAddress) -> Vec<MiddlewareStep> {
        let mut steps = Vec::new();
        for status in [500, 502, 503, 504] {
            let Some(page) = self.error_response(status, bind) else { continue };
            let (span, name) = (&self.scope.error_lines[&status].span, status.to_string());
            if (300..400).contains(&page.status) {
                let reason = "upstream errors are returned instead of redirected";
                self.report.mark_missing(span, reason, "see the errors middleware");
                continue;
            }
            let rewrite = (page.status != status).then(|| (name.clone(), i64::from(page.status)));
            let options = ErrorPage {
                file: self.model.add_error_page(&name, &page.body).into(),
                status: vec![name],
                status_rewrites: rewrite.into_iter().collect(),
                ..Default::default()
            };
            steps.push(MiddlewareStep::new(&format!("page-{status}"), options, span));
            let mut reason = "also replaces upstream responses with this status".to_owned();
            if status == 503 {
                reason.push_str(UNREACHABLE_SERVER_NOTE);
            }
            self.report.mark_approximate(span, &reason);
        }
        steps
    }
}

/// Parses a response whose lines end in LF or CRLF.
fn parse_response(text: &str) -> Option<Respond> {
    let splits = ["\n\n", "\n\r\n"].into_iter().filter_map(|blank| text.split_once(blank));
    let (head, body) = splits.min_by_key(|(head, _)| head.len()).unwrap_or((text, ""));
    let mut lines = head.lines();
    let status = lines
        .next()?
        .trim_start_matches('\u{feff}')
        .strip_prefix("HTTP/")?
        .split_whitespace()
        .nth(1)?;
    let status = status.parse().ok().filter(|it| (200..600).contains(it))?;
    let mut response = Respond { status, body: body.to_owned(), ..Default::default() };
    for (name, value) in lines.filter_map(|it| it.split_once(':')) {
        let value = value.trim();
        match name.to_lowercase().as_str() {
            "content-type" => value.clone_into(&mut response.content_type),
            lower if is_listed("connection content-length transfer-encoding", lower) => {}
            _ => {
                let earlier = response.headers.get(name).map(|it| format!("{it}\n"));
                response.headers.insert(name.to_owned(), earlier.unwrap_or_default() + value);
            }
        }
    }
    Some(response)
}

/// HAProxy responds with 503 whenever it cannot connect.
const UNREACHABLE_SERVER_NOTE: &str = "; a refused connection gets 502 and a connect timeout 504, \
    without this page: add them to the middleware's status, or add a health check";
const STOCK_PAGE_BYTES_MAX: usize = 300;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn errorfile_status_and_body_are_parsed_regardless_of_headers(
            status in 200..600_u16,
            headers in "(\n\\PC{1,9}){0,3}",
            body in "(\\PC|\n){0,20}",
        ) {
            let parsed = parse_response(&format!("HTTP/1.0 {status} X{headers}\n\n{body}"));
            prop_assert_eq!(parsed.map(|it| (it.status, it.body)), Some((status, body)));
        }
    }
}
