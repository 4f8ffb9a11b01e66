//! Adds the process's user to permission errors.

use std::{fs, io};

/// Returns ` (Ferrovia runs as user …)` for a permission error, and an empty string otherwise.
pub(crate) fn for_error(error: &io::Error) -> String {
    if error.kind() != io::ErrorKind::PermissionDenied {
        return String::new();
    }
    let (user, group) = (rustix::process::geteuid().as_raw(), rustix::process::getegid().as_raw());
    let users = fs::read_to_string("/etc/passwd").unwrap_or_default();
    let name = find_username(&users, user).map(|name| format!("{name}, ")).unwrap_or_default();
    format!(" (Ferrovia runs as user {name}{user}:{group})")
}

/// Looks up a username in the contents of `/etc/passwd`.
fn find_username(passwd: &str, uid: u32) -> Option<&str> {
    passwd.lines().find_map(|line| {
        let mut fields = line.split(':');
        let (name, _, number) = (fields.next()?, fields.next()?, fields.next()?);
        (number.parse() == Ok(uid)).then_some(name)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permission_error_hint_names_process_user() {
        let denied = for_error(&io::ErrorKind::PermissionDenied.into());
        assert!(denied.starts_with(" (Ferrovia runs as user "), "{denied}");
        assert_eq!(for_error(&io::ErrorKind::NotFound.into()), "");
        let users = "root:x:0:0:root:/root:/bin/sh\nbroken\nferrovia:x:998:998::/:/bin/false\n";
        assert_eq!((find_username(users, 998), find_username(users, 5)), (Some("ferrovia"), None));
    }
}
