//! One login on one server: finds the entry, checks the password, and authorizes the entry.
//!
//! The typed name only selects the entry. It can be a `cn` or an alias that equals another user's
//! account name, so group membership and the username come from the entry.

use super::connection::{LdapEntry, LdapOperation, SIZE_LIMIT_EXCEEDED, SUCCESS, SearchRequest};
use super::filter::{self, escape_dn_value, escape_value};
use super::{
    BUSY, LdapSettings, NO_SUCH_OBJECT, PoolKind, Server, UNAVAILABLE, requires_tls,
    result_code_error, server_error,
};
use crate::AuthServerError;

/// An authenticated and authorized user.
#[derive(Clone, Debug)]
pub struct LdapUser {
    /// The username, as the directory spells it.
    pub username: String,
    pub entry: LdapEntry,
}

impl crate::HeapSize for LdapUser {
    fn heap_bytes(&self) -> usize {
        self.username.heap_bytes() + self.entry.dn.heap_bytes() + self.entry.attributes.heap_bytes()
    }
}

pub(super) struct Login<'a> {
    pub(super) settings: &'a LdapSettings,
    pub(super) server: &'a Server,
    pub(super) login_name: &'a str,
    pub(super) password: &'a [u8],
}

impl Login<'_> {
    pub(super) async fn run(&self) -> Result<Option<LdapUser>, AuthServerError> {
        let Some(entry) = self.authenticate().await? else { return Ok(None) };
        let user = LdapUser { username: self.resolve_username(&entry).await?, entry };
        let is_allowed = self.settings.allowed_groups.is_empty()
            && self.settings.allowed_users.is_empty()
            || self.is_allowed_user(&user).await?
            || self.is_group_member(&user.entry).await?;
        Ok(is_allowed.then_some(user))
    }

    async fn authenticate(&self) -> Result<Option<LdapEntry>, AuthServerError> {
        let mut attributes = self.login_attributes();
        attributes.extend(["cn", UID, SAM_ACCOUNT_NAME]);
        attributes.extend(self.username_attribute());
        attributes.sort_unstable();
        attributes.dedup();
        let found = match self.direct_dn() {
            Some(dn) => Some(LdapEntry { dn, attributes: Vec::new() }),
            None => self.find_user(&attributes).await?,
        };
        let Some(mut entry) = found else { return Ok(None) };
        // Users can often read more of their own entry than the search account can.
        let is_complete = entry.get(self.username_attribute().unwrap_or(UID)).is_some();
        let read = build_base_search(&entry.dn, "(objectClass=*)", &attributes)?;
        let bind = LdapOperation {
            bind_credentials: Some((&entry.dn, self.password)),
            search: (!is_complete).then_some(read),
            is_search_optional: true,
        };
        let (code, mut own) = self.server.execute(self.settings, PoolKind::User, &bind).await?;
        // RFC 4511, A.2: with these result codes, the server has not checked the password.
        if matches!(code, BUSY | UNAVAILABLE) || requires_tls(code) {
            return Err(result_code_error(code));
        }
        if let Some(own) = own.pop() {
            entry.dn = own.dn;
            entry.attributes.extend(own.attributes);
        }
        Ok((code == SUCCESS).then_some(entry))
    }

    /// Searches for the user, who must match exactly one entry.
    async fn find_user(&self, attributes: &[&str]) -> Result<Option<LdapEntry>, AuthServerError> {
        let filter = self.settings.search_filter.replace("%s", &escape_value(self.login_name));
        let found = self.search_users(&filter, attributes).await?;
        Ok(found.filter(|found| found.len() == 1).and_then(|mut found| found.pop()))
    }

    async fn resolve_username(&self, entry: &LdapEntry) -> Result<String, AuthServerError> {
        let attribute = self.username_attribute();
        let attributes = attribute.map_or_else(|| self.login_attributes(), |it| vec![it]);
        let names: Vec<&str> =
            attributes.iter().flat_map(|it| attribute_values(entry, it)).collect();
        let typed = names
            .iter()
            .find(|name| normalize_name(name) == normalize_name(self.login_name))
            .copied();
        // Servers also normalize Unicode. If only one value can have matched, it is the name.
        let is_certain = self.settings.search_filter.matches("%s").count() <= 1
            && names.windows(2).all(|pair| pair[0] == pair[1]);
        let other = names.first().copied().filter(|_| attribute.is_some() || is_certain);
        let name = match typed.or(other) {
            Some(name) => name,
            None if self.owns_login_name(entry).await? => self.login_name,
            None => entry.dn.as_str(),
        };
        Ok(name.to_owned())
    }

    /// Returns `true` if `allowedUsers` names the user.
    async fn is_allowed_user(&self, user: &LdapUser) -> Result<bool, AuthServerError> {
        let has =
            |name: &str| self.settings.allowed_users.iter().any(|it| it.eq_ignore_ascii_case(name));
        // A name must not pass for another user's DN.
        let has_name = |name: &str| !name.contains('=') && has(name);
        let aliases = self.username_attribute().map(|it| attribute_values(&user.entry, it));
        let is_listed = has(&user.entry.dn)
            || self.direct_dn().is_some_and(|dn| has(&dn))
            || has_name(&user.username)
            || aliases.unwrap_or_default().into_iter().any(has_name);
        Ok(is_listed || has_name(self.login_name) && self.owns_login_name(&user.entry).await?)
    }

    /// Returns `true` unless the typed name is, or could be, the username of another entry.
    async fn owns_login_name(&self, entry: &LdapEntry) -> Result<bool, AuthServerError> {
        let Some(attribute) = self.username_attribute() else { return Ok(true) };
        let filter = format!("({attribute}={})", escape_value(self.login_name));
        match self.search_users(&filter, NO_ATTRIBUTES).await?.as_deref() {
            Some([]) => {}
            Some(owners) => return Ok(owners.iter().any(|it| it.dn == entry.dn)),
            None => return Ok(false),
        }
        // If the attribute is hidden, the negation matches nothing either (RFC 4511, 4.5.1.7).
        let negation = build_base_search(&entry.dn, &format!("(!{filter})"), NO_ATTRIBUTES)?;
        Ok(self.read_entry(None, negation).await?.is_some())
    }

    async fn is_group_member(&self, entry: &LdapEntry) -> Result<bool, AuthServerError> {
        if self.settings.allowed_groups.is_empty() {
            return Ok(false);
        }
        // Without a bind DN, search with the user's own credentials.
        let bind_dn = self.settings.bind_dn.is_empty().then_some(entry.dn.as_str());
        let accounts = self.fetch_account_names(entry, bind_dn).await?;
        let filter = membership_filter(&entry.dn, &accounts, self.settings.includes_nested_groups);
        for group in &self.settings.allowed_groups {
            if self
                .read_entry(bind_dn, build_base_search(group, &filter, NO_ATTRIBUTES)?)
                .await?
                .is_some()
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the names by which `memberUid` refers to the entry (RFC 2307).
    async fn fetch_account_names(
        &self,
        entry: &LdapEntry,
        bind_dn: Option<&str>,
    ) -> Result<Vec<String>, AuthServerError> {
        let names = |entry: &LdapEntry| {
            let all = [UID, SAM_ACCOUNT_NAME].map(|attribute| attribute_values(entry, attribute));
            let names = all.into_iter().find(|names| !names.is_empty())?;
            Some(names.into_iter().map(str::to_owned).collect::<Vec<_>>())
        };
        if let Some(names) = names(entry) {
            return Ok(names);
        }
        let reread =
            self.read_entry(bind_dn, build_base_search(&entry.dn, "(uid=*)", &[UID])?).await?;
        let Some(reread) = reread else { return Ok(Vec::new()) };
        if let Some(names) = names(&reread) {
            return Ok(names);
        }
        // The attribute is searchable but not readable, so the server can only confirm a value.
        let filter = format!("(uid={})", escape_value(self.login_name));
        let confirmed =
            self.read_entry(bind_dn, build_base_search(&entry.dn, &filter, NO_ATTRIBUTES)?).await?;
        Ok(confirmed.iter().map(|_| self.login_name.to_owned()).collect())
    }

    /// Searches below the base DN. Returns `None` if there are more matches than the size limit.
    async fn search_users(
        &self,
        filter: &str,
        attributes: &[&str],
    ) -> Result<Option<Vec<LdapEntry>>, AuthServerError> {
        let search = build_base_search(&self.settings.base_dn, filter, attributes)?;
        let search = Some(SearchRequest { is_subtree: true, size_limit: 2, ..search });
        let operation = LdapOperation { bind_credentials: None, search, is_search_optional: false };
        match self.server.execute(self.settings, PoolKind::Search, &operation).await? {
            (SUCCESS, found) => Ok(Some(found)),
            (SIZE_LIMIT_EXCEEDED | NO_SUCH_OBJECT, _) => Ok(None),
            (code, _) => Err(result_code_error(code)),
        }
    }

    /// Reads one entry, as the user if `bind_dn` has the user's DN.
    async fn read_entry(
        &self,
        bind_dn: Option<&str>,
        search: SearchRequest<'_>,
    ) -> Result<Option<LdapEntry>, AuthServerError> {
        let pool = if bind_dn.is_some() { PoolKind::User } else { PoolKind::Search };
        let bind_credentials = bind_dn.map(|dn| (dn, self.password));
        let operation =
            LdapOperation { bind_credentials, search: Some(search), is_search_optional: false };
        match self.server.execute(self.settings, pool, &operation).await? {
            (SUCCESS, mut found) => Ok(found.pop()),
            (code, _) if requires_tls(code) => Err(result_code_error(code)),
            _ => Ok(None),
        }
    }

    /// Returns the user's DN if no search is needed to find it.
    fn direct_dn(&self) -> Option<String> {
        let LdapSettings { user_attribute, base_dn, search_filter, .. } = self.settings;
        search_filter
            .is_empty()
            .then(|| format!("{user_attribute}={},{base_dn}", escape_dn_value(self.login_name)))
    }

    /// Returns the attributes that are compared with the typed name.
    fn login_attributes(&self) -> Vec<&str> {
        let LdapSettings { user_attribute, search_filter, .. } = self.settings;
        if search_filter.is_empty() {
            return vec![user_attribute];
        }
        search_filter.split(['(', ')']).filter_map(|item| item.trim().strip_suffix("=%s")).collect()
    }

    /// Returns the attribute that names the users whom the filter finds. The default, `cn`, does
    /// not count: it is rarely unique, and users can often change it.
    fn username_attribute(&self) -> Option<&str> {
        let LdapSettings { user_attribute, search_filter, .. } = self.settings;
        let is_chosen = !user_attribute.is_empty() && !user_attribute.eq_ignore_ascii_case("cn");
        (is_chosen && !search_filter.is_empty()).then_some(user_attribute)
    }
}

fn build_base_search<'a>(
    base_dn: &'a str,
    filter: &str,
    attributes: &'a [&'a str],
) -> Result<SearchRequest<'a>, AuthServerError> {
    let filter = filter::encode(filter).map_err(server_error)?;
    Ok(SearchRequest { base_dn, is_subtree: false, filter, attributes, size_limit: 1 })
}

