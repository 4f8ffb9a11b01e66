use std::collections::HashMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Mutex, PoisonError};

use aws_lc_rs::hmac;
use clients::{HttpClientOptions, OutboundHttpClient};
use serde_json::json;

use super::*;
use crate::EmailStatusNeed;
use crate::{RequiredSessionData, RetryingClient, SessionStorageRegistry};

const SECRET: &str = "a secret of the client";

/// A provider that says what a test wants. It signs with the client's secret.
struct Fake {
    url: String,
    needed: Arc<RequiredSessionData>,
    answers: Arc<Mutex<HashMap<&'static str, (u16, Value)>>>,
}

impl Fake {
    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let url = format!("http://{}", listener.local_addr().expect("an address"));
        let needed = RequiredSessionData {
            claims: vec!["groups".to_owned()],
            ..RequiredSessionData::default()
        };
        let fake = Self { url, needed: Arc::new(needed), answers: Arc::default() };
        fake.says("/.well-known/openid-configuration", 200, fake.description(&["HS256"]));
        let answers = Arc::clone(&fake.answers);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let _ = serve(stream, &answers);
            }
        });
        fake
    }

    fn description(&self, algorithms: &[&str]) -> Value {
        let at = |path: &str| format!("{}{path}", self.url);
        json!({
            "issuer": self.url, "authorization_endpoint": at("/login"), "token_endpoint": at("/token"),
            "userinfo_endpoint": at("/me"), "id_token_signing_alg_values_supported": algorithms,
        })
    }

    fn says(&self, path: &'static str, status: u16, answer: Value) {
        let mut answers = self.answers.lock().unwrap_or_else(PoisonError::into_inner);
        answers.insert(path, (status, answer));
    }

    /// Gives tokens from now on, of which the first says who somebody is.
    fn gives(&self, id_token: Option<Value>, access_token: Value) {
        let tokens = json!({
            "id_token": id_token.map(|claims| self.sign(claims)),
            "access_token": self.sign(access_token), "refresh_token": "new",
        });
        self.says("/token", 200, tokens);
    }

    fn sign(&self, claims: Value) -> String {
        self.sign_as(&self.url, claims)
    }

    fn sign_as(&self, issuer: &str, mut claims: Value) -> String {
        claims["iss"] = json!(issuer);
        let encoded = |value: &Value| URL_SAFE_NO_PAD.encode(value.to_string());
        let signed = format!("{}.{}", encoded(&json!({"alg": "HS256"})), encoded(&claims));
        let key = hmac::Key::new(hmac::HMAC_SHA256, SECRET.as_bytes());
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(hmac::sign(&key, signed.as_bytes())))
    }

    fn provider(&self, change: impl FnOnce(&mut OidcClientSettings)) -> OidcClient {
        let client =
            OutboundHttpClient::new(self.url.parse().expect("a URL"), HttpClientOptions::default());
        let needs = SessionStorageRegistry::default();
        needs.register(&self.needed);
        let mut settings = OidcClientSettings {
            issuer: self.url.clone(),
            client_id: "shop".to_owned(),
            client_secret: SECRET.to_owned(),
            discovery_params: Vec::new(),
            trusted_issuer: String::new(),
            checks_issuer: true,
            restricts_tenants: false,
            audience: String::new(),
            checks_audience: true,
            claims_source: ClaimsSource::IdToken,
            session_requirements: Arc::new(needs),
            fetches_user_info: false,
            http_client: RetryingClient {
                client: Arc::new(client),
                timeout: Duration::from_secs(9),
                max_retries: 0,
            },
        };
        change(&mut settings);
        OidcClient::new(settings, ControlPlaneSpawner::current())
    }
}

fn serve(
    mut stream: TcpStream,
    answers: &Mutex<HashMap<&'static str, (u16, Value)>>,
) -> std::io::Result<()> {
    let mut reader = BufReader::new(stream.try_clone()?);
    let (mut first, mut length) = (String::new(), 0);
    reader.read_line(&mut first)?;
    loop {
        let mut line = String::new();
        reader.read_line(&mut line)?;
        let line = line.trim_end().to_ascii_lowercase();
        match line.strip_prefix("content-length: ") {
            Some(value) => length = value.parse().unwrap_or(0),
            None if line.is_empty() => break,
            None => {}
        }
    }
    reader.read_exact(&mut vec![0; length])?;
    let path = first.split(' ').nth(1).unwrap_or_default();
    let answers = answers.lock().unwrap_or_else(PoisonError::into_inner);
    let (status, answer) = answers.get(path).cloned().unwrap_or((404, Value::Null));
    let answer = answer.as_str().map_or_else(|| answer.to_string(), str::to_owned);
    let head = format!("Connection: close\r\nContent-Length: {}", answer.len());
    write!(stream, "HTTP/1.1 {status} x\r\n{head}\r\n\r\n{answer}")
}

