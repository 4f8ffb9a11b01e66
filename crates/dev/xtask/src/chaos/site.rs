//! The site that the nodes serve: its upstream, its OIDC provider, and requests to it.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::UNIX_EPOCH;

use anyhow::{Context, Result, bail, ensure};
use aws_lc_rs::hmac;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};
use testkit::client::{CompleteResponse, RawClientConnection};
use testkit::upstream::{MockReply, MockUpstream, RequestLog, UpstreamSpec};

use super::configuration::{API_PORT, API_TOKEN, INITIAL_WEIGHT, SECRET, WEB_PORT};
use super::network::ROUTER;
use super::node::{Node, WAIT_TIMEOUT};

pub(crate) const POOL_API_PATH: &str = "/api/http/services/pool@file/servers";

pub(crate) struct Site {
    upstream: MockUpstream,
    discovery: MockUpstream,
    token_endpoint: MockUpstream,
}

/// A client that all nodes must deny.
#[derive(Clone, Debug)]
pub(crate) enum Denial {
    /// The cookie of a session that has logged out.
    Logout(String),
    Ban(Ipv4Addr),
}

/// Numbers that only increase, by name.
pub(crate) type Counters = BTreeMap<Counter, u64>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Counter {
    /// The generation of the routes file.
    Routes,
    /// The number in the file that the editor writes.
    Edit,
    /// How far overrides have lowered a server's weight. The lower weight also wins a conflict.
    Weight,
}

impl Site {
    pub(crate) fn start() -> Result<Self> {
        let site = Self {
            upstream: start_mock()?,
            discovery: start_mock()?,
            token_endpoint: start_mock()?,
        };
        site.discovery.set_reply_override(json_reply(&json!({
            "issuer": site.issuer(),
            "authorization_endpoint": format!("{}/authorize", site.issuer()),
            "token_endpoint": format!("http://{}/token", routed_address(&site.token_endpoint)),
            "id_token_signing_alg_values_supported": ["HS256"],
        })));
        Ok(site)
    }

    pub(crate) fn upstream(&self) -> SocketAddr {
        routed_address(&self.upstream)
    }

    pub(crate) fn issuer(&self) -> String {
        format!("http://{}", routed_address(&self.discovery))
    }

    /// Runs the authorization code flow, and returns the session's cookie.
    pub(crate) fn log_in(&self, node: &Node) -> Result<String> {
        let redirect = get(node, "/account", "Accept: text/html\r\n")?;
        let location = redirect.head.header("Location").unwrap_or_default();
        let parameter = |name: &str| {
            let value = location.split(['?', '&']).find_map(|it| it.strip_prefix(name));
            value.with_context(|| format!("{}: no login: {redirect:?}", node.name()))
        };
        let (state, nonce) = (parameter("state=")?, parameter("nonce=")?);
        // The token is valid by every node's clock.
        let now = UNIX_EPOCH.elapsed()?.as_secs();
        let id_token = sign_jwt(&json!({
            "iss": self.issuer(), "aud": "chaos", "sub": "ann", "sid": nonce, "nonce": nonce,
            "iat": now - DAY, "exp": now + DAY,
        }));
        let tokens = json!({"id_token": id_token, "access_token": "opaque", "expires_in": DAY});
        self.token_endpoint.set_reply_override(json_reply(&tokens));
        let headers = format!("Accept: text/html\r\nCookie: {}\r\n", cookie_header(&redirect));
        let response = get(node, &format!("/account/callback?code=1&state={state}"), &headers)?;
        let cookie = cookie_header(&response);
        ensure!(!cookie.is_empty(), "{}: no session: {response:?}", node.name());
        Ok(cookie)
    }
}

impl Denial {
    /// Returns `true` if the node denies this client, and `false` if it serves it.
    pub(crate) fn is_enforced_on(&self, node: &Node) -> Result<bool> {
        let (response, denied) = match self {
            Self::Logout(cookie) => (get(node, "/account", &format!("Cookie: {cookie}\r\n"))?, 401),
            Self::Ban(client) => (get(node, "/guarded", &format!("X-Client: {client}\r\n"))?, 429),
        };
        match response.status {
            200 => Ok(false),
            status if status == denied => Ok(true),
            _ => bail!("{}: unexpected response: {response:?}", node.name()),
        }
    }
}

