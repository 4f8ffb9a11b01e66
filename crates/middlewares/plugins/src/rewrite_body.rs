//! `rewriteBody` and `themepark`: rewrite response bodies.
//!
//! Only text that may change is buffered, up to a size limit. Everything else is streamed.

use std::borrow::Cow;
use std::io::Read;
use std::sync::Arc;

use bytes::Bytes;
use config::dynamic as settings;
use exchange::{
    AsyncMiddleware, Body, BufferOutcome, CachedEtags, EtagSuffix, Exchange, LocalFuture,
    MiddlewareFlow, Preview, RangeGuard, Response, ResponsePhase, StageState, ready,
};
use flate2::bufread::GzDecoder;
use flate2::read::ZlibDecoder;
use go_compat::go_regex::{GoRegex, ReplacementTemplate};
use http::header::{
    ACCEPT_ENCODING, ACCEPT_RANGES, CONTENT_ENCODING, CONTENT_LENGTH, LAST_MODIFIED,
};
use http::{Method, StatusCode};

use crate::regexes::compile_pattern;

pub(crate) struct RewriteBody {
    changes: Arc<Changes>,
    content_types: Vec<String>,
    methods: Vec<String>,
    keeps_last_modified: bool,
}

enum Changes {
    Rewrites(Vec<(GoRegex, ReplacementTemplate)>),
    /// Inserts `text` in front of `anchor`.
    Insert {
        text: String,
        anchor: String,
    },
}

#[derive(Default)]
struct RequestState {
    cached_tags: CachedEtags,
    range: RangeGuard,
}

/// Maximum size of a body that is rewritten.
const BODY_BYTES_MAX: u64 = 16 << 20;
/// Larger bodies are rewritten off the workers.
const INLINE_BYTES_MAX: usize = 256 << 10;

impl RewriteBody {
    pub(crate) fn new(it: &settings::RewriteBody) -> Result<Self, String> {
        let rewrite = |rewrite: &settings::BodyRewriteRule| {
            let regex = compile_pattern(&rewrite.regex)?;
            let replacement = regex.compile_template(&rewrite.replacement);
            Ok((regex, replacement))
        };
        let rewrites = it.rewrites.iter().map(rewrite).collect::<Result<_, String>>()?;
        Ok(Self {
            changes: Arc::new(Changes::Rewrites(rewrites)),
            content_types: it
                .monitoring
                .types
                .iter()
                .map(|it| it.trim().to_ascii_lowercase())
                .collect(),
            methods: it.monitoring.methods.clone(),
            keeps_last_modified: it.last_modified,
        })
    }

    /// Creates a rewriter that injects a theme's stylesheets into pages.
    pub(crate) fn for_themepark(it: &settings::Themepark) -> Result<Self, String> {
        if it.app.is_empty() {
            return Err("missing app".to_owned());
        }
        let app = it.app.to_lowercase();
        let base = it.base_url.trim_end_matches('/');
        let theme = match it.theme.as_str() {
            "" | "base" => format!("{app}-base"),
            theme => theme.to_owned(),
        };
        let sheet = |path: String| {
            format!("<link rel=\"stylesheet\" type=\"text/css\" href=\"{base}/css/{path}.css\">")
        };
        let mut text = sheet(format!("base/{app}/{theme}"));
        for addon in it.addons.iter().filter(|addon| !addon.is_empty()) {
            let own = addon.starts_with(&format!("{app}-"));
            let addon = if own { addon.clone() } else { format!("{app}-{addon}") };
            text.push_str(&sheet(format!("addons/{app}/{addon}/{addon}")));
        }
        let in_body = matches!(&*app, "qbittorrent" | "vuetorrent" | "emby" | "jellyfin");
        let before = match it.target.as_str() {
            "" if in_body || app.ends_with("arr") => "</body>",
            "" => "</head>",
            target => target,
        };
        Ok(Self {
            changes: Arc::new(Changes::Insert { text, anchor: before.to_owned() }),
            content_types: vec!["text/html".to_owned()],
            methods: vec!["GET".to_owned()],
            keeps_last_modified: false,
        })
    }

    fn applies_to_method(&self, method: &Method) -> bool {
        let is_it = |it: &String| it == "*" || it.eq_ignore_ascii_case(method.as_str());
        *method == Method::HEAD || self.methods.iter().any(is_it)
    }

    /// Returns `true` if the response is eligible for rewriting.
    fn is_rewritable(&self, response: &Response) -> bool {
        let is_too_large =
            RangeGuard::complete_length(response).is_some_and(|it| it > BODY_BYTES_MAX);
        if response.upgrade.is_some() || is_too_large {
            return false;
        }
        let essence = String::from_utf8_lossy(response.headers.media_type()).to_ascii_lowercase();
        // An event stream never ends, so it cannot be buffered.
        essence != "text/event-stream"
            && self.content_types.iter().any(|it| *it == essence || it == "*" && is_text(&essence))
    }

