//! hot path
//!
//! The service: answers from memory what is known, and has threads look for the rest.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use config::dynamic::Files as Settings;
use exchange::header_names::X_FORWARDED_PREFIX;
use exchange::{
    CgiScript, Exchange, InternalService, LocalFuture, Preview, Request, Response, Target, ready,
};
use http::StatusCode;
use http::header::{CONTENT_TYPE, HeaderValue, LOCATION};
use telemetry::Reason;
use tokio::sync::Semaphore;

use crate::answer::error;
use crate::encodings::Accepted;
use crate::search::{Answer, Known, Outcome, Search};

/// Serves the files of a folder.
pub struct FileService {
    search: Arc<Search>,
    began: Instant,
    /// Threads that look for files. Those of a disk that does not answer leave the others alone.
    turns: Arc<Semaphore>,
}

/// How long what is known of a path counts.
const KNOWN_MS: u64 = 1000;
const THREADS_MAX: usize = 32;

impl FileService {
    /// # Errors
    /// If the settings can serve nothing.
    pub fn new(settings: &Settings) -> Result<Self, String> {
        let search = Arc::new(Search::new(settings)?);
        Ok(Self { search, began: Instant::now(), turns: Arc::new(Semaphore::new(THREADS_MAX)) })
    }

    fn accepted(&self, request: &Request) -> Accepted {
        match self.search.is_negotiated() {
            true => Accepted::new(&request.headers),
            false => Accepted::default(),
        }
    }

    fn milliseconds(&self, now: Instant) -> u64 {
        now.saturating_duration_since(self.began).as_millis() as u64
    }

    /// Answers from memory. One request a second is not, and looks whether the file is still the same.
    fn remembered(&self, exchange: &mut Exchange) -> Option<Response> {
        let request = &exchange.request;
        let known = self.search.known(asked(request))?;
        if let Known { answer: Answer::File(found), .. } = &*known {
            found.choose(self.accepted(request)).1.content.as_ref()?;
        }
        let (now, looked) =
            (self.milliseconds(exchange.started), known.looked.load(Ordering::Relaxed));
        let is_due = now >= looked + KNOWN_MS;
        let order = Ordering::Relaxed;
        if is_due && known.looked.compare_exchange(looked, now, order, order).is_ok() {
            return None;
        }
        Some(match &known.answer {
            Answer::File(found) => found.choose(self.accepted(request)).1.answer(request, None),
            Answer::Script(script) => run(&mut exchange.request, script),
        })
    }

    async fn look(&self, exchange: &mut Exchange) -> Response {
        let request = &exchange.request;
        let (search, path) = (Arc::clone(&self.search), asked(request).to_owned());
        let (accepted, now) = (self.accepted(request), self.milliseconds(exchange.started));
        let Ok(turn) = Arc::clone(&self.turns).acquire_owned().await else {
            return error(StatusCode::INTERNAL_SERVER_ERROR);
        };
        let looking = tokio::task::spawn_blocking(move || {
            // The turn goes along: a client that leaves does not wake a disk.
            let _turn = turn;
            search.look(&path, accepted, now)
        });
        match looking.await {
            Ok(Outcome::Script(script)) => run(&mut exchange.request, &script),
            Ok(outcome) => answer(request, accepted, outcome),
            Err(_) => error(StatusCode::INTERNAL_SERVER_ERROR),
        }
    }
}

impl InternalService for FileService {
    fn respond<'a>(&'a self, exchange: &'a mut Exchange) -> LocalFuture<'a, Response> {
        if let Some(notes) = &mut exchange.request.notes {
            notes.script = None;
        }
        match self.remembered(exchange) {
            Some(response) => ready(response),
            None => Box::pin(self.look(exchange)),
        }
    }

    fn kind(&self) -> &'static str {
        "files"
    }

    fn reason(&self) -> Reason {
        Reason::NoFile
    }

    fn script(&self, exchange: &Exchange) -> Option<Arc<CgiScript>> {
        match self.search.find(asked(&exchange.request), Accepted::default()) {
            Outcome::Script(script) => Some(script),
            _ => None,
        }
    }

    fn preview(&self, exchange: &Exchange) -> Option<Preview> {
        let accepted = self.accepted(&exchange.request);
        let outcome = self.search.find(asked(&exchange.request), accepted);
        let folder = self.search.folder().path().display();
        let words = match &outcome {
            Outcome::File(found, _) => format!("the file {} of {folder}", found.path),
            Outcome::Script(script) => format!("the script {} of {folder}", script.name),
            Outcome::Folder => "the path of a folder ends with a slash".to_owned(),
            Outcome::Page(_) => format!("a list of files in {folder}"),
            Outcome::Missing => format!("{folder} has no such file"),
            Outcome::Forbidden => format!("a file in {folder} cannot be read"),
            Outcome::Bare => format!("a folder in {folder} has no index"),
        };
        Some(Preview::answers(answer(&exchange.request, accepted, outcome), words))
    }
}

fn answer(request: &Request, accepted: Accepted, outcome: Outcome) -> Response {
    match outcome {
        Outcome::File(found, file) => found.choose(accepted).1.answer(request, file),
        // Without a server that runs it, a script is no answer.
        Outcome::Script(_) => error(StatusCode::NOT_FOUND),
        Outcome::Folder => with_slash(request),
        Outcome::Page(page) => {
            let mut response = Response::bare(StatusCode::OK, page);
            let html = HeaderValue::from_static("text/html; charset=utf-8");
            response.headers.insert(CONTENT_TYPE, html);
            response
        }
        Outcome::Missing => error(StatusCode::NOT_FOUND),
        Outcome::Forbidden | Outcome::Bare => error(StatusCode::FORBIDDEN),
    }
}

/// Leaves the answer to a server that runs the script.
fn run(request: &mut Request, script: &Arc<CgiScript>) -> Response {
    request.notes.get_or_insert_default().script = Some(Arc::clone(script));
    Response::default()
}

/// The escaped path that is asked for. Where middlewares took all of it off, the client knows whether it ended with a
/// slash.
fn asked(request: &Request) -> &str {
    match stripped(request) {
        Some(prefix) if !prefix.ends_with('/') => "",
        _ => request.resolved().map_or_else(|| request.path(), Target::path),
    }
}

/// What was taken off a path of which nothing is left.
fn stripped(request: &Request) -> Option<&str> {
    let prefixes = request.headers.get_all(X_FORWARDED_PREFIX);
    prefixes.last().filter(|_| request.has_empty_path)?.to_str().ok()
}

/// Sends a client to the path with a slash at the end. The location is relative: middlewares may have changed the
/// beginning of the path, and the client knows it.
fn with_slash(request: &Request) -> Response {
    let path = stripped(request).unwrap_or_else(|| request.path());
    let name = path.rsplit('/').next().unwrap_or_default();
    let query = request.query().map(|query| format!("?{query}")).unwrap_or_default();
    let mut response = Response::status_only(StatusCode::MOVED_PERMANENTLY);
    if let Ok(location) = HeaderValue::try_from(format!("./{name}/{query}")) {
        response.headers.insert(LOCATION, location);
    }
    response
}

#[cfg(test)]
mod tests;
