//! Google Cloud credentials: service account, user, workload identity federation, or the metadata
//! server.

use std::time::{Duration, SystemTime};

use aws_lc_rs::signature::RSA_PKCS1_SHA256;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderName, Method};
use serde_json::{Value, json};
use util::unix_seconds;

use super::api_client::{
    ApiClient, CachedToken, ProviderEnv, parse_token_response, scalar_to_string,
};
use crate::account_key::AccountKey;
use crate::acme_client::AcmeError;

pub(super) struct GoogleCredentials {
    source: Source,
    /// The endpoint that issues tokens for an impersonated service account.
    impersonation_api: Option<ApiClient>,
    /// The project that the credentials belong to.
    project: Option<String>,
    token: CachedToken,
}

enum Source {
    Account {
        api: ApiClient,
        key: Box<AccountKey>,
        email: String,
        url: String,
    },
    User {
        api: ApiClient,
        form_fields: Vec<(&'static str, String)>,
    },
    /// An external account, whose subject token comes from a file or a URL.
    Other {
        api: ApiClient,
        exchange_request: Value,
        subject: SubjectTokenSource,
    },
    Machine(ApiClient),
}

struct SubjectTokenSource {
    file: Option<String>,
    api: Option<(ApiClient, Vec<(HeaderName, String)>)>,
    /// The field that holds the token, if the source is JSON.
    token_field: Option<String>,
}

impl GoogleCredentials {
    /// Locates credentials as Google's tools do. Sends no request.
    pub(super) fn discover(variables: &ProviderEnv<'_>) -> Result<Self, String> {
        let given = variables.optional(&["GCE_SERVICE_ACCOUNT"]);
        let given = match (given, variables.optional(&["GOOGLE_APPLICATION_CREDENTIALS"])) {
            (Some(text), _) => Some(text),
            (None, Some(file)) => {
                Some(std::fs::read_to_string(&file).map_err(|error| format!("{file}: {error}"))?)
            }
            (None, None) => {
                let directory = variables.optional(&["CLOUDSDK_CONFIG"]);
                let home = || Some(format!("{}/.config/gcloud", variables.optional(&["HOME"])?));
                let file = directory.or_else(home);
                let file = file.map(|it| format!("{it}/application_default_credentials.json"));
                file.and_then(|file| std::fs::read_to_string(file).ok())
            }
        };
        let Some(given) = given else {
            let host = variables.optional(&["GCE_METADATA_HOST"]);
            let host = host.unwrap_or_else(|| "metadata.google.internal".to_owned());
            let api = ApiClient::for_metadata(
                &format!("http://{host}/computeMetadata/v1"),
                METADATA_TIMEOUT,
            )?;
            return Self::new(Source::Machine(api), None, None, variables);
        };
        let given: Value = serde_json::from_str(&given)
            .map_err(|error| format!("invalid JSON in the service account: {error}"))?;
        let part = |key: &str| {
            scalar_to_string(&given[key])
                .ok_or_else(|| format!("missing {key} in the service account"))
        };
        let source = match given["type"].as_str() {
            Some("authorized_user") => {
                let mut form_fields = vec![("grant_type", "refresh_token".to_owned())];
                for name in ["client_id", "client_secret", "refresh_token"] {
                    form_fields.push((name, part(name)?));
                }
                Source::User {
                    api: variables.api_client("https://oauth2.googleapis.com/token", &[])?,
                    form_fields,
                }
            }
            Some("external_account") => {
                let exchange_request = json!({
                    "grantType": "urn:ietf:params:oauth:grant-type:token-exchange",
                    "requestedTokenType": "urn:ietf:params:oauth:token-type:access_token",
                    "audience": part("audience")?,
                    "subjectTokenType": part("subject_token_type")?,
                    "scope": CLOUD_PLATFORM_SCOPE,
                });
                let subject = SubjectTokenSource::new(&given["credential_source"], variables)?;
                Source::Other {
                    api: variables.api_client(&part("token_url")?, &[])?,
                    exchange_request,
                    subject,
                }
            }
            _ => {
                let key = AccountKey::from_pem(&part("private_key")?);
                let key = key.map_err(|problem| format!("invalid service account: {problem}"))?;
                let url = part("token_uri")?;
                let (api, email) = (variables.api_client(&url, &[])?, part("client_email")?);
                Source::Account { api, key: Box::new(key), email, url }
            }
        };
        let impersonated = scalar_to_string(&given["service_account_impersonation_url"]);
        Self::new(source, scalar_to_string(&given["project_id"]), impersonated, variables)
    }

    fn new(
        source: Source,
        project: Option<String>,
        url: Option<String>,
        variables: &ProviderEnv<'_>,
    ) -> Result<Self, String> {
        let email = variables.optional(&["GCE_IMPERSONATE_SERVICE_ACCOUNT"]);
        let own = email.map(|email| {
            format!(
                "https://iamcredentials.googleapis.com/v1/projects/-/serviceAccounts/{email}:generateAccessToken"
            )
        });
        let impersonation_api =
            own.or(url).map(|url| variables.api_client(&url, &[])).transpose()?;
        Ok(Self { source, impersonation_api, project, token: CachedToken::default() })
    }

    pub(super) async fn token(&self) -> Result<String, AcmeError> {
        self.token.get_or_refresh(self.fetch_token()).await
    }