    /// Returns `true` if the response has changed.
    async fn rewrite(&self, response: &mut Response) -> bool {
        let encoding =
            response.headers.get(CONTENT_ENCODING).map(|it| it.as_bytes().to_ascii_lowercase());
        let encoding = match encoding.as_deref() {
            None | Some(b"" | b"identity") => Encoding::None,
            Some(b"gzip" | b"x-gzip") => Encoding::Gzip,
            Some(b"deflate") => Encoding::Deflate,
            Some(_) => return false,
        };
        let body = match response.body.take() {
            Body::Empty => {
                self.invalidate_body_headers(response);
                return true;
            }
            body => body,
        };
        let body = match body.buffer(BODY_BYTES_MAX).await {
            Ok(BufferOutcome::Whole(body)) => body,
            Ok(BufferOutcome::TooLarge(body)) => {
                response.body = body;
                return false;
            }
            Err(_) => {
                // A truncated body must not look complete.
                *response = Response::error(StatusCode::BAD_GATEWAY, "Bad Gateway");
                return true;
            }
        };
        let changed = if body.len() <= INLINE_BYTES_MAX {
            self.changes.apply(&body, encoding)
        } else {
            let (changes, body) = (Arc::clone(&self.changes), body.clone());
            let changing = tasks::spawn_blocking(move || changes.apply(&body, encoding));
            changing.await.ok().flatten()
        };
        let Some(changed) = changed else {
            response.body = Body::Full(body);
            return false;
        };
        response.headers.remove(CONTENT_ENCODING);
        self.invalidate_body_headers(response);
        response.body = Body::Full(changed);
        true
    }

    /// Removes or weakens the headers that describe the upstream's body.
    fn invalidate_body_headers(&self, response: &mut Response) {
        response.headers.remove(CONTENT_LENGTH);
        response.headers.remove(ACCEPT_RANGES);
        if !self.keeps_last_modified {
            response.headers.remove(LAST_MODIFIED);
        }
        EtagSuffix::REWRITTEN.derive(&mut response.headers);
    }
}

#[derive(Clone, Copy)]
enum Encoding {
    None,
    Gzip,
    Deflate,
}

fn is_text(essence: &str) -> bool {
    let (kind, subtype) = essence.split_once('/').unwrap_or((essence, ""));
    // Responses without a content type are usually text.
    kind.is_empty()
        || kind == "text"
        || subtype.ends_with("+json")
        || subtype.ends_with("+xml")
        || matches!(
            subtype,
            "json" | "javascript" | "x-javascript" | "ecmascript" | "xml" | "manifest"
        )
}

impl Changes {
    /// Rewrites a body. Returns `None` if nothing changes.
    fn apply(&self, body: &Bytes, encoding: Encoding) -> Option<Bytes> {
        let mut decoded = Vec::new();
        let body: &[u8] = match encoding {
            Encoding::None => body,
            Encoding::Gzip => read_gzip(body, &mut decoded)?,
            Encoding::Deflate => read_limited(ZlibDecoder::new(&**body), &mut decoded)?,
        };
        let (text, is_utf8) = match std::str::from_utf8(body) {
            Ok(text) => (Cow::Borrowed(text), true),
            // Decode as Latin-1, which is lossless.
            Err(_) => (Cow::Owned(body.iter().map(|byte| char::from(*byte)).collect()), false),
        };
        let mut changed: Option<String> = None;
        match self {
            Self::Rewrites(rewrites) => {
                for (regex, replacement) in rewrites {
                    let text = changed.as_deref().unwrap_or(&text);
                    changed = regex.replace_all_compiled(text, replacement).or(changed);
                }
            }
            Self::Insert { text: inserted, anchor } => {
                let place =
                    if anchor == "</head>" { text.find(anchor) } else { text.rfind(anchor) };
                changed = place.map(|at| [&text[..at], inserted, &text[at..]].concat());
            }
        }
        let changed = changed?;
        Some(if is_utf8 {
            changed.into()
        } else {
            changed
                .chars()
                .flat_map(|letter| match u8::try_from(letter) {
                    Ok(byte) => vec![byte],
                    Err(_) => letter.to_string().into_bytes(),
                })
                .collect()
        })
    }
}

/// Decodes all members. Bytes after the last one, such as a script's stray newline, are ignored.
fn read_gzip<'a>(mut rest: &[u8], decoded: &'a mut Vec<u8>) -> Option<&'a [u8]> {
    const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
    loop {
        read_limited(GzDecoder::new(&mut rest), decoded)?;
        if !rest.starts_with(&GZIP_MAGIC) {
            return Some(decoded.as_slice());
        }
    }
}

fn read_limited(source: impl Read, decoded: &mut Vec<u8>) -> Option<&[u8]> {
    let room = BODY_BYTES_MAX.saturating_sub(decoded.len() as u64);
    source.take(room + 1).read_to_end(decoded).ok()?;
    (decoded.len() as u64 <= BODY_BYTES_MAX).then_some(decoded)
}

