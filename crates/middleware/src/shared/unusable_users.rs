//! Users of lists whom no password lets in: what stands behind their names is no hash that could be compared.

use std::fs;

use config::dynamic::{BasicAuth, DigestAuth, Middleware};
use config::references::Account;

use crate::shared::users;
use crate::{basic_auth, digest_auth};

/// A user who cannot log in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LockedOut {
    pub(crate) name: String,
    /// The option that has the user, such as `basicAuth.users[0]`.
    pub(crate) field: String,
    /// The file and its line, if the user stands there.
    pub(crate) line: Option<(String, usize)>,
    /// What is to be done about it.
    pub(crate) remedy: &'static str,
}

/// Tells why no password is right for a line of a list, if that is so.
type Remedy = fn(&str) -> Option<(&str, &'static str)>;

/// Finds the users of a middleware who cannot log in. Reads the file of users, if there is one.
pub(crate) fn locked_out(middleware: &Middleware) -> Vec<LockedOut> {
    let mut found = Vec::new();
    if let Some(BasicAuth { users, users_file, .. }) = &middleware.basic_auth {
        found.extend(look("basicAuth", users, users_file, basic_auth::remedy));
    }
    if let Some(DigestAuth { users, users_file, .. }) = &middleware.digest_auth {
        found.extend(look("digestAuth", users, users_file, digest_auth::remedy));
    }
    found
}

fn look(kind: &str, listed: &[Account], file: &str, remedy: Remedy) -> Vec<LockedOut> {
    // Whoever builds the middleware says what is wrong with the file.
    let lines = users::lines(fs::read(file).unwrap_or_default());
    let in_file = lines.iter().filter_map(|(number, line)| {
        let (name, remedy) = remedy(line)?;
        let field = format!("{kind}.usersFile");
        let line = Some((file.to_owned(), *number));
        Some(LockedOut { name: name.to_owned(), field, line, remedy })
    });
    let here = listed.iter().enumerate().filter_map(|(at, line)| {
        let (name, remedy) = remedy(line)?;
        let field = format!("{kind}.users[{at}]");
        Some(LockedOut { name: name.to_owned(), field, line: None, remedy })
    });
    here.chain(in_file).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Expects the names of those who cannot log in.
    fn check(middleware: &Middleware, expected: &[&str]) {
        let found = locked_out(middleware);
        assert_eq!(found.iter().map(|it| &*it.name).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn users_without_a_hash_are_found_in_lists_and_files() {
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
        let line = locked_out(&middleware)[1].line.clone();
        assert_eq!(line, Some((basic_auth.users_file.into(), 3)));
        std::fs::remove_file(&file).expect("the file");
        check(&middleware, &["eve"]);
    }

    #[test]
    fn digests_are_hashes_too() {
        let users = ["ann:traefik:a2688e031edb4be6a3797f3882655c05", "bob:traefik:secret"];
        let digest_auth =
            DigestAuth { users: users.map(Account::from).to_vec(), ..DigestAuth::default() };
        check(&Middleware { digest_auth: Some(digest_auth), ..Middleware::default() }, &["bob"]);
    }
}
