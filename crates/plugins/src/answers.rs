//! `statiq`, `maintenance` and `modsecurity`: answer in the place of the server.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use config::dynamic as settings;
use exchange::header_names::read_value;
use exchange::{
    AsyncMiddleware, Body, BuildContext, Built, Exchange, Flow, InternalService, Live, LocalFuture,
    Location, Middleware, Phases, Preview, Response, Stage, StageState,
};
use files::FileService;
use files::spool::body_prefix;
use http::StatusCode;
use http::header::{CACHE_CONTROL, CONTENT_LENGTH, CONTENT_TYPE, HOST, HeaderValue};

use crate::asked::{Asked, NoAnswer};
use crate::offenders::{Offenders, Terms};
use crate::source::peer;
use crate::status;

pub(crate) struct Statiq {
    files: FileService,
    missing: Option<FileService>,
    /// By the ends of names; an empty one stands for all others.
    cache_control: Vec<(String, HeaderValue)>,
    /// Files that also answer under other paths than their own.
    pages: Vec<String>,
}

impl Statiq {
    pub(crate) fn new(it: &settings::Statiq) -> Result<Self, String> {
        let page = |name: &str| format!("/{}", name.trim_start_matches('/'));
        let mut files = settings::Files {
            root: it.root.to_string(),
            index: it.index_files.clone(),
            listing: it.enable_directory_listing,
            ..settings::Files::default()
        };
        if it.spa_mode {
            files.try_files = vec!["{path}".to_owned(), page(&it.spa_index)];
        }
        let missing = settings::Files {
            root: it.root.to_string(),
            try_files: vec![page(&it.error_page_404)],
            ..settings::Files::default()
        };
        let missing = Some(missing).filter(|_| !it.error_page_404.is_empty());
        let rule = |(end, value): (&String, &String)| {
            let end = if end == "*" { String::new() } else { end.to_lowercase() };
            Ok((end, read_value("Cache-Control", value)?))
        };
        let mut cache_control =
            it.cache_control.iter().map(rule).collect::<Result<Vec<_>, String>>()?;
        cache_control.sort_by_key(|(end, _)| std::cmp::Reverse(end.len()));
        Ok(Self {
            files: FileService::new(&files)?,
            missing: missing.map(|files| FileService::new(&files)).transpose()?,
            cache_control,
            pages: it
                .index_files
                .iter()
                .chain([&it.spa_index])
                .map(|it| it.to_lowercase())
                .collect(),
        })
    }

    async fn answer(&self, exchange: &mut Exchange) -> Response {
        let mut response = self.files.respond(exchange).await;
        if response.status == StatusCode::NOT_FOUND
            && let Some(missing) = &self.missing
        {
            response = missing.respond(exchange).await;
            if response.status.is_success() {
                response.status = StatusCode::NOT_FOUND;
            }
        }
        if response.status.is_success()
            && let Some(value) = self.cache_control(exchange.request.path(), &response)
        {
            response.headers.insert(CACHE_CONTROL, value.clone());
        }
        response
    }

    /// Finds the rule for the file that is served. A page whose path does not end like one is that of a folder, or of an
    /// application in the browser.
    fn cache_control(&self, path: &str, response: &Response) -> Option<&HeaderValue> {
        let path = path.to_ascii_lowercase();
        let content_type = response.headers.get(CONTENT_TYPE).map_or(&b""[..], |it| it.as_bytes());
        let is_other = content_type.starts_with(b"text/html")
            && !path.ends_with("html")
            && !path.ends_with("htm");
        let is_of = |end: &str| match is_other {
            true => end.is_empty() || self.pages.iter().any(|page| page.ends_with(end)),
            false => path.ends_with(end),
        };
        self.cache_control.iter().find(|(end, _)| is_of(end)).map(|(_, value)| value)
    }
}

impl AsyncMiddleware for Statiq {
    fn on_request<'a>(
        &'a self,
        exchange: &'a mut Exchange,
        _state: &'a mut StageState,
    ) -> LocalFuture<'a, Flow> {
        Box::pin(async move { Flow::respond(self.answer(exchange).await) })
    }

    fn phases(&self) -> Phases {
        Phases::Request
    }

    fn preview(&self, scratch: &mut Exchange) -> Preview {
        self.files.preview(scratch).unwrap_or_else(|| Preview::may_pass("serves a file"))
    }
}

