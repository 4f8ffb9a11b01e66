//! The AWS credential chain: selects environment variables, a profile, web identity, or a container
//! or instance role. Sends no request.

use std::time::SystemTime;

use super::dns_suffix;
use super::profile::Profile;

/// An AWS access key and its expiry time.
#[derive(Clone, PartialEq, Eq)]
pub struct AwsCredentials {
    pub access_key_id: String,
    pub secret_access_key: String,
    /// The session token of temporary credentials.
    pub session_token: Option<String>,
    pub expires_at: Option<SystemTime>,
}

impl std::fmt::Debug for AwsCredentials {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("Credentials")
            .field("id", &self.access_key_id)
            .finish_non_exhaustive()
    }
}

#[derive(Debug)]
pub(super) enum CredentialSource {
    Fixed(AwsCredentials),
    /// `AssumeRoleWithWebIdentity`, with a token file that the platform (such as Kubernetes)
    /// maintains.
    WebIdentity {
        sts: StsClient,
        role: String,
        session_name: String,
        token_file: String,
    },
    /// `AssumeRole` with other credentials, often across accounts.
    Role {
        sts: StsClient,
        role: String,
        external_id: Option<String>,
        session_name: String,
        base: Box<CredentialSource>,
    },
    /// A `credential_process` command.
    Process(String),
    /// The container credentials endpoint.
    Container {
        url: String,
        token: Option<String>,
        token_file: Option<String>,
    },
    /// The IAM role of the EC2 instance.
    Machine(InstanceMetadata),
    /// Holds the error message.
    Unavailable(String),
}

/// The AWS Security Token Service (STS).
#[derive(Clone, Debug)]
pub(super) struct StsClient {
    pub(super) endpoint: String,
    pub(super) region: String,
}

/// The EC2 instance metadata service (IMDS).
#[derive(Clone, Debug)]
pub(super) struct InstanceMetadata {
    pub(super) endpoint: String,
}

/// Looks up an environment variable.
type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

impl CredentialSource {
    pub(super) fn discover(variable: Variables<'_>) -> Self {
        let variable: Variables<'_> = &|name| variable(name).filter(|value| !value.is_empty());
        let profile = || Self::from_profile(variable, &profile_name(variable), 0);
        let web_identity = || {
            Some(Self::WebIdentity {
                role: variable("AWS_ROLE_ARN")?,
                token_file: variable("AWS_WEB_IDENTITY_TOKEN_FILE")?,
                sts: StsClient::from_env(variable),
                session_name: role_session_name(None, variable),
            })
        };
        // An explicit `AWS_PROFILE` takes precedence over web identity.
        let named = || variable("AWS_PROFILE").and_then(|_| profile());
        let source =
            Self::from_keys(variable).or_else(named).or_else(web_identity).or_else(profile);
        source.or_else(|| Self::from_platform(variable)).unwrap_or_else(|| {
            Self::Unavailable(
                "the environment has no AWS_ACCESS_KEY_ID, credentials file or IAM role".to_owned(),
            )
        })
    }

    pub(super) fn assume_role(
        self,
        role: String,
        external_id: Option<String>,
        session_name: Option<String>,
        variable: Variables<'_>,
    ) -> Self {
        Self::Role {
            sts: StsClient::from_env(variable),
            role,
            external_id,
            session_name: role_session_name(session_name, variable),
            base: Box::new(self),
        }
    }

    fn from_keys(variable: Variables<'_>) -> Option<Self> {
        Some(Self::Fixed(AwsCredentials {
            access_key_id: variable("AWS_ACCESS_KEY_ID")?,
            secret_access_key: variable("AWS_SECRET_ACCESS_KEY")?,
            session_token: variable("AWS_SESSION_TOKEN"),
            expires_at: None,
        }))
    }

    fn from_platform(variable: Variables<'_>) -> Option<Self> {
        Self::from_container(variable)
            .or_else(|| InstanceMetadata::from_env(variable).map(Self::Machine))
    }

