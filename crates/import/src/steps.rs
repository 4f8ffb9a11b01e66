//! What happens to a request on its way to a service, and how it becomes middlewares.

use crate::condition::{Condition, Layer};
use crate::model::{Kind, Model};
use crate::source::Span;
use crate::tree::Tree;
use crate::value::{Part, Value, Variable};

/// One thing that happens to a request or its response.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Step {
    /// Changes beside each other become one middleware.
    Header(HeaderChange),
    Other(Middleware),
}

/// A middleware that is ready.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Middleware {
    /// The name that it should have.
    pub(crate) wish: String,
    pub(crate) body: Tree,
    pub(crate) span: Span,
    /// The original may not do this: nobody knows its condition.
    is_precaution: bool,
}

impl Middleware {
    /// Tells whether it keeps some requests from servers.
    pub(crate) fn protects(&self) -> bool {
        let status = self.body.get("respond").map(|answer| answer.get("status"));
        let refuses = match status {
            Some(Some(Tree::Number(status))) => *status >= 400,
            // It closes the connection.
            Some(None) => self.wish == "closed",
            _ => false,
        };
        let asks = ["basicAuth", "forwardAuth", "ipAllowList"];
        refuses || asks.iter().any(|kind| self.body.get(kind).is_some())
    }

    /// Tells whether it changes only what servers get or send, so that answers of others need it not.
    pub(crate) fn is_for_servers(&self) -> bool {
        let others =
            ["compress", "errors", "filterRequest", "httpCache", "rewriteLocation", "replaceText"];
        PATHS.iter().chain(&others).any(|kind| self.body.get(kind).is_some())
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct HeaderChange {
    /// What the changes belong to, such as a frontend: those of others get a middleware of their own.
    pub(crate) owner: String,
    pub(crate) side: Side,
    pub(crate) action: Action,
    pub(crate) name: String,
    pub(crate) value: Value,
    pub(crate) span: Span,
}

impl HeaderChange {
    /// Returns `true` if it is meant to replace `Host`, but the upstream could get the client's: the `headers`
    /// middleware cannot remove that header, and leaves it as it is if the new value is empty.
    fn keeps_client_host(&self) -> bool {
        let is_never_empty =
            |part: &Part| matches!(part, Part::Text(_) | Part::Variable(Variable::Host));
        let is_replaced = self.action == Action::Set
            && self.value.unknown_part().is_none()
            && self.value.0.iter().any(is_never_empty);
        self.side == Side::Request && self.name.eq_ignore_ascii_case("host") && !is_replaced
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    Request,
    Response,
    /// Responses with a status such as 200 or 301.
    Success,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Set,
    Add,
    Remove,
}

impl Step {
    pub(crate) fn header(&self) -> Option<&HeaderChange> {
        match self {
            Self::Header(change) => Some(change),
            Self::Other(_) => None,
        }
    }

    pub(crate) fn changes_path(&self) -> bool {
        let Self::Other(middleware) = self else { return false };
        PATHS.iter().any(|kind| middleware.body.get(kind).is_some())
    }

    /// Whether it changes the Host header of requests.
    pub(crate) fn changes_host(&self) -> bool {
        let Self::Header(change) = self else { return false };
        change.side == Side::Request && change.name.eq_ignore_ascii_case("host")
    }

    /// The paths that this changes.
    pub(crate) fn found_paths(&self) -> Condition {
        let Self::Other(Middleware { body, .. }) = self else { return Condition::Always };
        let text = |tree: Option<&Tree>| match tree {
            Some(Tree::Text(text)) => Some(text.clone()),
            Some(Tree::List(all)) => match &all[..] {
                [Tree::Text(text)] => Some(text.clone()),
                _ => None,
            },
            _ => None,
        };
        let option = |kind: &str, key: &str| text(body.get(kind)?.get(key));
        if let Some(prefix) = option("stripPrefix", "prefixes") {
            return Condition::is("PathPrefix", prefix);
        }
        let regex = option("stripPrefixRegex", "regex").or(option("replacePathRegex", "regex"));
        match regex.as_deref() {
            None | Some("^.*$" | "^(.*)" | "^(.*)$" | "^.*") => Condition::Always,
            Some(regex) => {
                let start = regex.strip_suffix("(.*)").or(regex.strip_suffix("(.*)$"));
                Condition::is("PathRegexp", start.unwrap_or(regex))
            }
        }
    }

    /// Takes the header of a request away that this may change. Conditions behind it know nothing of that header then.
    /// `None`: it changes none, or that of the host.
    pub(crate) fn removed(&self) -> Option<Self> {
        let Self::Header(change) = self else {
            let Self::Other(middleware) = self else { return None };
            let precaution =
                || Self::Other(Middleware { is_precaution: true, ..middleware.clone() });
            return middleware.body.get("filterRequest").map(|_| precaution());
        };
        let is_meant = change.side == Side::Request && !self.changes_host();
        let (action, value) = (Action::Remove, Value::unknown(&change.name));
        is_meant.then(|| Self::Header(HeaderChange { action, value, ..change.clone() }))
    }

    /// Tells whether these steps have given a header of the request the same value.
    pub(crate) fn is_done_by(&self, steps: &[Self]) -> bool {
        let Self::Header(change) = self else { return false };
        let value = change.value.constant().map(|text| Known::Text(Some(text.to_owned())));
        change.side == Side::Request
            && change.action == Action::Set
            && value.is_some_and(|value| header_behind(steps, &change.name) == value)
    }

    pub(crate) fn middleware(wish: &str, kind: &str, options: Tree, span: &Span) -> Self {
        let body = Tree::of(kind, options);
        Self::Other(Middleware {
            wish: wish.to_owned(),
            body,
            span: span.clone(),
            is_precaution: false,
        })
    }

    /// Answers without a server.
    pub(crate) fn respond(status: u16, span: &Span) -> Self {
        let wish = match status {
            403 => "refused".to_owned(),
            404 => "not-found".to_owned(),
            503 => "unavailable".to_owned(),
            _ => format!("answer-{status}"),
        };
        Self::middleware(&wish, "respond", Tree::of("status", i64::from(status)), span)
    }

    /// Closes the connection without an answer.
    pub(crate) fn close(span: &Span) -> Self {
        Self::middleware("closed", "respond", Tree::of("close", true), span)
    }

    /// Leads to HTTPS, whatever was asked for.
    pub(crate) fn to_https(is_permanent: bool, port: &str, span: &Span) -> Self {
        let options = Tree::of("scheme", "https").with_any("port", port);
        let options = if is_permanent { options.with("permanent", true) } else { options };
        Self::middleware("to-https", "redirectScheme", options, span)
    }

    /// Leads to another address. `None`: it depends on something that Ferrovia cannot put there.
    pub(crate) fn redirect(
        wish: &str,
        to: &Value,
        is_permanent: bool,
        span: &Span,
    ) -> Option<Self> {
        let (regex, replacement) = to.redirection(false)?;
        Some(Self::redirect_regex(wish, &regex, &replacement, is_permanent, span))
    }

    /// Refuses longer bodies of requests.
    pub(crate) fn body_limit(bytes: i64, span: &Span) -> Self {
        let wish = format!("uploads-{}", crate::size::name(bytes));
        Self::middleware(&wish, "filterRequest", Tree::of("maxBodyBytes", bytes), span)
    }

    /// Drops the headers of a request that are meant, of which Ferrovia does not know the names: all but the usual ones.
    pub(crate) fn usual_headers(is_meant: impl Fn(&str) -> bool, span: &Span) -> Self {
        let kept: Vec<&str> = USUAL.iter().copied().filter(|name| !is_meant(name)).collect();
        let options = Tree::of("dropHeaders", true).with_any("keptHeaders", kept);
        Self::middleware("usual-headers", "filterRequest", options, span)
    }

    /// Does the same to those that Ferrovia writes itself, where a trusted proxy may have written them.
    pub(crate) fn own_headers(
        is_meant: impl Fn(&str) -> bool,
        owner: &str,
        span: &Span,
    ) -> Vec<Self> {
        let change = |name: &str, action, value| {
            let (owner, name) = (owner.to_owned(), name.to_owned());
            let side = Side::Request;
            Self::Header(HeaderChange { owner, side, action, name, value, span: span.clone() })
        };
        let peer = Value::variable(Variable::Peer);
        // In small letters the name gets the address of the peer again when the request is sent.
        let all = [
            ("x-forwarded-for", Action::Remove, Value::default()),
            ("x-real-ip", Action::Set, peer),
        ];
        let meant = all.into_iter().filter(|(name, ..)| is_meant(name));
        meant.map(|(name, action, value)| change(name, action, value)).collect()
    }

    /// Changes the path for servers.
    pub(crate) fn new_path(regex: &str, replacement: &str, span: &Span) -> Self {
        if regex == "^.*$" && !replacement.contains('$') {
            let options = Tree::of("path", replacement);
            return Self::middleware("path", "replacePath", options, span);
        }
        let options = Tree::of("regex", regex).with("replacement", replacement);
        Self::middleware("path", "replacePathRegex", options, span)
    }

    /// Takes a beginning off the path.
    pub(crate) fn strip(prefix: &str, span: &Span) -> Self {
        let wish = format!("without-{}", prefix.trim_matches('/'));
        Self::middleware(&wish, "stripPrefix", Tree::of("prefixes", vec![prefix]), span)
    }

    pub(crate) fn redirect_regex(
        wish: &str,
        regex: &str,
        replacement: &str,
        is_permanent: bool,
        span: &Span,
    ) -> Self {
        let options = Tree::of("regex", regex).with("replacement", replacement);
        let options = if is_permanent { options.with("permanent", true) } else { options };
        Self::middleware(wish, "redirectRegex", options, span)
    }
}

/// What is known of a header of a request behind some steps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Known {
    /// The client wrote it.
    Untouched,
    /// `None`: there is none.
    Text(Option<String>),
    Nothing,
}

/// Finds what steps have made of a header.
pub(crate) fn header_behind(steps: &[Step], name: &str) -> Known {
    let mut known = Known::Untouched;
    for step in steps {
        match step {
            Step::Header(change)
                if change.side == Side::Request && change.name.eq_ignore_ascii_case(name) =>
            {
                known = match (change.action, change.value.constant()) {
                    (Action::Remove, Some(_)) => Known::Text(None),
                    (Action::Set, Some(text)) => Known::Text(Some(text.to_owned())),
                    _ => Known::Nothing,
                };
            }
            Step::Other(middleware) => {
                let names =
                    |kind: &str, key: &str| match middleware.body.get(kind)?.get(key)? {
                        Tree::List(names) => Some(names.iter().any(
                            |it| matches!(it, Tree::Text(it) if it.eq_ignore_ascii_case(name)),
                        )),
                        _ => None,
                    };
                let filter = middleware.body.get("filterRequest");
                if names("forwardAuth", "authResponseHeaders") == Some(true) {
                    known = Known::Nothing;
                } else if filter.is_some_and(|it| it.get("dropHeaders").is_some())
                    && !name.eq_ignore_ascii_case("host")
                    && names("filterRequest", "keptHeaders") != Some(true)
                {
                    known =
                        if middleware.is_precaution { Known::Nothing } else { Known::Text(None) };
                }
            }
            Step::Header(_) => {}
        }
    }
    known
}

/// Middlewares that change the path.
const PATHS: [&str; 5] =
    ["replacePathRegex", "replacePath", "stripPrefix", "stripPrefixRegex", "addPrefix"];

/// Makes middlewares of steps and gives their names.
pub(crate) fn middlewares(model: &mut Model, site: &str, steps: &[Step]) -> Vec<String> {
    let mut names: Vec<String> = Vec::new();
    let mut rest = steps;
    while let Some((first, others)) = rest.split_first() {
        let lost = rest.iter().map_while(Step::header).find(|it| it.keeps_client_host());
        if let Some(HeaderChange { span, .. }) = lost {
            model.unknown_hosts.push(span.clone());
            names.extend(middlewares(model, site, &[Step::respond(403, span)]));
            break;
        }
        let Step::Header(header) = first else {
            let Step::Other(Middleware { wish, body, span, .. }) = first else { break };
            let wishes = [wish.clone(), format!("{site}-{wish}")];
            names.push(model.add(Kind::Middleware(Layer::Http), &wishes, body.clone(), span));
            rest = others;
            continue;
        };
        let is_beside = |step: &&Step| matches!(step, Step::Header(it) if it.owner == header.owner);
        let length = rest.iter().take_while(is_beside).count();
        let changes: Vec<&HeaderChange> = rest[..length].iter().filter_map(Step::header).collect();
        rest = &rest[length..];
        // The last middleware sees responses first, so a header goes before another of its name is added.
        for (is_success, end) in [(true, "headers-on-success"), (false, "headers")] {
            let body = headers(&changes, is_success);
            if !body.is_empty() {
                let wishes = [format!("{}-{end}", header.owner)];
                let body = Tree::of("headers", body);
                names.push(model.add(Kind::Middleware(Layer::Http), &wishes, body, &header.span));
            }
        }
    }
    names
}

/// Puts changes into the options of one `headers` middleware. A later change of a header counts, unless it adds.
fn headers(changes: &[&HeaderChange], is_success: bool) -> Tree {
    let mut options = [
        ("customRequestHeaders", Vec::new()),
        ("setRequestHeaders", Vec::new()),
        ("addRequestHeaders", Vec::new()),
        ("customResponseHeaders", Vec::new()),
        ("setResponseHeaders", Vec::new()),
        ("addResponseHeaders", Vec::new()),
    ];
    for change in changes {
        if (change.side == Side::Success) != is_success {
            continue;
        }
        let side = if change.side == Side::Request { 0 } else { 3 };
        let is_fixed = change.value.constant().is_some() && !is_success;
        let kind = match change.action {
            Action::Remove => 0,
            Action::Set if is_fixed => 0,
            Action::Set => 1,
            Action::Add => 2,
        };
        let value = match change.action {
            Action::Remove => String::new(),
            _ => change.value.written().unwrap_or_default(),
        };
        let is_other = |(name, _): &(String, Tree)| !name.eq_ignore_ascii_case(&change.name);
        if change.action != Action::Add {
            options[side..side + 3].iter_mut().for_each(|(_, headers)| headers.retain(is_other));
        }
        let headers = &mut options[side + kind].1;
        match headers.iter_mut().find(|it| !is_other(it)) {
            // Several values of a header are the same as one with commas (RFC 9110, 5.3).
            Some((_, Tree::Text(known))) => *known = format!("{known}, {value}"),
            _ => headers.push((change.name.clone(), Tree::Text(value))),
        }
    }
    let mut tree = Tree::new();
    for (key, headers) in options {
        tree = tree.with_any(key, Tree::Map(headers));
    }
    if is_success && !tree.is_empty() { tree.with("onSuccessOnly", true) } else { tree }
}

pub(crate) const UNUSUAL_REASON: &str = "removes all headers but the usual ones";

/// Headers that browsers and other clients send, and that say nothing about who somebody is to servers behind a login.
const USUAL: &[&str] = &[
    "accept",
    "accept-charset",
    "accept-encoding",
    "accept-language",
    "access-control-request-headers",
    "access-control-request-method",
    "authorization",
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-range",
    "content-type",
    "cookie",
    "date",
    "depth",
    "destination",
    "dnt",
    "if",
    "if-match",
    "if-modified-since",
    "if-none-match",
    "if-range",
    "if-unmodified-since",
    "last-event-id",
    "lock-token",
    "origin",
    "overwrite",
    "pragma",
    "priority",
    "range",
    "referer",
    "sec-fetch-dest",
    "sec-fetch-mode",
    "sec-fetch-site",
    "sec-fetch-user",
    "sec-websocket-extensions",
    "sec-websocket-key",
    "sec-websocket-protocol",
    "sec-websocket-version",
    "soapaction",
    "te",
    "timeout",
    "upgrade-insecure-requests",
    "user-agent",
    "x-csrf-token",
    "x-requested-with",
];