/// Returns the values of an attribute. If it is unreadable, a plain RDN still shows one.
fn attribute_values<'a>(entry: &'a LdapEntry, attribute: &str) -> Vec<&'a str> {
    let stored = entry.attributes.iter().filter(|(name, _)| name.eq_ignore_ascii_case(attribute));
    let mut values: Vec<&str> = stored.map(|(_, value)| value.as_str()).collect();
    if values.is_empty()
        && let Some((name, value)) = entry.dn.split(',').next().and_then(|it| it.split_once('='))
        && name.eq_ignore_ascii_case(attribute)
        && !value.contains(['\\', '+', '"', '#'])
    {
        values.push(value);
    }
    values
}

/// Removes the differences in case and spacing that servers ignore.
fn normalize_name(name: &str) -> String {
    name.split_whitespace().collect::<Vec<_>>().join(" ").to_lowercase()
}

/// Builds a filter that matches the groups that contain the user.
fn membership_filter(dn: &str, accounts: &[String], is_nested: bool) -> String {
    let dn = escape_value(dn);
    let mut items = vec![format!("(member={dn})(uniqueMember={dn})")];
    items.extend(accounts.iter().map(|name| format!("(memberUid={})", escape_value(name))));
    // Active Directory's `LDAP_MATCHING_RULE_IN_CHAIN`. Other servers match nothing for an unknown
    // rule (RFC 4511, 4.5.1.7).
    items.extend(is_nested.then(|| format!("(member:1.2.840.113556.1.4.1941:={dn})")));
    format!("(|{})", items.concat())
}