/// What an ID token says of ann.
fn ann() -> Value {
    json!({"sub": "ann", "aud": "shop", "nonce": "n", "exp": unix_now() + 300})
}

async fn log_in(provider: &OidcClient) -> Result<TokenSet, TokenRequestError> {
    provider.exchange_code("code", "http://shop.test/callback", "verifier", "n").await
}

#[tokio::test]
async fn audience_option_applies_only_to_access_tokens() {
    let fake = Fake::start();
    let provider = fake.provider(|it| it.audience = "api".to_owned());
    fake.gives(Some(ann()), json!({"aud": "other"}));
    fake.says("/me", 200, json!({"sub": "ann"}));
    assert!(log_in(&provider).await.is_ok());
    let check = async |audience: &str| {
        provider.verify_bearer_token(&fake.sign(json!({"aud": audience}))).await.map(|_| ())
    };
    assert_eq!(check("api").await, Ok(()));
    assert_eq!(check("shop").await, Err(JwtError::Audience.into()));
    let word =
        json!({"aud": "shop", "sub": "ann", "iat": unix_now(), "events": {LOGOUT_EVENT: {}}});
    assert!(provider.verify_logout_token(&fake.sign(word)).await.is_ok());
    // Who somebody is stands in the access token.
    let provider = fake.provider(|it| {
        it.audience = "api".to_owned();
        it.claims_source = ClaimsSource::AccessToken;
    });
    assert_eq!(log_in(&provider).await.err(), Some(JwtError::Audience.into()));
    fake.gives(Some(ann()), json!({"aud": "api"}));
    assert!(log_in(&provider).await.is_ok());
}

#[tokio::test]
async fn bearer_token_needs_audience_and_must_not_be_foreign_id_token() {
    let fake = Fake::start();
    let provider = fake.provider(|_| {});
    let check = async |claims: Value| {
        provider.verify_bearer_token(&fake.sign(claims)).await.map(|_| ()).err()
    };
    let refusal = Some(JwtError::Audience.into());
    assert_eq!(check(json!({"aud": ["shop", "account"], "azp": "backup"})).await, None);
    assert_eq!(check(json!({"aud": ["account"], "azp": "shop"})).await, refusal);
    // Somebody logged in at another application.
    for login in [json!({"nonce": "n"}), json!({"at_hash": "x"}), json!({"typ": "ID"})] {
        let mut claims = json!({"aud": ["shop", "forum"], "azp": "forum"});
        let Value::Object(more) = login else { unreachable!() };
        claims.as_object_mut().expect("an object").extend(more);
        assert_eq!(check(claims).await, refusal);
    }
}

#[tokio::test]
async fn hs256_id_token_is_accepted_only_if_provider_advertises_it() {
    let fake = Fake::start();
    fake.says("/.well-known/openid-configuration", 200, fake.description(&["RS256", "HS256"]));
    fake.gives(Some(ann()), json!({}));
    fake.says("/me", 200, json!({"sub": "ann"}));
    let provider = fake.provider(|_| {});
    assert!(log_in(&provider).await.is_ok());
    // This secret is so short that others may have found it.
    let shown = provider.verify_bearer_token(&fake.sign(json!({"aud": "shop"}))).await;
    assert!(matches!(shown, Err(VerifyError::Refused(_))), "a token that anybody could make");
    fake.says("/.well-known/openid-configuration", 200, fake.description(&["RS256"]));
    assert!(log_in(&fake.provider(|_| {})).await.is_err(), "the provider does not sign so");
}