    fn from_container(variable: Variables<'_>) -> Option<Self> {
        let relative = variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI");
        let relative = relative.map(|path| format!("http://169.254.170.2{path}"));
        Some(Self::Container {
            url: relative.or_else(|| variable("AWS_CONTAINER_CREDENTIALS_FULL_URI"))?,
            token: variable("AWS_CONTAINER_AUTHORIZATION_TOKEN"),
            token_file: variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"),
        })
    }

    /// Returns `None` if the profile names no credentials. A profile with a role never yields
    /// another identity.
    fn from_profile(variable: Variables<'_>, name: &str, depth: usize) -> Option<Self> {
        let profile = Profile::load(name, &variable);
        let own = Self::from_keys(&|key| profile.get(&key.to_ascii_lowercase()))
            .or_else(|| profile.get("credential_process").map(Self::Process));
        let Some(role) = profile.get("role_arn") else { return own };
        let session_name = profile.get("role_session_name");
        let base = if let Some(source) = profile.get("source_profile") {
            match source == name {
                true => own,
                false if depth < PROFILE_DEPTH_MAX => {
                    Self::from_profile(variable, &source, depth + 1)
                }
                false => None,
            }
        } else if let Some(source) = profile.get("credential_source") {
            match source.as_str() {
                "Environment" => Self::from_keys(variable),
                "EcsContainer" => Self::from_container(variable),
                "Ec2InstanceMetadata" => InstanceMetadata::from_env(variable).map(Self::Machine),
                _ => None,
            }
        } else if let Some(token_file) = profile.get("web_identity_token_file") {
            let (sts, session_name) =
                (StsClient::from_env(variable), role_session_name(session_name, variable));
            return Some(Self::WebIdentity { sts, role, session_name, token_file });
        } else {
            own.or_else(|| Self::from_platform(variable))
        };
        Some(match base {
            Some(base) => {
                base.assume_role(role, profile.get("external_id"), session_name, variable)
            }
            None => Self::Unavailable(format!(
                "AWS profile {name:?} has no credentials for its role_arn: check its source_profile or credential_source"
            )),
        })
    }
}

impl StsClient {
    /// Prefers the regional endpoint, which is also reachable from private networks. Tokens from
    /// the global endpoint are only valid in older regions.
    fn from_env(variable: Variables<'_>) -> Self {
        let is_global = variable("AWS_STS_REGIONAL_ENDPOINTS").is_some_and(|it| it == "legacy");
        let endpoint = variable("AWS_ENDPOINT_URL_STS").or_else(|| variable("AWS_ENDPOINT_URL"));
        let region = configured_region(variable).filter(|_| !is_global || endpoint.is_some());
        let endpoint = endpoint.unwrap_or_else(|| match &region {
            Some(region) => format!("https://sts.{region}.{}", dns_suffix(region)),
            None => "https://sts.amazonaws.com".to_owned(),
        });
        Self { endpoint, region: region.unwrap_or_else(|| "us-east-1".to_owned()) }
    }
}

impl InstanceMetadata {
    pub(super) fn from_env(variable: Variables<'_>) -> Option<Self> {
        let is_off = variable("AWS_EC2_METADATA_DISABLED");
        let is_off = is_off.is_some_and(|value| value.eq_ignore_ascii_case("true"));
        let endpoint = variable("AWS_EC2_METADATA_SERVICE_ENDPOINT");
        let mode = variable("AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE");
        let usual = match mode.is_some_and(|mode| mode.eq_ignore_ascii_case("IPv6")) {
            true => "http://[fd00:ec2::254]",
            false => "http://169.254.169.254",
        };
        let endpoint = endpoint.unwrap_or_else(|| usual.to_owned());
        (!is_off).then_some(Self { endpoint })
    }
}

/// Returns the region of the environment, or else of the profile.
pub(super) fn configured_region(variable: Variables<'_>) -> Option<String> {
    let region = variable("AWS_REGION").or_else(|| variable("AWS_DEFAULT_REGION"));
    region.or_else(|| Profile::load(&profile_name(variable), &variable).get("region"))
}

