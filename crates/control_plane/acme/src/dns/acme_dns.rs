//! acme-dns, a minimal DNS server for challenges. Names are delegated to it with `CNAME` records.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use http::Method;
use http::header::CONTENT_TYPE;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::api_client::{ApiClient, ProviderEnv};
use super::{DnsProvider, RecordNameForm, ZoneRecord, service};
use crate::acme_client::AcmeError;
use crate::storage::safe_write;

struct AcmeDns {
    base_url: String,
    storage: Storage,
    allowed_networks: Vec<String>,
}

/// Account storage, keyed by domain.
enum Storage {
    /// A file in lego's format.
    File(PathBuf),
    /// A storage service, which may also create the `CNAME` record.
    Http(ApiClient),
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Account {
    fulldomain: String,
    subdomain: String,
    username: String,
    password: String,
    server_url: String,
}

pub(super) fn new(variables: &ProviderEnv<'_>) -> Result<Box<dyn DnsProvider>, String> {
    let networks = variables.optional(&["ACME_DNS_ALLOWLIST"]).unwrap_or_default();
    let storage = match variables.optional(&["ACME_DNS_STORAGE_BASE_URL"]) {
        Some(url) => Storage::Http(variables.api_client(&url, &[])?),
        None => Storage::File(variables.required(&["ACME_DNS_STORAGE_PATH"])?.into()),
    };
    Ok(Box::new(AcmeDns {
        base_url: variables.required(&["ACME_DNS_API_BASE"])?,
        storage,
        allowed_networks: networks
            .split(',')
            .map(|it| it.trim().to_owned())
            .filter(|it| !it.is_empty())
            .collect(),
    }))
}

impl Storage {
    async fn find(&self, name: &str) -> Result<Option<Account>, AcmeError> {
        match self {
            Self::File(path) => Ok(read_accounts(path)?.remove(name)),
            Self::Http(api) => {
                let found = api.get_or_null(&format!("/{name}")).await?;
                Option::deserialize(found).map_err(AcmeError::unavailable)
            }
        }
    }

    /// Stores an account. Returns `true` if the `CNAME` record was created too.
    async fn put(&self, name: &str, account: &Account) -> Result<bool, AcmeError> {
        match self {
            Self::File(path) => {
                let mut accounts = read_accounts(path)?;
                accounts.insert(name.to_owned(), account.clone());
                let text = serde_json::to_string_pretty(&accounts).map_err(AcmeError::rejected)?;
                let failed = |error| AcmeError::rejected(format!("{}: {error}", path.display()));
                safe_write::write(path, text.as_bytes()).map_err(failed)?;
                // Early releases left the passwords world-readable. Only the file's owner can
                // change the mode.
                let _ = fs::set_permissions(path, Permissions::from_mode(0o600));
                Ok(false)
            }
            Self::Http(api) => {
                let (path, json) = (format!("/{name}"), [(CONTENT_TYPE, "application/json")]);
                let text = json!(account).to_string();
                let response = api.send(Method::POST, &path, &json, text).await?;
                Ok(response.status == http::StatusCode::CREATED)
            }
        }
    }
}

/// Reads the accounts file, which is created with the first account. An unreadable file is an
/// error, because `CNAME` records may point to its accounts.
fn read_accounts(path: &Path) -> Result<BTreeMap<String, Account>, AcmeError> {
    let failed = |error: String| AcmeError::rejected(format!("{}: {error}", path.display()));
    let bytes = match safe_write::read(path) {
        Ok(content) => content.bytes,
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        Err(error) => return Err(failed(error.to_string())),
    };
    if bytes.trim_ascii().is_empty() {
        return Ok(BTreeMap::new());
    }
    serde_json::from_slice(&bytes).map_err(|error| failed(error.to_string()))
}

impl AcmeDns {
    /// Returns the account for a domain. A new account is unusable until a `CNAME` record points to
    /// it.
    async fn get_or_register_account(&self, name: &str) -> Result<Account, AcmeError> {
        if let Some(account) = self.storage.find(name).await? {
            return Ok(account);
        }
        let api = build_api_client(&self.base_url, &[])?;
        let networks = (!self.allowed_networks.is_empty())
            .then(|| json!({"allowfrom": self.allowed_networks}));
        let made = api.call(Method::POST, "/register", networks.as_ref()).await?;
        let mut account = Account::deserialize(made).map_err(AcmeError::unavailable)?;
        account.server_url.clone_from(&self.base_url);
        if self.storage.put(name, &account).await? {
            return Ok(account);
        }
        let target = &account.fulldomain;
        Err(AcmeError::rejected(format!("create the record _acme-challenge.{name} CNAME {target}")))
    }

    async fn add_record(&self, entry: &ZoneRecord) -> Result<String, AcmeError> {
        let account = self.get_or_register_account(&entry.domain).await?;
        let headers = [("x-api-user", account.username), ("x-api-key", account.password)];
        let base = if account.server_url.is_empty() { &self.base_url } else { &account.server_url };
        let update = json!({"subdomain": account.subdomain, "txt": entry.value});
        build_api_client(base, &headers)?.call(Method::POST, "/update", Some(&update)).await?;
        Ok(String::new())
    }

    /// acme-dns keeps only the last two values, so no cleanup is needed.
    async fn remove_record(&self, _: &ZoneRecord, _: &str) -> Result<(), AcmeError> {
        Ok(())
    }
}

fn build_api_client(base: &str, headers: &[(&str, String)]) -> Result<ApiClient, AcmeError> {
    ProviderEnv::new(&|_| None, "").api_client(base, headers).map_err(AcmeError::rejected)
}

service!(AcmeDns;
    fn name_form(&self) -> RecordNameForm { RecordNameForm::Name }
    fn is_idempotent(&self) -> bool { true }
);

#[cfg(test)]
mod tests {
    use testkit::temp_dir::TempDir;

    use super::*;

    #[tokio::test]
    async fn account_file_is_private_and_not_overwritten_if_corrupt() {
        let directory = TempDir::create("acme-dns").expect("a folder");
        let path = directory.0.join("accounts.json");
        fs::write(&path, "").expect("a file");
        fs::set_permissions(&path, Permissions::from_mode(0o644)).expect("a mode");
        let storage = Storage::File(path.clone());
        let account = Account { username: "u".to_owned(), ..Account::default() };
        storage.put("a.example", &account).await.expect("a written file");
        storage.put("b.example", &account).await.expect("a written file");
        let found = storage.find("a.example").await.expect("a file");
        assert_eq!(found.map(|found| found.username).as_deref(), Some("u"));
        let mode = fs::metadata(&path).expect("a file").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);

        fs::write(&path, "{\"a.example\": {").expect("a damaged file");
        assert!(storage.find("b.example").await.is_err());
        assert!(storage.put("b.example", &account).await.is_err());
        assert_eq!(fs::read_to_string(&path).expect("a file"), "{\"a.example\": {");
    }
}
