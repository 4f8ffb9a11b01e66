//! Azure credentials: service principal, workload identity or managed identity.

use std::process::Command;
use std::time::Duration;

use http::{HeaderName, Method};
use serde_json::Value;
use util::url::locate_authority;

use super::api_client::{
    ApiClient, CachedToken, ProviderEnv, parse_token_response, scalar_to_string,
};
use crate::acme_client::AcmeError;

pub(super) struct AzureCredentials {
    source: Source,
    token: CachedToken,
}

enum Source {
    /// A service principal with a secret or a federated token, as in Kubernetes.
    Principal {
        api: ApiClient,
        client_id: String,
        scope: String,
        credential: ClientCredential,
    },
    /// App Service and Container Apps.
    App {
        api: ApiClient,
        path: String,
        secret: String,
    },
    Machine {
        api: ApiClient,
        path: String,
    },
    /// The login of the Azure CLI (`az`).
    Tool {
        resource: String,
        tenant: Option<String>,
    },
}

enum ClientCredential {
    Secret(String),
    Token(String),
    TokenFile(String),
}

impl AzureCredentials {
    /// Locates credentials as Microsoft's tools do. Sends no request. `resource` is the token's
    /// audience.
    pub(super) fn discover(
        variables: &ProviderEnv<'_>,
        login: &str,
        resource: &str,
    ) -> Result<Self, String> {
        let find = |name: &str| variables.optional(&[name]);
        let method = find("AZURE_AUTH_METHOD").unwrap_or_default().to_lowercase();
        let wants = |name: &str| method.is_empty() || method == name;
        let secret =
            find("AZURE_CLIENT_SECRET").map(ClientCredential::Secret).filter(|_| wants("env"));
        let given = || {
            let file = find("AZURE_OIDC_TOKEN_FILE_PATH").map(ClientCredential::TokenFile);
            file.or_else(|| find("AZURE_OIDC_TOKEN").map(ClientCredential::Token))
                .filter(|_| method == "oidc")
        };
        let pod = || {
            find("AZURE_FEDERATED_TOKEN_FILE")
                .map(ClientCredential::TokenFile)
                .filter(|_| wants("wli"))
        };
        let source = match (secret.or_else(given).or_else(pod), method.as_str()) {
            (Some(credential), _) => {
                let tenant = variables.required(&["AZURE_TENANT_ID"])?;
                Source::Principal {
                    api: variables
                        .api_client(&format!("{login}/{tenant}/oauth2/v2.0/token"), &[])?,
                    client_id: variables.required(&["AZURE_CLIENT_ID"])?,
                    scope: format!("{resource}/.default"),
                    credential,
                }
            }
            (None, "" | "msi") => Self::managed_identity_source(variables, resource)?,
            (None, "cli") => {
                Source::Tool { resource: resource.to_owned(), tenant: find("AZURE_TENANT_ID") }
            }
            (None, "env") => return Err("the variable AZURE_CLIENT_SECRET is not set".to_owned()),
            (None, "wli") => {
                return Err("the variable AZURE_FEDERATED_TOKEN_FILE is not set".to_owned());
            }
            (None, "oidc") => {
                return Err("the variable AZURE_OIDC_TOKEN_FILE_PATH is not set".to_owned());
            }
            (None, other) => return Err(format!("AZURE_AUTH_METHOD: {other:?} is not supported")),
        };
        Ok(Self { source, token: CachedToken::default() })
    }