fn profile_name(variable: Variables<'_>) -> String {
    variable("AWS_PROFILE").unwrap_or_else(|| "default".to_owned())
}

fn role_session_name(of_profile: Option<String>, variable: Variables<'_>) -> String {
    let name = of_profile.or_else(|| variable("AWS_ROLE_SESSION_NAME"));
    name.unwrap_or_else(|| "ferrovia".to_owned())
}

/// Maximum depth of a `source_profile` chain.
const PROFILE_DEPTH_MAX: usize = 5;

#[cfg(test)]
mod tests {
    use super::*;

    fn source(variables: &[(&str, &str)]) -> CredentialSource {
        let find = |name: &str| {
            let found = variables.iter().find(|(known, _)| *known == name);
            found.map(|(_, value)| (*value).to_owned())
        };
        CredentialSource::discover(&find)
    }

    #[test]
    fn credential_sources_follow_aws_cli_precedence() {
        let keys = [("AWS_ACCESS_KEY_ID", "a"), ("AWS_SECRET_ACCESS_KEY", "b")];
        let role = [("AWS_ROLE_ARN", "arn"), ("AWS_WEB_IDENTITY_TOKEN_FILE", "/token")];
        let container = ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "/v2/x");
        let all = [keys[0], keys[1], role[0], role[1], container];
        assert!(matches!(source(&all), CredentialSource::Fixed(_)));
        assert!(matches!(source(&all[2..]), CredentialSource::WebIdentity { .. }));
        let CredentialSource::Container { url, .. } = source(&all[4..]) else {
            panic!("a container")
        };
        assert_eq!(url, "http://169.254.170.2/v2/x");
        assert!(matches!(source(&[]), CredentialSource::Machine(_)));
        assert!(matches!(
            source(&[("AWS_EC2_METADATA_DISABLED", "true")]),
            CredentialSource::Unavailable(_)
        ));
    }

    #[test]
    fn web_identity_uses_regional_sts_endpoint() {
        let check = |region: &[(&str, &str)], expected: &str| {
            let role = [("AWS_ROLE_ARN", "arn"), ("AWS_WEB_IDENTITY_TOKEN_FILE", "/token")];
            let found = source(&[&role, region].concat());
            let CredentialSource::WebIdentity { sts, .. } = found else {
                panic!("a role for a token")
            };
            assert_eq!(sts.endpoint, expected);
        };
        check(&[("AWS_REGION", "eu-south-1")], "https://sts.eu-south-1.amazonaws.com");
        check(&[("AWS_REGION", "cn-north-1")], "https://sts.cn-north-1.amazonaws.com.cn");
        check(&[], "https://sts.amazonaws.com");
    }

    #[test]
    fn profile_role_arn_is_assumed_or_fails() {
        let directory = testkit::temp_dir::TempDir::create("aws").expect("a directory");
        let file = directory.0.join("config").display().to_string();
        let select = |lines: &str| {
            std::fs::write(
                &file,
                format!("[default]\nrole_arn = arn\nregion = eu-west-1 # Ireland\n{lines}"),
            )
            .expect("a file");
            source(&[("AWS_CONFIG_FILE", &file)])
        };
        let base = |lines: &str| {
            let CredentialSource::Role { sts, base, .. } = select(lines) else { panic!("{lines}") };
            assert_eq!(sts.region, "eu-west-1");
            *base
        };
        assert!(matches!(base("credential_process = x"), CredentialSource::Process(_)));
        assert!(matches!(
            base("aws_access_key_id=a\nAWS_SECRET_ACCESS_KEY=b"),
            CredentialSource::Fixed(_)
        ));
        assert!(matches!(
            base("credential_source = Ec2InstanceMetadata"),
            CredentialSource::Machine(_)
        ));
        assert!(matches!(
            select("web_identity_token_file = /t"),
            CredentialSource::WebIdentity { .. }
        ));
        for broken in ["source_profile = missing", "credential_source = EcsContainer"] {
            assert!(matches!(select(broken), CredentialSource::Unavailable(_)), "{broken}");
        }
    }
}