#[tokio::test]
async fn multi_tenant_provider_requires_tenant_restriction() {
    const TENANT: &str = "9188040d-6c67-4c5b-b112-36a304b66dad";
    let fake = Fake::start();
    let mut description = fake.description(&["HS256"]);
    description["issuer"] = json!("https://login.microsoftonline.com/{tenantid}/v2.0");
    fake.says("/.well-known/openid-configuration", 200, description);
    let check = async |judges_tenants: bool, named: &str| {
        let provider = fake.provider(|it| it.restricts_tenants = judges_tenants);
        let issuer = format!("https://login.microsoftonline.com/{TENANT}/v2.0");
        let token = fake.sign_as(&issuer, json!({"aud": "shop", "tid": named}));
        provider.verify_bearer_token(&token).await.map(|_| ())
    };
    assert_eq!(check(true, TENANT).await, Ok(()));
    assert_eq!(check(true, "another").await, Err(JwtError::Issuer.into()));
    assert_eq!(check(false, TENANT).await, Err(JwtError::Tenant.into()));
    let template = "https://login.microsoftonline.com/{tenantid}/v2.0";
    let token = fake.sign_as(template, json!({"aud": "shop", "tid": TENANT}));
    let checked = fake.provider(|_| {}).verify_bearer_token(&token).await;
    assert_eq!(checked.map(|_| ()), Err(JwtError::Issuer.into()));
}

#[tokio::test]
async fn introspection_reports_whether_token_is_active() {
    let fake = Fake::start();
    let provider = fake.provider(|_| {});
    assert!(provider.check_token_active("any").await.is_err(), "there is nobody to ask");
    let mut description = fake.description(&["HS256"]);
    description["introspection_endpoint"] = json!(format!("{}/introspect", fake.url));
    fake.says("/.well-known/openid-configuration", 200, description);
    let provider = fake.provider(|_| {});
    for (answer, expected) in
        [(json!({"active": true}), true), (json!({"active": false}), false), (json!({}), false)]
    {
        fake.says("/introspect", 200, answer.clone());
        assert_eq!(provider.check_token_active(&answer.to_string()).await, Ok(expected));
    }
    fake.says("/introspect", 500, json!({"active": true}));
    assert!(provider.check_token_active("other").await.is_err());
}

#[tokio::test]
async fn overloaded_or_unrouted_token_endpoint_is_an_outage() {
    let fake = Fake::start();
    let provider = fake.provider(|_| {});
    for (status, body, is_outage) in [
        (503, json!(""), true),
        (408, json!(""), true),
        (429, json!({"error": "too_many_requests"}), true),
        (404, json!("404 page not found"), true),
        (404, json!({"error": "invalid_grant"}), false),
        (400, json!({"error": "invalid_grant"}), false),
        (401, json!(""), false),
    ] {
        fake.says("/token", status, body);
        let error = log_in(&provider).await.err().expect("an error");
        assert_eq!(matches!(error, TokenRequestError::Away(_)), is_outage, "{status} {error}");
    }
}

#[tokio::test]
async fn userinfo_outage_fails_login() {
    let fake = Fake::start();
    let provider = fake.provider(|_| {});
    fake.gives(Some(ann()), json!({}));
    fake.says("/me", 503, json!({}));
    assert!(matches!(log_in(&provider).await, Err(TokenRequestError::Away(_))));
    // This provider never tells more than its token does.
    fake.says("/me", 403, json!({}));
    assert!(log_in(&provider).await.is_ok_and(|tokens| tokens.has_identity));
    fake.says("/me", 200, json!({"sub": "ann", "groups": ["staff"]}));
    let tokens = log_in(&provider).await.expect("tokens");
    assert_eq!(tokens.claims.0.get("groups"), Some(&json!(["staff"])));
}

#[tokio::test]
async fn userinfo_is_asked_whether_an_email_address_is_verified() {
    let check = async |email_status, status, info: Value, expected: Option<Option<bool>>| {
        let needed = RequiredSessionData { email_status, ..RequiredSessionData::default() };
        let fake = Fake { needed: Arc::new(needed), ..Fake::start() };
        fake.gives(Some(ann()), json!({}));
        fake.says("/me", status, info);
        let tokens = log_in(&fake.provider(|_| {})).await;
        assert_eq!(tokens.ok().map(|it| it.claims.is_email_verified()), expected, "{status}");
    };
    let unverified = json!({"sub": "ann", "email_verified": false});
    check(EmailStatusNeed::None, 200, unverified.clone(), Some(None)).await;
    check(EmailStatusNeed::Wanted, 200, unverified, Some(Some(false))).await;
    check(EmailStatusNeed::Required, 200, json!({"sub": "ann"}), Some(None)).await;
    check(EmailStatusNeed::Required, 401, Value::Null, Some(None)).await;
    check(EmailStatusNeed::Required, 503, Value::Null, None).await;
    check(EmailStatusNeed::Wanted, 503, Value::Null, Some(Some(false))).await;
}