    /// Returns the project of the credentials or of the instance.
    pub(super) async fn project(&self) -> Result<String, AcmeError> {
        if let Some(project) = &self.project {
            return Ok(project.clone());
        }
        let Source::Machine(api) = &self.source else {
            return Err(AcmeError::rejected("the variable GCE_PROJECT is not set"));
        };
        let response =
            api.send(Method::GET, "/project/project-id", &METADATA_HEADERS, String::new()).await;
        Ok(String::from_utf8_lossy(&response.map_err(add_metadata_hint)?.body).trim().to_owned())
    }

    async fn fetch_token(&self) -> Result<(String, u64), AcmeError> {
        let own = self.fetch_source_token().await?;
        let Some(api) = &self.impersonation_api else { return Ok(own) };
        let token = format!("Bearer {}", own.0);
        let headers = [(AUTHORIZATION, token.as_str()), (CONTENT_TYPE, "application/json")];
        let request_body =
            json!({"scope": [SCOPE], "lifetime": format!("{TOKEN_TTL_SECS}s")}).to_string();
        let response: Value = api.send(Method::POST, "/", &headers, request_body).await?.json()?;
        let token = scalar_to_string(&response["accessToken"]);
        Ok((
            token.ok_or_else(|| AcmeError::rejected("Google returned no access token"))?,
            TOKEN_TTL_SECS,
        ))
    }

    async fn fetch_source_token(&self) -> Result<(String, u64), AcmeError> {
        let scope = if self.impersonation_api.is_some() { CLOUD_PLATFORM_SCOPE } else { SCOPE };
        let answer: Value = match &self.source {
            Source::Account { api, key, email, url } => {
                let now = unix_seconds(SystemTime::now());
                let claims =
                    json!({"iss": email, "scope": scope, "aud": url, "iat": now, "exp": now + 600});
                let header = json!({"typ": "JWT", "alg": "RS256"});
                let token = key.sign_jwt(&header, &claims, &RSA_PKCS1_SHA256);
                let grant = "urn:ietf:params:oauth:grant-type:jwt-bearer";
                let fields = [("grant_type", grant), ("assertion", &token)];
                api.send_form(Method::POST, "/", &fields).await?.json()?
            }
            Source::User { api, form_fields: fields } => {
                let fields: Vec<(&str, &str)> =
                    fields.iter().map(|(name, value)| (*name, value.as_str())).collect();
                api.send_form(Method::POST, "/", &fields).await?.json()?
            }
            Source::Other { api, exchange_request: request_body, subject } => {
                let mut request_body = request_body.clone();
                request_body["subjectToken"] = subject.token().await?.into();
                api.call(Method::POST, "/", Some(&request_body)).await?
            }
            Source::Machine(api) => {
                let path = "/instance/service-accounts/default/token";
                let response = api.send(Method::GET, path, &METADATA_HEADERS, String::new()).await;
                response.map_err(add_metadata_hint)?.json()?
            }
        };
        parse_token_response(&answer)
    }
}

impl SubjectTokenSource {
    fn new(source: &Value, variables: &ProviderEnv<'_>) -> Result<Self, String> {
        let (file, url) = (scalar_to_string(&source["file"]), scalar_to_string(&source["url"]));
        if file.is_none() && url.is_none() {
            return Err(
                "the external account's credential_source has neither file nor url".to_owned()
            );
        }
        let headers = source["headers"].as_object().into_iter().flatten();
        let header = |(name, value): (&String, &Value)| {
            Some((HeaderName::try_from(name.as_str()).ok()?, scalar_to_string(value)?))
        };
        let headers = headers.filter_map(header).collect();
        let api = url
            .map(|url| Ok::<_, String>((variables.api_client(&url, &[])?, headers)))
            .transpose()?;
        Ok(Self {
            file,
            api,
            token_field: scalar_to_string(&source["format"]["subject_token_field_name"]),
        })
    }

    async fn token(&self) -> Result<String, AcmeError> {
        let given = match (&self.file, &self.api) {
            (Some(file), _) => std::fs::read_to_string(file)
                .map_err(|error| AcmeError::rejected(format!("{file}: {error}")))?,
            (None, Some((api, headers))) => {
                let headers: Vec<(HeaderName, &str)> =
                    headers.iter().map(|(name, value)| (name.clone(), value.as_str())).collect();
                let response = api.send(Method::GET, "/", &headers, String::new()).await?;
                String::from_utf8_lossy(&response.body).into_owned()
            }
            (None, None) => String::new(),
        };
        let Some(field) = &self.token_field else { return Ok(given.trim().to_owned()) };
        let given: Value = serde_json::from_str(&given).map_err(AcmeError::rejected)?;
        scalar_to_string(&given[field]).ok_or_else(|| {
            AcmeError::rejected(format!("missing {field} in the external account's subject token"))
        })
    }
}

fn add_metadata_hint(error: AcmeError) -> AcmeError {
    let hint = "outside Google Cloud, set GCE_SERVICE_ACCOUNT_FILE";
    AcmeError::unavailable(format!("{error}; {hint}"))
}

const METADATA_HEADERS: [(HeaderName, &str); 1] =
    [(HeaderName::from_static("metadata-flavor"), "Google")];
const SCOPE: &str = "https://www.googleapis.com/auth/ndev.clouddns.readwrite";
/// The scope for credentials that are only exchanged for another account's token.
const CLOUD_PLATFORM_SCOPE: &str = "https://www.googleapis.com/auth/cloud-platform";
const TOKEN_TTL_SECS: u64 = 3600;
const METADATA_TIMEOUT: Duration = Duration::from_secs(5);
