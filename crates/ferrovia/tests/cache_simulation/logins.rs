//! Each kind of login: its settings, a user's credentials, and the servers that it needs.

use std::io::{self, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;

use aws_lc_rs::hmac;
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use serde_json::{Value, json};

use crate::application::{Reply, Request};
use crate::protocols::{listen, read_bytes, serve_http1};

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Login {
    Basic,
    Digest,
    Forward,
    Jwt,
    /// Anonymous visitors pass too.
    OptionalJwt,
    Oidc,
    Introspection,
    Ldap,
    ApiKey,
    Hmac,
    IpAllowList,
    /// The application authenticates the connection.
    Windows,
}

pub(crate) struct LoginServers {
    /// The authentication server and identity provider.
    http: SocketAddr,
    ldap: SocketAddr,
    key: Arc<Ed25519KeyPair>,
}

impl Login {
    pub(crate) const MIDDLEWARES: [Self; 11] = [
        Self::Basic,
        Self::Digest,
        Self::Forward,
        Self::Jwt,
        Self::OptionalJwt,
        Self::Oidc,
        Self::Introspection,
        Self::Ldap,
        Self::ApiKey,
        Self::Hmac,
        Self::IpAllowList,
    ];

    pub(crate) fn settings(self, servers: &LoginServers) -> Value {
        let (url, claims) = (servers.url(), json!({"X-User": "sub"}));
        let jwt = |optional: bool| {
            let keys = format!("{url}/keys");
            json!({"jwt": {"jwksUrl": keys, "forwardHeaders": claims, "optional": optional}})
        };
        match self {
            Self::Basic => {
                let users = USERS.map(|user| format!("{user}:{}", sha1_hash(PASSWORD)));
                json!({"basicAuth": {"users": users, "headerField": "X-User", "removeHeader": true}})
            }
            Self::Digest => {
                let users = USERS.map(|user| format!("{user}:site:{}", digest_secret(user)));
                json!({"digestAuth": {"users": users, "realm": "site", "headerField": "X-User"}})
            }
            Self::Forward => {
                let address = format!("{url}/verify");
                json!({"forwardAuth": {"address": address, "authResponseHeaders": ["X-User"]}})
            }
            Self::Jwt => jwt(false),
            Self::OptionalJwt => jwt(true),
            Self::Oidc => json!({"oidc": {
                "issuer": url,
                "clientId": "site",
                "clientSecret": PASSWORD,
                "redirectUrl": "/callback",
                "forwardHeaders": claims,
            }}),
            Self::Introspection => json!({"oAuthIntrospection": {
                "tokenSource": {"header": "Authorization", "headerAuthScheme": "Bearer"},
                "clientConfig": {"url": format!("{url}/introspect")},
                "forwardHeaders": claims,
            }}),
            Self::Ldap => json!({"ldap": {
                "url": format!("ldap://{}", servers.ldap),
                "baseDN": "dc=site",
                "forwardUsername": true,
                "forwardUsernameHeader": "X-User",
            }}),
            Self::ApiKey => json!({"apiKey": {
                "keySource": {"header": "X-Api-Key"},
                "secretNonBase64Encoded": true,
                "secretValues": USERS.map(sha1_hash),
            }}),
            Self::Hmac => {
                let keys = USERS.map(|user| json!({"id": user, "key": PASSWORD}));
                json!({"hmac": {"keys": keys, "enforcedHeaders": ["x-visitor"]}})
            }
            Self::IpAllowList | Self::Windows => {
                json!({"ipAllowList": {"sourceRange": ["127.0.0.1", "192.0.2.1", "192.0.2.2"]}})
            }
        }
    }

    /// Returns the header with a user's credentials, unless they need a challenge.
    pub(crate) fn credentials(self, user: &str, servers: &LoginServers) -> Option<String> {
        let authorization = match self {
            Self::Basic | Self::Ldap => {
                format!("Basic {}", STANDARD.encode(format!("{user}:{PASSWORD}")))
            }
            Self::Jwt | Self::OptionalJwt | Self::Oidc => format!("Bearer {}", servers.token(user)),
            Self::Introspection => format!("Bearer {user}"),
            Self::Hmac => {
                let key = hmac::Key::new(hmac::HMAC_SHA256, PASSWORD.as_bytes());
                let signature = hmac::sign(&key, format!("x-visitor: {user}").as_bytes());
                format!(
                    r#"Hmac keyId="{user}",algorithm="hmac-sha256",headers="x-visitor",signature="{}""#,
                    STANDARD.encode(signature)
                )
            }
            Self::Forward => return Some(format!("X-Session: {user}")),
            Self::ApiKey => return Some(format!("X-Api-Key: {user}")),
            Self::Digest | Self::IpAllowList | Self::Windows => return None,
        };
        Some(format!("Authorization: {authorization}"))
    }
}

/// Returns the header that responds to a Digest challenge (RFC 2617, 3.2.2).
pub(crate) fn answer_digest(
    challenge: &str,
    user: &str,
    method: &str,
    uri: &str,
) -> Option<String> {
    let parameter = |name: &str| challenge.split(&format!("{name}=\"")).nth(1)?.split('"').next();
    let (nonce, opaque) = (parameter("nonce")?, parameter("opaque")?);
    let (secret, request) = (digest_secret(user), md5::compute(format!("{method}:{uri}")));
    let response = md5::compute(format!("{secret}:{nonce}:00000001:c:auth:{request:x}"));
    Some(format!(
        "Authorization: Digest username=\"{user}\", realm=\"site\", nonce=\"{nonce}\", \
         uri=\"{uri}\", algorithm=MD5, qop=auth, nc=00000001, cnonce=\"c\", \
         opaque=\"{opaque}\", response=\"{response:x}\""
    ))
}

impl LoginServers {
    pub(crate) fn start() -> Self {
        let key = Arc::new(Ed25519KeyPair::generate().expect("a key"));
        let public_key = URL_SAFE_NO_PAD.encode(key.public_key());
        let http = listen(move |stream| serve_http1(stream, |it| respond(it, &public_key)));
        Self { http, ldap: listen(serve_ldap), key }
    }

    fn url(&self) -> String {
        format!("http://{}", self.http)
    }

    fn token(&self, user: &str) -> String {
        let claims =
            json!({"iss": self.url(), "aud": "site", "sub": user, "exp": 4_102_444_800_u64});
        let parts = [json!({"alg": "EdDSA", "kid": "one"}), claims];
        let signed = parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(self.key.sign(signed.as_bytes())))
    }
}