/// Builds `maintenance`. Switched off, it is none at all.
pub(crate) fn maintenance(
    name: &Arc<str>,
    settings: &settings::Maintenance,
    context: &mut dyn BuildContext,
) -> Result<Built, String> {
    if !settings.enabled {
        return Ok(Built::Chain(Vec::new()));
    }
    Ok(Built::Stage(Stage::new(name, Maintenance::new(settings, context)?)))
}

struct Maintenance {
    page: Live<Bytes>,
    /// Whether the file is there that switches it on.
    trigger: Option<Live<bool>>,
    status: StatusCode,
    content_type: HeaderValue,
}

impl Maintenance {
    fn new(it: &settings::Maintenance, context: &mut dyn BuildContext) -> Result<Self, String> {
        let name = it.filename.clone();
        let parse = move |content: io::Result<Bytes>, _: Option<&Bytes>, _: &mut Vec<String>| {
            content.map_err(|error| format!("filename: {name}: {error}"))
        };
        let page = context.live("filename", Location::File(it.filename.as_str().into()), parse)?;
        let trigger = match it.trigger_filename.as_str() {
            "" => None,
            file => {
                let is_there =
                    |content: io::Result<Bytes>, _: Option<&bool>, _: &mut Vec<String>| {
                        Ok(!content.is_err_and(|error| error.kind() == io::ErrorKind::NotFound))
                    };
                Some(context.live("triggerFilename", Location::File(file.into()), is_there)?)
            }
        };
        Ok(Self {
            page,
            trigger,
            status: status(it.http_response_code)?,
            content_type: read_value("Content-Type", &it.http_content_type)?,
        })
    }
}

impl Middleware for Maintenance {
    fn on_request(&self, _exchange: &mut Exchange, _state: &mut StageState) -> Flow {
        if self.trigger.as_ref().is_some_and(|trigger| !**trigger.load()) {
            return Flow::Continue;
        }
        let mut response = Response::bare(self.status, Bytes::clone(&self.page.load()));
        response.headers.insert(CONTENT_TYPE, self.content_type.clone());
        Flow::respond(response)
    }

    fn phases(&self) -> Phases {
        Phases::Request
    }

    fn preview(&self, scratch: &mut Exchange) -> Preview {
        Preview::of(self, scratch)
    }
}

pub(crate) struct Modsecurity {
    firewall: Asked,
    /// Who has had too many bad requests.
    jail: Option<(Terms, Arc<Offenders>)>,
}

/// What of a body the firewall looks at.
const BODY_BYTES_MAX: u64 = 16 << 20;
const ANSWER_BYTES_MAX: u64 = 1 << 20;

impl Modsecurity {
    pub(crate) fn new(
        name: &str,
        it: &settings::Modsecurity,
        context: &mut dyn BuildContext,
    ) -> Result<Self, String> {
        if it.mod_security_url.is_empty() {
            return Err("modSecurityUrl cannot be empty".to_owned());
        }
        let timeout = Duration::from_millis(it.timeout_millis.max(1).unsigned_abs());
        let seconds = |seconds: i64| Duration::from_secs(u64::try_from(seconds).unwrap_or(0));
        let jail = match it.jail_enabled {
            false => None,
            true => {
                let terms = Terms {
                    max: it.bad_requests_threshold_count,
                    count_for: seconds(it.bad_requests_threshold_period_secs),
                    banned_for: seconds(it.jail_time_duration_secs),
                };
                Some((terms, Offenders::of("modsecurity", name, context)?))
            }
        };
        Ok(Self {
            firewall: Asked::new("The firewall", &it.mod_security_url, None, timeout, context)?,
            jail,
        })
    }

