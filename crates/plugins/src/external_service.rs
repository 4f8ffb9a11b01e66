//! Services that middlewares ask about requests, and how they fare.

use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use client::{Scheme, Url};
use config::dynamic::ClientTls;
use exchange::{
    Authority, Body, BodyError, Buffered, BuildContext, Connection, Exchange, Kept, OwnServer,
    Request, Response, ServiceHandle, ServiceStatus, Target, Upstreams,
};
use http::header::{CONTENT_TYPE, HeaderValue};
use http::{Method, StatusCode};
use serde::Serialize;
use telemetry::Reason;

/// A service at a URL.
pub(crate) struct ExternalService {
    service: ServiceHandle,
    authority: Authority,
    /// Stands before the path of each question.
    base: String,
    timeout: Duration,
    state: Arc<State>,
}

/// What all middlewares share that ask the same service.
struct State {
    /// Such as `Pangolin at pangolin:3001`.
    name: String,
    status: ServiceStatus,
}

impl Kept for State {
    fn statuses(&self) -> Vec<&ServiceStatus> {
        vec![&self.status]
    }
}

/// Why there is no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NoAnswer {
    Unreachable,
    Late,
    /// It is too long, or ends before its end.
    Broken,
    /// The client does not wait for it.
    ClientGone,
}

/// A whole answer.
pub(crate) struct Answer {
    /// Its body is empty here.
    pub(crate) response: Response,
    pub(crate) body: Bytes,
}

impl ExternalService {
    /// `kind` says what it is, such as `Pangolin`.
    pub(crate) fn new(
        kind: &str,
        url: &str,
        tls: Option<ClientTls>,
        timeout: Duration,
        context: &mut dyn BuildContext,
    ) -> Result<Self, String> {
        let wrong = |error: &str| format!("{kind}: {url:?}: {error}");
        let url: Url = url.parse().map_err(|error: client::Error| wrong(&error.to_string()))?;
        let scheme = match url.scheme {
            Scheme::Http => "http",
            Scheme::Https => "https",
            _ => return Err(wrong("it must begin with http:// or https://")),
        };
        let authority = url.authority();
        let server = OwnServer { url: format!("{scheme}://{authority}"), tls, timeout };
        let service = context.own_server(&server).map_err(|error| wrong(&error))?;
        let name = format!("{kind} at {authority}");
        let make = || Ok(State { name: name.clone(), status: ServiceStatus::default() });
        let state = context.shared(&name, make)?;
        let host = HeaderValue::from_str(&authority).map_err(|_| wrong("invalid host"))?;
        let base = url.path_and_query.path().trim_end_matches('/').to_owned();
        Ok(Self { service, authority: Authority::new(host), base, timeout, state })
    }

    /// Makes a question. `target` is a path below that of the service, with a query that is escaped.
    pub(crate) fn question(&self, method: Method, target: &str) -> Request {
        let target = format!("{}{target}", self.base);
        // Only a target that no URL can have is none.
        let target = Target::try_from(target).unwrap_or_else(|_| Target::known("/".into(), 1));
        Request::new(method, target, self.authority.clone())
    }

    /// Makes a question with a body of JSON.
    pub(crate) fn json(&self, target: &str, body: &impl Serialize) -> Request {
        let mut request = self.question(Method::POST, target);
        request.headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        request.body = Body::Full(serde_json::to_vec(body).unwrap_or_default().into());
        request
    }

    /// Asks, and reads the answer, of which there may be so many bytes.
    pub(crate) async fn ask(
        &self,
        exchange: &Exchange,
        question: Request,
        bytes_max: u64,
    ) -> Result<Answer, NoAnswer> {
        self.ask_for(&*exchange.upstreams, &exchange.connection, question, bytes_max).await
    }

    /// The same, for who outlives the exchange.
    pub(crate) async fn ask_for(
        &self,
        upstreams: &dyn Upstreams,
        connection: &Rc<Connection>,
        question: Request,
        bytes_max: u64,
    ) -> Result<Answer, NoAnswer> {
        let asking = async {
            let mut response = self.call(upstreams, connection, question).await?;
            match response.body.take().buffer(bytes_max).await {
                Ok(Buffered::Whole(body)) => Ok(Answer { response, body }),
                Ok(Buffered::TooLarge(_)) => Err(NoAnswer::Broken),
                Err(BodyError::TimedOut) => Err(NoAnswer::Late),
                Err(_) => Err(NoAnswer::Broken),
            }
        };
        self.in_time(asking).await
    }

    async fn in_time<T>(
        &self,
        asking: impl Future<Output = Result<T, NoAnswer>>,
    ) -> Result<T, NoAnswer> {
        let answer = tokio::time::timeout(self.timeout, asking).await;
        let answer = answer.unwrap_or(Err(NoAnswer::Late));
        match &answer {
            Ok(_) | Err(NoAnswer::ClientGone) => {}
            Err(NoAnswer::Unreachable) => self.trouble("cannot be reached", ""),
            Err(NoAnswer::Late) => self.trouble("does not answer in time", ""),
            Err(NoAnswer::Broken) => self.trouble("gives answers that are broken", ""),
        }
        answer
    }

    async fn call(
        &self,
        upstreams: &dyn Upstreams,
        connection: &Rc<Connection>,
        question: Request,
    ) -> Result<Response, NoAnswer> {
        let calling = upstreams.call(&self.service, connection, question);
        calling.await.map_err(|failure| match failure.reason {
            Reason::ClientGone | Reason::ClientMalformed => NoAnswer::ClientGone,
            Reason::ClientTimeout | Reason::RequestBodyTooLarge => NoAnswer::ClientGone,
            Reason::ConnectTimeout | Reason::ResponseHeaderTimeout => NoAnswer::Late,
            _ => NoAnswer::Unreachable,
        })
    }

    /// Takes note of what is wrong with the service: words that follow its name.
    pub(crate) fn trouble(&self, what: &str, hint: &'static str) {
        let State { name, status } = &*self.state;
        status.note(SystemTime::now(), format!("{name} {what}"), hint);
    }

    /// Takes note of an answer that is none.
    pub(crate) fn answers(&self, status: StatusCode) {
        self.trouble(&format!("answers {}", status.as_u16()), "");
    }

    /// Takes note that the service does what it should.
    pub(crate) fn is_well(&self) {
        self.state.status.is_well();
    }
}
