//! Error pages loaded from files.

use std::collections::HashMap;
use std::io;

use bytes::Bytes;
use exchange::{MiddlewareBuildContext, Reloadable, Response};
use http::StatusCode;
use http::header::{CONTENT_TYPE, HeaderValue};
use static_files::page_file;
use telemetry::RequestId;

use crate::content_type::sniff;

/// The placeholder for the request ID.
pub(super) const REQUEST_ID_PLACEHOLDER: &str = "{requestId}";

#[derive(Clone)]
pub(super) struct Page {
    content_type: HeaderValue,
    bytes: Bytes,
    /// The offsets of [`REQUEST_ID_PLACEHOLDER`].
    placeholder_offsets: Vec<usize>,
}

/// Loads the page for each pair of original and rewritten status. `pattern` is a path with
/// placeholders. A page is `None` until its file exists.
pub(super) fn load_pages(
    pattern: &str,
    statuses: impl Iterator<Item = (StatusCode, StatusCode)>,
    context: &mut dyn MiddlewareBuildContext,
) -> Result<HashMap<StatusCode, Reloadable<Option<Page>>>, String> {
    let mut by_path: HashMap<String, Reloadable<Option<Page>>> = HashMap::new();
    let pages = statuses.map(|(original, status)| {
        let path = pattern
            .replace("{status}", status.as_str())
            .replace("{originalStatus}", original.as_str());
        if let Some(page) = by_path.get(&path) {
            return Ok((original, page.clone()));
        }
        let name = path.clone();
        let page = page_file::load_and_watch(
            "errors.file",
            &path,
            context,
            move |content, before, faults| {
                Ok(match parse_page(&name, content) {
                    Ok(page) => page,
                    Err(error) if error.kind() == io::ErrorKind::NotFound => None,
                    Err(error) => {
                        faults.push(format!("{name}: {error}"));
                        before.cloned().flatten()
                    }
                })
            },
        )?;
        by_path.insert(path, page.clone());
        Ok((original, page))
    });
    pages.collect()
}

fn parse_page(path: &str, content: io::Result<Bytes>) -> io::Result<Option<Page>> {
    let bytes = content?;
    if bytes.len() > PAGE_BYTES_MAX {
        return Err(io::Error::other("larger than 1 MiB"));
    }
    let content_type = HeaderValue::from_static(content_type(path, &bytes));
    let windows = bytes.windows(REQUEST_ID_PLACEHOLDER.len()).enumerate();
    let placeholders =
        windows.filter(|(_, it)| *it == REQUEST_ID_PLACEHOLDER.as_bytes()).map(|(at, _)| at);
    Ok(Some(Page { content_type, placeholder_offsets: placeholders.collect(), bytes }))
}

impl Page {
    pub(super) fn response(&self, id: Option<&RequestId>) -> Response {
        let id = id.filter(|_| !self.placeholder_offsets.is_empty());
        let bytes = id.map_or_else(|| self.bytes.clone(), |id| self.render_with_request_id(id));
        let mut response = Response::with_body(StatusCode::OK, bytes);
        response.headers.insert(CONTENT_TYPE, self.content_type.clone());
        response
    }

    fn render_with_request_id(&self, id: &RequestId) -> Bytes {
        let (mut page, mut start) = (Vec::with_capacity(self.bytes.len()), 0);
        for &at in &self.placeholder_offsets {
            page.extend_from_slice(&self.bytes[start..at]);
            page.extend_from_slice(id.as_str().as_bytes());
            start = at + REQUEST_ID_PLACEHOLDER.len();
        }
        page.extend_from_slice(&self.bytes[start..]);
        page.into()
    }
}

/// Determines the content type from the file extension, falling back to sniffing.
fn content_type(path: &str, bytes: &[u8]) -> &'static str {
    let extension = path.rsplit_once('.').map_or("", |(_, extension)| extension);
    match extension.to_ascii_lowercase().as_str() {
        "html" | "htm" => "text/html; charset=utf-8",
        "txt" => "text/plain; charset=utf-8",
        "json" => "application/json",
        "xml" => "application/xml",
        "svg" => "image/svg+xml",
        _ => sniff::content_type(bytes),
    }
}

/// Maximum page size.
const PAGE_BYTES_MAX: usize = 1 << 20;

#[cfg(test)]
mod tests {
    use testkit::temp_dir::TempDir;

    use super::*;
    use crate::fixture::{self, FakeBuildContext};

    /// The page of a status, and its source.
    fn load_page(folder: &TempDir, pattern: &str, status: StatusCode) -> Followed {
        let mut context = FakeBuildContext::default();
        let pattern = folder.path_string(pattern);
        let statuses = [(status, status)].into_iter();
        let pages = load_pages(&pattern, statuses, &mut context).expect("a page");
        Followed { page: pages[&status].clone(), source: context.sources.remove(0) }
    }

    struct Followed {
        page: Reloadable<Option<Page>>,
        source: std::sync::Arc<exchange::ReloadableSource>,
    }

    impl Followed {
        /// Reads the file again and expects this page.
        fn check(&self, expected: Option<&str>) {
            self.source.refresh(self.source.location.read_content());
            let page = Option::as_ref(&self.page.load())
                .map(|page| page.response(None))
                .map(fixture::format_response);
            assert_eq!(page.as_deref(), expected);
        }
    }

    #[test]
    fn content_type_comes_from_extension_or_sniffing() {
        let folder = TempDir::new("types");
        folder.write("404.html", "gone");
        folder.write("500.json", "{}");
        folder.write("502", "<html>");
        let check =
            |pattern: &str, status, expected| load_page(&folder, pattern, status).check(expected);
        let html = "200\ncontent-type: text/html; charset=utf-8\ngone";
        check("{status}.html", StatusCode::NOT_FOUND, Some(html));
        let json = "200\ncontent-type: application/json\n{}";
        check("{originalStatus}.json", StatusCode::INTERNAL_SERVER_ERROR, Some(json));
        let guessed = "200\ncontent-type: text/html; charset=utf-8\n<html>";
        check("{status}", StatusCode::BAD_GATEWAY, Some(guessed));
        check("{status}.html", StatusCode::FORBIDDEN, None);
    }

    #[test]
    fn error_page_reloads_when_its_file_changes() {
        let folder = TempDir::new("changes");
        let page = load_page(&folder, "{status}.txt", StatusCode::NOT_FOUND);
        let told = |text: &str| format!("200\ncontent-type: text/plain; charset=utf-8\n{text}");
        page.check(None);
        folder.write("404.txt", "new");
        page.check(Some(&told("new")));
        folder.write("404.txt", vec![b'x'; PAGE_BYTES_MAX + 1]);
        page.check(Some(&told("new")));
        assert!(page.source.errors()[0].ends_with("404.txt: larger than 1 MiB"));
        std::fs::remove_file(folder.0.join("404.txt")).expect("the file");
        page.check(None);
        assert!(page.source.errors().is_empty());
    }

    #[test]
    fn large_pages_are_not_served() {
        let folder = TempDir::new("large");
        folder.write("404.txt", vec![b'x'; PAGE_BYTES_MAX]);
        folder.write("500.txt", vec![b'x'; PAGE_BYTES_MAX + 1]);
        let page = |status| load_page(&folder, "{status}.txt", status).page.load().is_some();
        assert!(page(StatusCode::NOT_FOUND));
        assert!(!page(StatusCode::INTERNAL_SERVER_ERROR));
    }
}