    async fn judge(&self, exchange: &mut Exchange) -> Flow {
        let client = peer(exchange);
        if self.jail.as_ref().is_some_and(|(_, jail)| jail.is_banned(client, exchange.started)) {
            return Flow::respond(Response::error(
                StatusCode::TOO_MANY_REQUESTS,
                "Too Many Requests",
            ));
        }
        let mut body = Body::Empty;
        if !exchange.request.body.is_empty() {
            match body_prefix(exchange.request.body.take(), BODY_BYTES_MAX).await {
                Ok((part, whole)) => {
                    exchange.request.body = whole;
                    exchange.request.expects_continue = false;
                    body = part.body();
                }
                Err(_) => return Flow::respond(Response::error(StatusCode::BAD_GATEWAY, "")),
            }
        }
        let request = &exchange.request;
        let mut question = self.firewall.question(request.method.clone(), request.target.as_str());
        question.headers = request.headers.clone();
        question.headers.remove(HOST);
        question.headers.remove(CONTENT_LENGTH);
        question.authority = request.authority.clone();
        question.body = body;
        let answer = match self.firewall.ask(exchange, question, ANSWER_BYTES_MAX).await {
            Ok(answer) => answer,
            Err(NoAnswer::ClientGone) => {
                return Flow::respond(Response::new(StatusCode::BAD_REQUEST));
            }
            Err(_) => return Flow::respond(Response::new(StatusCode::BAD_GATEWAY)),
        };
        self.firewall.is_well();
        if answer.response.status.as_u16() < 400 {
            return Flow::Continue;
        }
        // Other statuses say that the firewall is not well, for which no client can help.
        if let Some((terms, jail)) = &self.jail
            && answer.response.status == StatusCode::FORBIDDEN
        {
            jail.count(client, exchange.started, terms);
        }
        let mut response = Response::bare(answer.response.status, answer.body);
        if let Some(content_type) = answer.response.headers.get(CONTENT_TYPE) {
            response.headers.insert(CONTENT_TYPE, content_type.clone());
        }
        Flow::respond(response)
    }
}

impl AsyncMiddleware for Modsecurity {
    fn on_request<'a>(
        &'a self,
        exchange: &'a mut Exchange,
        _state: &'a mut StageState,
    ) -> LocalFuture<'a, Flow> {
        Box::pin(self.judge(exchange))
    }

    fn phases(&self) -> Phases {
        Phases::Request
    }

    fn preview(&self, _scratch: &mut Exchange) -> Preview {
        Preview::may_pass("asks a firewall, which is not done here")
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::fixture::{self, Answers};

    #[tokio::test]
    async fn the_file_decides_how_long_it_is_cached() {
        let folder = std::env::temp_dir().join(format!("statiq-{}", std::process::id()));
        fs::create_dir_all(&folder).expect("a folder");
        for name in ["index.html", "a.css"] {
            fs::write(folder.join(name), "a").expect("a file");
        }
        let rules = [(".html", "no-cache"), (".css", "max-age=9"), ("*", "max-age=1")];
        let settings = settings::Statiq {
            root: folder.to_string_lossy().into_owned().into(),
            spa_mode: true,
            cache_control: rules.map(|(end, value)| (end.to_owned(), value.to_owned())).into(),
            ..settings::Statiq::default()
        };
        let statiq = Statiq::new(&settings).expect("settings");
        let paths = ["/", "/index.html", "/a.css", "/cart", "/gone.css"];
        let mut told = Vec::new();
        for path in paths {
            let mut exchange = fixture::exchange("192.0.2.7", path, &[], Answers(200, ""));
            let response = statiq.answer(&mut exchange).await;
            let value = response.headers.get(CACHE_CONTROL).expect("a rule for all");
            told.push(value.to_str().expect("a text").to_owned());
        }
        fs::remove_dir_all(&folder).expect("its end");
        assert_eq!(told, ["no-cache", "no-cache", "max-age=9", "no-cache", "no-cache"]);
    }

    /// Asks a firewall that answers so, which jails clients after one bad request. Gives the status of the second answer.
    async fn second(status: u16) -> u16 {
        let mut answers = Answers(status, "");
        let settings = settings::Modsecurity {
            mod_security_url: "http://waf".to_owned(),
            jail_enabled: true,
            bad_requests_threshold_count: 1,
            ..settings::Modsecurity::default()
        };
        let firewall = Modsecurity::new("m", &settings, &mut answers).expect("settings");
        let mut exchange = fixture::exchange("192.0.2.7", "/", &[], answers);
        drop(firewall.judge(&mut exchange).await);
        match firewall.judge(&mut exchange).await {
            Flow::Respond(response) => response.status.as_u16(),
            _ => 0,
        }
    }

    #[tokio::test]
    async fn nobody_is_jailed_for_a_firewall_that_is_not_well() {
        assert_eq!(second(403).await, 429);
        assert_eq!(second(503).await, 503);
    }
}