const UID: &str = "uid";
/// The account name in Active Directory, where `uid` is optional.
const SAM_ACCOUNT_NAME: &str = "sAMAccountName";
/// RFC 4511, 4.5.1.8.
const NO_ATTRIBUTES: &[&str] = &["1.1"];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_group_filter_is_opt_in() {
        let plain = "(|(member=cn=a\\2a)(uniqueMember=cn=a\\2a)(memberUid=\\2a)";
        let accounts = ["*".to_owned()];
        assert_eq!(membership_filter("cn=a*", &accounts, false), format!("{plain})"));
        let nested = membership_filter("cn=a*", &accounts, true);
        assert_eq!(nested, format!("{plain}(member:1.2.840.113556.1.4.1941:=cn=a\\2a))"));
        assert!(filter::encode(&nested).is_ok());
    }

    #[test]
    fn uid_extracted_from_escaped_dn_is_never_truncated() {
        for bytes in testkit::mutation::mutants(b"ann,uid=b+c", 2000) {
            let uid = String::from_utf8_lossy(&bytes);
            let dn = format!("uid={},dc=org", escape_dn_value(&uid));
            let entry = LdapEntry { dn, attributes: Vec::new() };
            assert!(attribute_values(&entry, UID).iter().all(|value| **value == *uid), "{uid}");
        }
    }
}