impl AsyncMiddleware for RewriteBody {
    fn on_request<'a>(
        &'a self,
        exchange: &'a mut Exchange,
        state: &'a mut StageState,
    ) -> LocalFuture<'a, MiddlewareFlow> {
        let request = &mut exchange.request;
        let cached_tags = EtagSuffix::REWRITTEN.restore(&mut request.headers);
        let mut range = RangeGuard::default();
        if self.applies_to_method(&request.method) && request.upgrade().is_none() {
            // Earlier middlewares may compress the rewritten body.
            request.headers.remove(ACCEPT_ENCODING);
            range = RangeGuard::new(request);
        }
        if !cached_tags.is_empty() || range.is_active() {
            *state = Some(Box::new(RequestState { cached_tags, range }));
        }
        ready(MiddlewareFlow::Continue)
    }

    fn on_response<'a>(
        &'a self,
        exchange: &'a mut Exchange,
        state: &'a mut StageState,
    ) -> LocalFuture<'a, MiddlewareFlow> {
        Box::pin(async move {
            let mut empty = RequestState::default();
            let state = state.as_mut().and_then(|state| state.downcast_mut()).unwrap_or(&mut empty);
            EtagSuffix::REWRITTEN
                .derive_if_needed(&mut exchange.response, Some(&state.cached_tags));
            let is_rewritable = self.applies_to_method(&exchange.request.method)
                && self.is_rewritable(&exchange.response);
            if let Some(flow) =
                state.range.on_partial_response(&mut ResponsePhase::new(exchange), is_rewritable)
            {
                return flow;
            }
            if is_rewritable && self.rewrite(&mut exchange.response).await {
                return MiddlewareFlow::Continue;
            }
            state.range.on_unchanged_response(&mut ResponsePhase::new(exchange))
        })
    }

    fn preview(&self, _scratch: &mut Exchange) -> Preview {
        let types = self.content_types.join(", ").replace('*', "all text");
        Preview::pass(format!("rewrites responses of {types}"))
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use flate2::Compression;
    use flate2::write::GzEncoder;
    use http::HeaderValue;

    use super::*;

    fn rewrites(rules: &[(&str, &str)]) -> Changes {
        let rule = |(regex, replacement): &(&str, &str)| {
            let regex = compile_pattern(regex).expect("an expression");
            let replacement = regex.compile_template(replacement);
            (regex, replacement)
        };
        Changes::Rewrites(rules.iter().map(rule).collect())
    }

    fn check(changes: &Changes, body: &[u8], expected: Option<&[u8]>) {
        let changed = changes.apply(&body.to_vec().into(), Encoding::None);
        assert_eq!(changed.as_deref(), expected);
    }

    #[test]
    fn server_sent_events_are_not_rewritten() {
        let mut rewrite = RewriteBody::new(&settings::RewriteBody::default()).expect("settings");
        rewrite.content_types = vec!["*".to_owned()];
        let check = |content_type: &'static str, may_change: bool| {
            let mut response = Response::new(StatusCode::OK);
            let value = HeaderValue::from_bytes(content_type.as_bytes()).expect("a value");
            response.headers.insert(http::header::CONTENT_TYPE, value);
            assert_eq!(rewrite.is_rewritable(&response), may_change, "{content_type}");
        };
        check("text/css", true);
        check("text/event-stream; charset=utf-8", false);
        check("Text/Event-Stream; name=\"é\"", false);
    }

    #[test]
    fn rewrites_apply_in_order_to_non_utf8_and_gzip_bodies() {
        let changes = rewrites(&[("a(.)", "b$1"), ("bc", "d")]);
        check(&changes, b"ac ax", Some(b"d bx"));
        check(&changes, b"none", None);
        check(&changes, b"\xe4 ac \xff", Some(b"\xe4 d \xff"));
        let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
        gzip.write_all(b"ac").expect("memory");
        let gzip = gzip.finish().expect("memory").into();
        assert_eq!(changes.apply(&gzip, Encoding::Gzip).as_deref(), Some(&b"d"[..]));
        assert_eq!(changes.apply(&gzip, Encoding::Deflate), None);
    }

    #[test]
    fn all_members_of_a_gzip_body_are_rewritten() {
        let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
        gzip.write_all(b"ac").expect("memory");
        let members: Bytes = gzip.finish().expect("memory").repeat(2).into();
        let changed = rewrites(&[("a", "b")]).apply(&members, Encoding::Gzip);
        assert_eq!(changed.as_deref(), Some(&b"bcbc"[..]));
        let with_newline = [&members[..], &b"\n"[..]].concat().into();
        assert_eq!(rewrites(&[("a", "b")]).apply(&with_newline, Encoding::Gzip), changed);
    }
}
