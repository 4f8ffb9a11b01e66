//! Fetches and caches AWS credentials.

use std::time::{Duration, SystemTime};

use http::header::AUTHORIZATION;
use http::{Request, StatusCode};
use serde::Deserialize;
use tokio::sync::Mutex;
use util::url::UrlParts;

use super::source::{
    AwsCredentials, CredentialSource, InstanceMetadata, StsClient, configured_region,
};
use super::{SignableRequest, SigningScope, process};
use crate::{HttpClientOptions, HttpRequestError, OutboundHttpClient, form_encode};

/// Finds credentials where the AWS tools look for them, and refreshes them before they expire.
#[derive(Debug)]
pub struct AwsCredentialProvider {
    source: CredentialSource,
    cached: Mutex<Option<AwsCredentials>>,
}

/// Credentials as returned by a metadata service or a `credential_process` command.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct CredentialsResponse {
    access_key_id: Option<String>,
    secret_access_key: Option<String>,
    #[serde(alias = "SessionToken")]
    token: Option<String>,
    expiration: Option<String>,
}

impl CredentialsResponse {
    fn parse(json: &[u8], origin: &str) -> Result<AwsCredentials, HttpRequestError> {
        // The parser's message could quote a secret.
        let response: Self = serde_json::from_slice(json).map_err(|_| {
            HttpRequestError::Credentials(format!("{origin} returned invalid JSON"))
        })?;
        response.into_credentials(origin)
    }

    fn into_credentials(self, origin: &str) -> Result<AwsCredentials, HttpRequestError> {
        let error = |what: &str| HttpRequestError::Credentials(format!("{origin} returned {what}"));
        let filled = |text: Option<String>| text.filter(|it| !it.is_empty());
        let expires_at = filled(self.expiration).map(|text| {
            // With an unreadable time, the credentials serve only one request.
            util::rfc3339::parse(&text).unwrap_or(SystemTime::UNIX_EPOCH)
        });
        Ok(AwsCredentials {
            access_key_id: filled(self.access_key_id).ok_or_else(|| error("no AccessKeyId"))?,
            secret_access_key: filled(self.secret_access_key)
                .ok_or_else(|| error("no SecretAccessKey"))?,
            session_token: filled(self.token),
            expires_at,
        })
    }
}

impl AwsCredentialProvider {
    /// Creates a provider with static credentials.
    pub fn from_keys(id: &str, secret: &str) -> Self {
        let (id, secret) = (id.to_owned(), secret.to_owned());
        let credentials = AwsCredentials {
            access_key_id: id,
            secret_access_key: secret,
            session_token: None,
            expires_at: None,
        };
        Self { source: CredentialSource::Fixed(credentials), cached: Mutex::default() }
    }

    /// Selects a credential source from environment variables and files. Sends no request.
    pub fn discover(variable: impl Fn(&str) -> Option<String>) -> Self {
        let source = CredentialSource::discover(&variable);
        Self { source, cached: Mutex::default() }
    }

