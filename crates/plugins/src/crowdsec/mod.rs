//! `crowdsec`: refuses whom CrowdSec has banned.
//!
//! Most requests cost a look into a list in memory. [`local_api`] keeps it current, and [`firewall`] looks at whole
//! requests, where that is wanted.

mod captcha;
mod central_api;
mod decisions;
mod firewall;
mod local_api;
mod settings;
mod stream;
mod wants;
mod whole;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use exchange::IpRanges;
use exchange::{
    AsyncMiddleware, Exchange, Flow, Live, LocalFuture, Phases, Preview, Response, StageState,
    ready,
};
use http::header::{HeaderName, HeaderValue, USER_AGENT};
use http::{Method, StatusCode};

use self::captcha::Captcha;
use self::decisions::Verdict;
use self::firewall::{Firewall, Refusal};
use self::local_api::{Key, LocalApi, Patience, answer};
use self::wants::Want;
use crate::external_service::ExternalService;
use crate::page::{Fields, Page};
use crate::redirect_back::back;
use crate::source::Source;

pub(crate) use self::settings::build;

pub(crate) struct Crowdsec {
    source: Source,
    trusted: IpRanges,
    api: Arc<LocalApi>,
    /// Counts for as long as it is here.
    _want: Arc<Want>,
    mode: Mode,
    firewall: Option<Firewall>,
    captcha: Option<Captcha>,
    refusal: Refused,
}

/// How an address is judged.
enum Mode {
    /// By the list.
    List {
        /// How long requests wait for the first one.
        waits: Option<Duration>,
        patience: Patience,
    },
    /// By a question, whose answer counts for so many seconds.
    Ask { asked: ExternalService, key: Key, seconds: u32 },
    /// Not at all.
    FirewallOnly,
}

/// How a refusal looks.
struct Refused {
    status: StatusCode,
    page: Option<Live<Page>>,
    /// Says `ban` or `captcha`.
    header: Option<HeaderName>,
    /// The header of the request with `.TraceID`.
    trace: Option<HeaderName>,
}

/// Why a client is refused, as pages say it.
#[derive(Clone, Copy)]
enum Why {
    Banned,
    Firewall,
    TechnicalIssue,
}

const ANSWER_BYTES_MAX: u64 = 1 << 20;
/// Two for each [`Why`]: without a trace id and with one.
const PAGE: Fields = Fields {
    blanks: &["ClientIP", "TraceID"],
    variants: &[
        &[("RemediationReason", "LAPI"), ("TraceID", "")],
        &[("RemediationReason", "LAPI")],
        &[("RemediationReason", "APPSEC"), ("TraceID", "")],
        &[("RemediationReason", "APPSEC")],
        &[("RemediationReason", "TECHNICAL_ISSUE"), ("TraceID", "")],
        &[("RemediationReason", "TECHNICAL_ISSUE")],
    ],
};

impl Crowdsec {
    async fn judge(&self, exchange: &mut Exchange, client: IpAddr) -> Flow {
        let refusal = match self.verdict(exchange, client).await {
            Some(Verdict::Pass) => None,
            Some(Verdict::Ban) => {
                self.api.refuses(client);
                Some(Why::Banned)
            }
            Some(Verdict::Captcha) => match self.captcha(exchange, client).await {
                Ok(()) => None,
                Err(Some(response)) => return Flow::respond(response),
                Err(None) => Some(Why::Banned),
            },
            None => Some(Why::TechnicalIssue),
        };
        let refusal = match (refusal, &self.firewall) {
            (None, Some(firewall)) => match firewall.look(exchange, client).await {
                Ok(()) => None,
                Err(Refusal::Own(response)) => {
                    self.api.count(true);
                    return Flow::respond(self.refusal.marked(*response, "challenge"));
                }
                Err(Refusal::Captcha) => match self.captcha(exchange, client).await {
                    Ok(()) => None,
                    Err(Some(response)) => return Flow::respond(response),
                    Err(None) => Some(Why::Firewall),
                },
                Err(Refusal::Dangerous) => Some(Why::Firewall),
                Err(Refusal::TechnicalIssue) => Some(Why::TechnicalIssue),
            },
            (refusal, _) => refusal,
        };
        self.api.count(refusal.is_some());
        match refusal {
            None => Flow::Continue,
            Some(why) => Flow::respond(self.refusal.response(exchange, client, why)),
        }
    }

    /// Lets a client pass that has solved a captcha. Others get one, if there is any.
    async fn captcha(
        &self,
        exchange: &mut Exchange,
        client: IpAddr,
    ) -> Result<(), Option<Response>> {
        let captcha = self.captcha.as_ref().ok_or(None)?;
        let now = self.api.seconds(exchange.started);
        if self.api.has_solved(client, now) {
            // Another window had the same page. Its form is not for the server.
            return match captcha.has_solution(exchange).await {
                true => Err(Some(back(exchange, StatusCode::FOUND))),
                false => Ok(()),
            };
        }
        let (response, word) = captcha.answer(exchange, client, &self.api).await;
        self.api.count(true);
        Err(Some(self.refusal.marked(response, word)))
    }

