//! Lint for users whose password hash is malformed or unsupported, and who therefore cannot log in.

use std::fs;

use config::dynamic::{BasicAuth, DigestAuth, Middleware};
use config::secret_resource_refs::Account;

use crate::shared::htpasswd;
use crate::{basic_auth, digest_auth};

/// A user who cannot log in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct InvalidUserEntry {
    pub(crate) name: String,
    /// The option that lists the user, such as `basicAuth.users[0]`.
    pub(crate) option_path: String,
    /// File and line number, if the user is in a users file.
    pub(crate) file_location: Option<(String, usize)>,
    /// Hint for fixing the entry.
    pub(crate) hint: &'static str,
}

/// Returns the username and a hint if a line's hash is unusable.
type HashCheck = fn(&str) -> Option<(&str, &'static str)>;

/// Returns a middleware's users who cannot log in. Reads the users file, if one is configured.
pub(crate) fn find_invalid_users(middleware: &Middleware) -> Vec<InvalidUserEntry> {
    let mut found = Vec::new();
    if let Some(BasicAuth { users, users_file, .. }) = &middleware.basic_auth {
        found.extend(check_user_hashes(
            "basicAuth",
            users,
            users_file,
            basic_auth::invalid_hash_hint,
        ));
    }
    if let Some(DigestAuth { users, users_file, .. }) = &middleware.digest_auth {
        found.extend(check_user_hashes(
            "digestAuth",
            users,
            users_file,
            digest_auth::invalid_hash_hint,
        ));
    }
    found
}

fn check_user_hashes(
    kind: &str,
    accounts: &[Account],
    file: &str,
    remedy: HashCheck,
) -> Vec<InvalidUserEntry> {
    // File errors are reported when the middleware is built.
    let lines = htpasswd::user_lines(fs::read(file).unwrap_or_default());
    let in_file = lines.iter().filter_map(|(number, line)| {
        let (name, remedy) = remedy(line)?;
        let option_path = format!("{kind}.usersFile");
        let line = Some((file.to_owned(), *number));
        Some(InvalidUserEntry {
            name: name.to_owned(),
            option_path,
            file_location: line,
            hint: remedy,
        })
    });
    let here = accounts.iter().enumerate().filter_map(|(at, line)| {
        let (name, remedy) = remedy(line)?;
        let option_path = format!("{kind}.users[{at}]");
        Some(InvalidUserEntry {
            name: name.to_owned(),
            option_path,
            file_location: None,
            hint: remedy,
        })
    });
    here.chain(in_file).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Expects the names of those who cannot log in.
    fn check(middleware: &Middleware, expected: &[&str]) {
        let found = find_invalid_users(middleware);
        assert_eq!(found.iter().map(|it| &*it.name).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn invalid_hashes_are_reported_in_lists_and_files() {
        let file = std::env::temp_dir().join(format!("ferrovia-locked-out-{}", std::process::id()));
        let good = "$apr1$H6uskkkW$IgXLP6ewTrSuBkTrqE8wj/";
        std::fs::write(&file, format!("# staff\nann:{good}\nbob:secret\ncat:$6$salt$hash\n"))
            .expect("a file");
        let basic_auth = BasicAuth {
            users: vec![
                format!("dan:{good}").into(),
                format!("eve:{}", good.replace('$', "$$")).into(),
            ],
            users_file: file.to_string_lossy().into_owned().into(),
            ..BasicAuth::default()
        };
        let middleware =
            Middleware { basic_auth: Some(basic_auth.clone()), ..Middleware::default() };
        check(&middleware, &["eve", "bob", "cat"]);
        let line = find_invalid_users(&middleware)[1].file_location.clone();
        assert_eq!(line, Some((basic_auth.users_file.into(), 3)));
        std::fs::remove_file(&file).expect("the file");
        check(&middleware, &["eve"]);
    }

    #[test]
    fn invalid_digest_auth_hashes_are_reported() {
        let users = ["ann:traefik:a2688e031edb4be6a3797f3882655c05", "bob:traefik:secret"];
        let digest_auth =
            DigestAuth { users: users.map(Account::from).to_vec(), ..DigestAuth::default() };
        check(&Middleware { digest_auth: Some(digest_auth), ..Middleware::default() }, &["bob"]);
    }
}