fn respond(request: &Request, public_key: &str) -> Reply {
    let url = format!("http://{}", request.header("host"));
    let document = match &*request.target {
        "/verify" => {
            let user = request.header("x-session");
            return Reply::new(if user.is_empty() { 401 } else { 200 }, &[("x-user", &user)], "");
        }
        "/introspect" => {
            let user = USERS.iter().find(|user| request.body.contains(&format!("token={user}")));
            json!({"active": user.is_some(), "sub": user})
        }
        "/keys" => {
            json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": "one", "x": public_key}]})
        }
        _ => json!({
            "issuer": url,
            "jwks_uri": format!("{url}/keys"),
            "authorization_endpoint": format!("{url}/authorize"),
            "token_endpoint": format!("{url}/token"),
        }),
    };
    let headers = vec![("content-type", "application/json".to_owned())];
    Reply { headers, ..Reply::new(200, &[], &document.to_string()) }
}

/// Accepts each bind, and finds nothing. All lengths and message IDs fit into one byte.
fn serve_ldap(mut stream: TcpStream) -> io::Result<()> {
    const BIND: u8 = 0x60;
    const SEARCH: u8 = 0x63;
    loop {
        let head = read_bytes(&mut stream, 2)?;
        let length = if head[1] < 128 { head[1] } else { read_bytes(&mut stream, 1)?[0] };
        let message = read_bytes(&mut stream, length.into())?;
        let (id, operation) = message.split_at(2 + usize::from(message[1]));
        let done = match operation[0] {
            BIND => 0x61,
            SEARCH => 0x65,
            _ => return Ok(()),
        };
        let success = [done, 7, 0x0a, 1, 0, 4, 0, 4, 0];
        stream.write_all(&[&[0x30, (id.len() + success.len()) as u8], id, &success].concat())?;
    }
}

fn sha1_hash(secret: &str) -> String {
    let algorithm = &aws_lc_rs::digest::SHA1_FOR_LEGACY_USE_ONLY;
    format!("{{SHA}}{}", STANDARD.encode(aws_lc_rs::digest::digest(algorithm, secret.as_bytes())))
}

fn digest_secret(user: &str) -> String {
    format!("{:x}", md5::compute(format!("{user}:site:{PASSWORD}")))
}

const USERS: [&str; 2] = ["ann", "bob"];
const PASSWORD: &str = "correct-horse-battery-staple-0123";