#[tokio::test]
async fn entra_login_with_a_condition_on_the_address_does_not_need_userinfo() {
    const ISSUER: &str =
        "https://login.microsoftonline.com/9188040d-6c67-4c5b-b112-36a304b66dad/v2.0";
    let email_status = EmailStatusNeed::Required;
    let needed = RequiredSessionData { email_status, ..RequiredSessionData::default() };
    let fake = Fake { needed: Arc::new(needed), ..Fake::start() };
    let tokens = json!({"id_token": fake.sign_as(ISSUER, ann()), "access_token": "opaque"});
    fake.says("/token", 200, tokens);
    fake.says("/me", 503, Value::Null);
    let tokens = log_in(&fake.provider(|it| it.trusted_issuer = ISSUER.to_owned())).await;
    assert_eq!(tokens.ok().map(|it| it.claims.is_email_verified()), Some(None));
}

#[tokio::test]
async fn signed_userinfo_is_verified() {
    let fake = Fake::start();
    let provider = fake.provider(|it| it.fetches_user_info = true);
    fake.gives(Some(ann()), json!({}));
    let groups = async |told: String| {
        fake.says("/me", 200, Value::String(told));
        log_in(&provider).await.map(|tokens| tokens.claims.0.get("groups").cloned())
    };
    let claims = |audience: &str| json!({"sub": "ann", "aud": audience, "groups": ["staff"]});
    assert_eq!(groups(fake.sign(claims("shop"))).await, Ok(Some(json!(["staff"]))));
    let forged = format!("{}x", fake.sign(claims("shop")));
    let others =
        [fake.sign(claims("forum")), fake.sign_as("https://a.test", claims("shop")), forged];
    for other in others {
        assert!(groups(other).await.is_err());
    }
}

#[tokio::test]
async fn refresh_without_id_token_or_userinfo_returns_tokens_but_no_identity() {
    let fake = Fake::start();
    let provider = fake.provider(|it| it.fetches_user_info = true);
    let refreshed = async |token: &str| {
        let tokens = provider.refresh(token, 0).await.expect("tokens");
        assert_eq!(tokens.refresh_token, "new");
        tokens.has_identity
    };
    fake.gives(Some(ann()), json!({}));
    fake.says("/me", 503, json!({}));
    assert!(!refreshed("a").await);
    fake.says("/me", 200, json!({"sub": "ann"}));
    assert!(refreshed("b").await);
    fake.gives(None, json!({}));
    assert!(!refreshed("c").await);
}

#[tokio::test]
async fn token_refresh_returns_names_of_refetched_claims_or_none_if_userinfo_is_down() {
    let fake = Fake::start();
    let told = async |provider: &OidcClient, token: &str| {
        let told = provider.refresh(token, 0).await.expect("tokens").refreshable_claims.clone()?;
        Some(told.join(" "))
    };
    let provider = fake.provider(|_| {});
    fake.gives(None, json!({"aud": "api"}));
    fake.says("/me", 200, json!({"groups": ["staff"], "sub": "ann"}));
    assert_eq!(told(&provider, "a").await.as_deref(), Some("groups sub"));
    fake.says("/me", 503, json!({}));
    assert_eq!(told(&provider, "b").await, None);
    let provider = fake.provider(|it| it.claims_source = ClaimsSource::AccessToken);
    assert_eq!(told(&provider, "c").await, None);
    fake.says("/me", 403, json!({}));
    assert_eq!(told(&provider, "d").await.as_deref(), Some("aud iss"));
}

#[tokio::test]
async fn trusted_issuer_option_accepts_another_issuer() {
    let fake = Fake::start();
    let provider = fake.provider(|_| {});
    let description = provider.metadata().await.expect("a description");
    let check = |trusted: &str, name: &str, expected: bool| {
        let settings = OidcClientSettings {
            trusted_issuer: trusted.to_owned(),
            ..provider.0.settings.clone()
        };
        assert_eq!(settings.accepts_issuer(&description, name), expected, "{trusted} {name}");
    };
    check("", &fake.url, true);
    check("", "https://staff.test", false);
    check("https://staff.test", "https://staff.test", true);
}

#[tokio::test]
async fn empty_jwks_is_an_error_for_rs256_provider_but_not_for_hs256() {
    let fake = Fake::start();
    for keys in [json!({}), json!({"keys": []})] {
        fake.says("/keys", 200, keys);
        for (algorithm, is_available) in [("HS256", true), ("RS256", false)] {
            let mut description = fake.description(&[algorithm]);
            description["jwks_uri"] = json!(format!("{}/keys", fake.url));
            fake.says("/.well-known/openid-configuration", 200, description);
            assert_eq!(fake.provider(|_| {}).prefetch().await.error.is_none(), is_available);
        }
    }
}