    /// Returns a provider that assumes `role` with these credentials.
    pub fn assume_role(
        self,
        role: &str,
        external_id: Option<String>,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Self {
        let source = self.source.assume_role(role.to_owned(), external_id, None, &variable);
        Self { source, cached: Mutex::default() }
    }

    /// Returns credentials that stay valid for at least a few more minutes.
    pub async fn credentials(&self) -> Result<AwsCredentials, HttpRequestError> {
        if let CredentialSource::Fixed(credentials) = &self.source {
            return Ok(credentials.clone());
        }
        let mut known = self.cached.lock().await;
        let is_good = |known: &AwsCredentials| {
            known.expires_at.is_none_or(|expires| expires > SystemTime::now() + REFRESH_MARGIN)
        };
        if let Some(credentials) = known.as_ref().filter(|known| is_good(known)) {
            return Ok(credentials.clone());
        }
        let credentials = self.source.fetch().await?;
        *known = Some(credentials.clone());
        Ok(credentials)
    }
}

impl CredentialSource {
    async fn fetch(&self) -> Result<AwsCredentials, HttpRequestError> {
        match self {
            CredentialSource::Fixed(credentials) => Ok(credentials.clone()),
            CredentialSource::WebIdentity { sts, role, session_name, token_file: file } => {
                let token = read_file(file)?;
                let query = format!(
                    "Action=AssumeRoleWithWebIdentity&RoleArn={}&RoleSessionName={}&Version=2011-06-15\
                     &WebIdentityToken={}",
                    form_encode(role),
                    form_encode(session_name),
                    form_encode(token.trim())
                );
                sts.request_credentials(&query, None).await
            }
            CredentialSource::Role { sts, role, external_id, session_name, base } => {
                // The signature requires parameters sorted by name.
                let external_id = external_id.as_deref().map(form_encode);
                let external_id = external_id.map(|id| format!("&ExternalId={id}"));
                let query = format!(
                    "Action=AssumeRole{}&RoleArn={}&RoleSessionName={}&Version=2011-06-15",
                    external_id.unwrap_or_default(),
                    form_encode(role),
                    form_encode(session_name)
                );
                let base = Box::pin(base.fetch()).await?;
                sts.request_credentials(&query, Some(&base)).await
            }
            CredentialSource::Process(command) => {
                let output = process::run(command, PROCESS_TIMEOUT).await.map_err(|reason| {
                    HttpRequestError::Credentials(format!("credential_process {reason}"))
                })?;
                CredentialsResponse::parse(&output, "credential_process")
            }
            CredentialSource::Container { url, token, token_file } => {
                let token = match token_file {
                    Some(file) => Some(read_file(file)?.trim().to_owned()),
                    None => token.clone(),
                };
                let mut request = Request::get("/");
                if let Some(token) = token {
                    request = request.header(AUTHORIZATION, token);
                }
                let response =
                    metadata_client(url)?.send(request.body("")?).await?.error_for_status()?;
                CredentialsResponse::parse(&response.body, "the container credentials endpoint")
            }
            CredentialSource::Machine(machine) => machine.fetch_credentials().await,
            CredentialSource::Unavailable(reason) => {
                Err(HttpRequestError::Credentials(reason.clone()))
            }
        }
    }
}

/// Returns the region from the environment or the profile, or else from the instance metadata.
pub async fn resolve_region(
    variable: impl Fn(&str) -> Option<String>,
) -> Result<String, HttpRequestError> {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Document {
        region: String,
    }

    let variable = |name: &str| variable(name).filter(|value| !value.is_empty());
    if let Some(region) = configured_region(&variable) {
        return Ok(region);
    }
    let missing = |cause: &str| {
        HttpRequestError::Credentials(format!(
            "no AWS region: set AWS_REGION, or region in the profile{cause}"
        ))
    };
    let machine = InstanceMetadata::from_env(&variable).ok_or_else(|| missing(""))?;
    let document = machine.get("/latest/dynamic/instance-identity/document").await;
    let document = document.map_err(|error| missing(&format!(" ({error})")))?;
    serde_json::from_str::<Document>(&document)
        .map(|document| document.region)
        .map_err(|source| HttpRequestError::Json { address: machine.endpoint, source })
}

impl StsClient {
    /// Sends an STS request for a role, signed if `signer` is set.
    async fn request_credentials(
        &self,
        query: &str,
        signer: Option<&AwsCredentials>,
    ) -> Result<AwsCredentials, HttpRequestError> {
        let mut request = Request::get(format!("/?{query}"));
        if let Some(signer) = signer {
            let host = UrlParts::split(&self.endpoint).host_port();
            let signed = SignableRequest { method: "GET", host, path: "/", query, body: b"" };
            let scope = SigningScope { service: "sts", region: &self.region };
            for (name, value) in signed.sign(signer, scope, SystemTime::now())? {
                request = request.header(name, value);
            }
        }
        // Unlike the metadata services, STS is on the internet.
        let options =
            HttpClientOptions { proxies: Some(crate::proxies_from_env()), ..metadata_options() };
        let client = OutboundHttpClient::new(self.endpoint.parse()?, options);
        let response = client.send(request.body("")?).await?.error_for_status()?;
        let text = String::from_utf8_lossy(&response.body).into_owned();
        let element = |name| Some(crate::xml::element_text(&text, name));
        let answer = CredentialsResponse {
            access_key_id: element("AccessKeyId"),
            secret_access_key: element("SecretAccessKey"),
            token: element("SessionToken"),
            expiration: element("Expiration"),
        };
        answer.into_credentials("STS")
    }
}

impl InstanceMetadata {
    /// Fetches a metadata path with an IMDSv2 token. The token response has a hop limit of one, so
    /// a container behind a bridge does not receive it. In that case, tries without a token
    /// (IMDSv1).
    async fn get(&self, path: &str) -> Result<String, HttpRequestError> {
        let client = metadata_client(&self.endpoint)?;
        let request = Request::put("/latest/api/token");
        let request = request.header("x-aws-ec2-metadata-token-ttl-seconds", "60").body("")?;
        let token = client.send(request).await.ok().filter(|token| token.status.is_success());
        let mut request = Request::get(path);
        if let Some(token) = &token {
            request = request.header("x-aws-ec2-metadata-token", token.body.as_ref());
        }
        let response = client.send(request.body("")?).await?;
        if token.is_none() && response.status == StatusCode::UNAUTHORIZED {
            let reason =
                "returned no IMDSv2 token; set the instance's HttpPutResponseHopLimit to 2";
            return Err(HttpRequestError::Url { url: self.endpoint.clone(), reason });
        }
        Ok(String::from_utf8_lossy(&response.error_for_status()?.body).into_owned())
    }

