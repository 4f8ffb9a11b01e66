//! Identifies the caller of a request.

use api_http::authorization::verify_token;
use config::static_config::Api;
use config::static_config::Editor as Settings;

use crate::accounts::AccountStore;
use crate::api_request::EditorRequest;
use crate::authorization::{AuthMethod, Principal, Role};
use crate::error::EditorError;

impl Principal {
    /// Authenticates the caller of a request.
    pub(crate) fn authenticate(
        request: &EditorRequest,
        api: &Api,
        settings: &Settings,
        accounts: &AccountStore,
    ) -> Result<Self, EditorError> {
        if let Some(token) = &request.api_token {
            return match verify_token(api, token) {
                true => Ok(Self::for_api_token()),
                false => Err(EditorError::unauthenticated("invalid token")),
            };
        }
        // A non-matching bearer token may be meant for an authentication middleware.
        if request.bearer_token.as_ref().is_some_and(|token| verify_token(api, token)) {
            return Ok(Self::for_api_token());
        }
        if let Some(person) =
            request.identity.as_ref().and_then(|names| find_in_role_lists(names, settings))
        {
            return Ok(person);
        }
        if let Some(person) = accounts.session_principal(request)? {
            return Ok(person);
        }
        match request.identity.as_ref().and_then(|names| names.first()) {
            Some(name) => {
                Err(EditorError::forbidden(format!("{name:?} has no role in api.editor")))
            }
            None => Err(EditorError::unauthenticated("not logged in")
                .with_field("ways", accounts.login_methods(api, settings)?)),
        }
    }
}

/// Looks up a user in the role lists by any of their identities.
fn find_in_role_lists(identities: &[String], settings: &Settings) -> Option<Principal> {
    let has = |list: &[String]| {
        list.iter().any(|listed| !listed.is_empty() && identities.contains(listed))
    };
    let lists = [
        (&settings.owners, Role::Owner),
        (&settings.editors, Role::Editor),
        (&settings.viewers, Role::Viewer),
    ];
    let (_, role) = lists.into_iter().find(|(list, _)| has(list))?;
    // LDAP accepts `KIM` as well as `kim`, so host restrictions match case-insensitively.
    let is_limited = |limited: &&String| {
        identities.iter().any(|name| name.to_lowercase() == limited.to_lowercase())
    };
    let mut hosts = settings.hosts.keys().filter(is_limited).peekable();
    let hosts: Option<Vec<String>> = match role {
        Role::Editor if hosts.peek().is_some() => {
            Some(hosts.flat_map(|name| settings.hosts[name].clone()).collect())
        }
        _ => None,
    };
    // Otherwise an editor without a host could still change services and middlewares.
    let role = if hosts.as_ref().is_some_and(Vec::is_empty) { Role::Viewer } else { role };
    Some(Principal {
        name: identities.first()?.clone(),
        role,
        hosts,
        auth_method: AuthMethod::Login,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(names: &[&str], expected: Option<(Role, Option<&[&str]>)>) {
        let texts =
            |list: &[&str]| -> Vec<String> { list.iter().map(ToString::to_string).collect() };
        let settings = Settings {
            owners: texts(&["admin@example.org", ""]),
            editors: texts(&["kim", "web"]),
            viewers: texts(&["all"]),
            hosts: [("kim".to_owned(), texts(&["*.lab.example.org"]))].into(),
            ..Settings::default()
        };
        let found = find_in_role_lists(&texts(names), &settings);
        let found = found.map(|person| (person.role, person.hosts));
        assert_eq!(found, expected.map(|(role, hosts)| (role, hosts.map(texts))), "{names:?}");
    }

    #[test]
    fn user_gets_highest_role_and_all_hosts_granted_to_their_name_or_groups() {
        let lab: Option<&[&str]> = Some(&["*.lab.example.org"]);
        check(&["ann", "admin@example.org"], Some((Role::Owner, None)));
        check(&["kim"], Some((Role::Editor, lab)));
        check(&["KIM"], None);
        check(&["KIM", "web"], Some((Role::Editor, lab)));
        check(&["tom", "web", "all"], Some((Role::Editor, None)));
        check(&["tom", "all"], Some((Role::Viewer, None)));
        check(&[""], None);
        check(&[], None);
    }
}