    /// What CrowdSec says of a client; `None`: nothing, though it should.
    async fn verdict(&self, exchange: &Exchange, client: IpAddr) -> Option<Verdict> {
        let now = self.api.seconds(exchange.started);
        match &self.mode {
            Mode::FirewallOnly => Some(Verdict::Pass),
            Mode::List { waits, patience } => {
                if let Some(time) = waits.filter(|_| !self.api.is_settled()) {
                    let _ = tokio::time::timeout(time, self.api.settled()).await;
                }
                self.api.listed(client, now, patience)
            }
            Mode::Ask { asked, key, seconds } => {
                if let Some(known) = self.api.remembered(client, now) {
                    return Some(known);
                }
                let mut question =
                    asked.question(Method::GET, &format!("/v1/decisions?ip={client}"));
                if let Some(key) = key {
                    question.headers.insert(X_API_KEY, HeaderValue::clone(&key.load()));
                }
                // CrowdSec writes a warning for each question that does not say who asks.
                question.headers.insert(USER_AGENT, HeaderValue::from_static(NAME));
                self.api.asks_for_one();
                let answered = asked.ask(exchange, question, ANSWER_BYTES_MAX).await;
                let verdict = match answered {
                    Ok(it) if it.response.status.is_success() => answer(&it.body, now),
                    Ok(it) => {
                        refused(asked, it.response.status);
                        return None;
                    }
                    Err(_) => return None,
                };
                let Some((verdict, until)) = verdict else {
                    asked.trouble("gives answers that are broken", "");
                    return None;
                };
                asked.is_well();
                if *seconds > 0 {
                    let until = until.min(now.saturating_add(*seconds));
                    self.api.remember(client, verdict, until);
                }
                Some(verdict)
            }
        }
    }
}

/// How CrowdSec knows this program.
const NAME: &str = concat!("ferrovia/", env!("CARGO_PKG_VERSION"));
const X_API_KEY: HeaderName = HeaderName::from_static("x-api-key");

/// Takes note of a status that is no answer.
fn refused(asked: &ExternalService, status: StatusCode) {
    match status {
        StatusCode::FORBIDDEN | StatusCode::UNAUTHORIZED => {
            asked.trouble("refuses the key", local_api::NEW_KEY);
        }
        status => asked.answers(status),
    }
}

impl Refused {
    fn response(&self, exchange: &Exchange, client: IpAddr, why: Why) -> Response {
        let trace = self.trace.as_ref().and_then(|name| exchange.request.headers.get(name));
        let trace =
            trace.map_or_else(String::new, |it| String::from_utf8_lossy(it.as_bytes()).into());
        let response = match &self.page {
            None => Response::new(self.status),
            Some(page) => {
                let variant = why as usize * 2 + usize::from(!trace.is_empty());
                page.load().response(self.status, variant, &[&client.to_string(), &trace])
            }
        };
        self.marked(response, "ban")
    }

    fn marked(&self, mut response: Response, word: &'static str) -> Response {
        if let Some(header) = &self.header {
            response.headers.insert(header, HeaderValue::from_static(word));
        }
        response
    }
}

impl AsyncMiddleware for Crowdsec {
    fn on_request<'a>(
        &'a self,
        exchange: &'a mut Exchange,
        _state: &'a mut StageState,
    ) -> LocalFuture<'a, Flow> {
        let client = self.source.address(exchange);
        if self.trusted.contains(client) {
            return ready(Flow::Continue);
        }
        if let Mode::List { patience, .. } = &self.mode
            && self.firewall.is_none()
            && self.api.is_settled()
            && self.api.listed(client, self.api.seconds(exchange.started), patience)
                == Some(Verdict::Pass)
        {
            self.api.count(false);
            return ready(Flow::Continue);
        }
        Box::pin(self.judge(exchange, client))
    }

    fn phases(&self) -> Phases {
        Phases::Request
    }

    fn preview(&self, scratch: &mut Exchange) -> Preview {
        let client = self.source.address(scratch);
        if self.trusted.contains(client) {
            return Preview::passes(format!("trusts {client}"));
        }
        match &self.mode {
            Mode::List { patience, .. } if self.firewall.is_none() => {
                match self.api.listed(client, self.api.seconds(scratch.started), patience) {
                    Some(Verdict::Pass) => Preview::passes(format!("{client} is not banned")),
                    _ => {
                        let answer = self.refusal.response(scratch, client, Why::Banned);
                        Preview::answers(answer, format!("{client} is banned"))
                    }
                }
            }
            _ => Preview::may_pass(format!("asks {}, which is not done here", self.api.name)),
        }
    }
}