pub(crate) fn fetch_counters(node: &Node) -> Result<Counters> {
    let response = get(node, "/", "")?;
    let generation = response.head.header("X-Generation").filter(|_| response.status == 200);
    let generation = generation.with_context(|| format!("{}: {response:?}", node.name()))?;
    let weight = api_get(node, POOL_API_PATH)?[2]["weight"].as_u64().context("no weight")?;
    let edit = get(node, "/edited", "")?.head.header("X-Edit").unwrap_or("0").parse()?;
    Ok([
        (Counter::Routes, generation.parse()?),
        (Counter::Edit, edit),
        (Counter::Weight, INITIAL_WEIGHT - weight),
    ]
    .into())
}

pub(crate) fn get(node: &Node, path: &str, headers: &str) -> Result<CompleteResponse> {
    let response = send((node.host.address, WEB_PORT).into(), path, headers, None);
    response.with_context(|| format!("{}: {path}", node.name()))
}

pub(crate) fn api_request(
    node: &Node,
    path: &str,
    body: Option<&Value>,
) -> Result<CompleteResponse> {
    let headers =
        format!("Authorization: Bearer {API_TOKEN}\r\nX-Ferrovia-Edit: 1\r\nIf-Match: *\r\n");
    let response = send((node.host.address, API_PORT).into(), path, &headers, body);
    response.with_context(|| format!("{}: {path}", node.name()))
}

pub(crate) fn api_get(node: &Node, path: &str) -> Result<Value> {
    let response = api_request(node, path, None)?;
    ensure!(response.status == 200, "{}: {path}: {response:?}", node.name());
    Ok(serde_json::from_str(&response.body)?)
}

/// Sends a GET, or a POST if there is a body, on a new connection.
pub(crate) fn send(
    address: SocketAddr,
    path: &str,
    headers: &str,
    body: Option<&Value>,
) -> Result<CompleteResponse> {
    let (method, rest) = match body.map(Value::to_string) {
        Some(body) => {
            let length = body.len();
            ("POST", format!("{JSON_CONTENT_TYPE}\r\nContent-Length: {length}\r\n\r\n{body}"))
        }
        None => ("GET", "\r\n".to_owned()),
    };
    let mut connection = RawClientConnection::connect(address)?;
    connection.set_io_timeout(WAIT_TIMEOUT)?;
    connection
        .send(format!("{method} {path} HTTP/1.1\r\nHost: app.test\r\n{headers}{rest}").as_bytes());
    Ok(connection.read_response()?)
}

/// Returns the cookies that a response sets, as a browser sends them.
fn cookie_header(response: &CompleteResponse) -> String {
    let set =
        response.head.headers.iter().filter(|(name, _)| name.eq_ignore_ascii_case("Set-Cookie"));
    let pairs = set.filter_map(|(_, value)| value.split(';').next());
    pairs.filter(|pair| !pair.ends_with('=')).collect::<Vec<_>>().join("; ")
}

fn sign_jwt(claims: &Value) -> String {
    let parts = [&json!({"alg": "HS256"}), claims].map(|it| URL_SAFE_NO_PAD.encode(it.to_string()));
    let (text, key) = (parts.join("."), hmac::Key::new(hmac::HMAC_SHA256, SECRET.as_bytes()));
    format!("{text}.{}", URL_SAFE_NO_PAD.encode(hmac::sign(&key, text.as_bytes())))
}

pub(crate) fn start_mock() -> Result<MockUpstream> {
    let reply = vec![MockReply { quiet: true, ..MockReply::default() }];
    let spec = UpstreamSpec { reply, ..UpstreamSpec::default() };
    MockUpstream::start_plaintext(spec, &RequestLog::default())
}

pub(crate) fn json_reply(body: &Value) -> Option<MockReply> {
    let (headers, body) = (vec![JSON_CONTENT_TYPE.to_owned()], Some(body.to_string()));
    Some(MockReply { headers, body, quiet: true, ..MockReply::default() })
}

/// Returns the address at which the nodes reach a mock.
pub(crate) fn routed_address(mock: &MockUpstream) -> SocketAddr {
    (ROUTER, mock.address().port()).into()
}

const JSON_CONTENT_TYPE: &str = "Content-Type: application/json";
const DAY: u64 = 24 * 3600;