    fn managed_identity_source(
        variables: &ProviderEnv<'_>,
        resource: &str,
    ) -> Result<Source, String> {
        let resource = clients::form_encode(&format!("{resource}/"));
        let client = variables.optional(&["AZURE_CLIENT_ID"]);
        let client = client.map(|id| format!("&client_id={id}")).unwrap_or_default();
        let app = variables
            .optional(&["IDENTITY_ENDPOINT"])
            .zip(variables.optional(&["IDENTITY_HEADER"]));
        if let Some((url, secret)) = app {
            let (url, path) = split_origin_and_path(&url);
            let path = format!("{path}?api-version=2019-08-01&resource={resource}{client}");
            return Ok(Source::App {
                api: ApiClient::for_metadata(url, METADATA_TIMEOUT)?,
                path,
                secret,
            });
        }
        let api = ApiClient::for_metadata("http://169.254.169.254", METADATA_TIMEOUT)?;
        let path = format!(
            "/metadata/identity/oauth2/token?api-version=2018-02-01&resource={resource}{client}"
        );
        Ok(Source::Machine { api, path })
    }

    pub(super) async fn token(&self) -> Result<String, AcmeError> {
        self.token.get_or_refresh(self.fetch_token()).await
    }

    async fn fetch_token(&self) -> Result<(String, u64), AcmeError> {
        let answer: Value = match &self.source {
            Source::Principal { api, client_id, scope, credential } => {
                let mut fields = vec![
                    ("grant_type", "client_credentials"),
                    ("client_id", client_id.as_str()),
                    ("scope", scope),
                ];
                // The token file is rotated, so read it every time.
                let read = match credential {
                    ClientCredential::TokenFile(file) => std::fs::read_to_string(file)
                        .map_err(|error| AcmeError::rejected(format!("{file}: {error}")))?,
                    ClientCredential::Token(token) => token.clone(),
                    ClientCredential::Secret(_) => String::new(),
                };
                match credential {
                    ClientCredential::Secret(secret) => fields.push(("client_secret", secret)),
                    _ => fields.extend([
                        (
                            "client_assertion_type",
                            "urn:ietf:params:oauth:client-assertion-type:jwt-bearer",
                        ),
                        ("client_assertion", read.trim()),
                    ]),
                }
                api.send_form(Method::POST, "/", &fields).await?.json()?
            }
            Source::App { api, path, secret } => {
                let header = [(HeaderName::from_static("x-identity-header"), secret.as_str())];
                api.send(Method::GET, path, &header, String::new()).await?.json()?
            }
            Source::Machine { api, path } => {
                let header = [(HeaderName::from_static("metadata"), "true")];
                let response = api.send(Method::GET, path, &header, String::new()).await;
                let hint =
                    "outside Azure, set AZURE_CLIENT_ID, AZURE_CLIENT_SECRET and AZURE_TENANT_ID";
                response
                    .map_err(|error| AcmeError::unavailable(format!("{error}; {hint}")))?
                    .json()?
            }
            Source::Tool { resource, tenant } => {
                return fetch_cli_token(resource, tenant.as_deref()).await;
            }
        };
        parse_token_response(&answer)
    }
}

async fn fetch_cli_token(resource: &str, tenant: Option<&str>) -> Result<(String, u64), AcmeError> {
    let mut command = Command::new("az");
    command.args(["account", "get-access-token", "--output", "json", "--resource", resource]);
    command.args(tenant.into_iter().flat_map(|tenant| ["--tenant", tenant]));
    let output = tasks::spawn_blocking(move || command.output()).await;
    let output = output.map_err(AcmeError::unavailable)?;
    let output = output.map_err(|error| AcmeError::rejected(format!("az: {error}")))?;
    let response: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    let failed = || {
        let why = String::from_utf8_lossy(&output.stderr);
        AcmeError::rejected(format!("az returned no token: {}", why.trim()))
    };
    Ok((scalar_to_string(&response["accessToken"]).ok_or_else(failed)?, CLI_TOKEN_TTL_SECS))
}

/// Splits a URL into origin and path.
fn split_origin_and_path(url: &str) -> (&str, &str) {
    url.split_at(locate_authority(url.as_bytes()).end)
}

/// Short, because the metadata service does not respond outside Azure.
const METADATA_TIMEOUT: Duration = Duration::from_secs(2);
/// `az` caches a token until a few minutes before it expires.
const CLI_TOKEN_TTL_SECS: u64 = 180;