    async fn fetch_credentials(&self) -> Result<AwsCredentials, HttpRequestError> {
        const PATH: &str = "/latest/meta-data/iam/security-credentials/";
        let roles = self.get(PATH).await?;
        let role = roles.lines().next().unwrap_or_default();
        let answer = self.get(&format!("{PATH}{role}")).await?;
        CredentialsResponse::parse(answer.as_bytes(), "the instance metadata service")
    }
}

/// Creates a client with short timeouts, for a nearby service that responds immediately or not at
/// all.
fn metadata_client(url: &str) -> Result<OutboundHttpClient, HttpRequestError> {
    Ok(OutboundHttpClient::new(url.parse()?, metadata_options()))
}

fn metadata_options() -> HttpClientOptions {
    HttpClientOptions {
        connect_timeout: METADATA_TIMEOUT,
        timeout: METADATA_TIMEOUT,
        ..HttpClientOptions::default()
    }
}

fn read_file(file: &str) -> Result<String, HttpRequestError> {
    std::fs::read_to_string(file)
        .map_err(|source| HttpRequestError::Connect { address: file.into(), source })
}

/// As in the AWS SDK for Go.
const PROCESS_TIMEOUT: Duration = Duration::from_secs(60);
const METADATA_TIMEOUT: Duration = Duration::from_secs(5);
/// How long before their expiry credentials are refreshed.
const REFRESH_MARGIN: Duration = Duration::from_secs(300);

#[cfg(test)]
mod tests {
    use testkit::temp_dir::TempDir;

    use super::*;

    const KEYS: &str =
        r#"{"AccessKeyId":"a","SecretAccessKey":"b","SessionToken":null,"Expiration":null}"#;

    #[test]
    fn credentials_response_needs_key_id_and_secret_key() {
        let error = |json: &str| {
            CredentialsResponse::parse(json.as_bytes(), "it").expect_err(json).to_string()
        };
        assert_eq!(error(r#"{"error":"later"}"#), "it returned no AccessKeyId");
        assert_eq!(
            error(r#"{"AccessKeyId":"a","SecretAccessKey":""}"#),
            "it returned no SecretAccessKey"
        );
        assert_eq!(error(r#""secret""#), "it returned invalid JSON");
    }

    #[tokio::test]
    async fn failed_credential_process_is_rerun_on_the_next_call() {
        let directory = TempDir::create("aws").expect("a directory");
        let marker = directory.0.join("ran").display().to_string();
        let command = format!("echo '{KEYS}'; [ -e {marker} ] || ! touch {marker}");
        let source = CredentialSource::Process(command);
        let provider = AwsCredentialProvider { source, cached: Mutex::default() };
        assert!(provider.credentials().await.is_err());
        assert_eq!(provider.credentials().await.expect("credentials").access_key_id, "a");
    }
}
