//! Hints for unreadable files: a command that fixes permissions, or the path that was probably
//! intended.

use std::fs;
use std::io;
use std::path::{Component, Path, PathBuf};

use config::{Cause, Diagnostic, SourceLocation};
use util::shell;

/// Adds a hint to a diagnostic about a file that this process cannot read.
pub fn add_fix_hint(diagnostic: &mut Diagnostic) {
    let Some(Cause::Io { kind, path }) = diagnostic.cause() else { return };
    let remedy = path.as_ref().and_then(|path| fix_hint(*kind, path, diagnostic.place.as_ref()));
    let Some(remedy) = remedy else {
        if diagnostic.hint.is_none() && *kind == io::ErrorKind::NotFound {
            diagnostic.hint = Some("check the path".to_owned());
        }
        return;
    };
    diagnostic.hint = Some(match diagnostic.hint.take() {
        Some(hint) => format!("{hint}; {remedy}"),
        None => remedy,
    });
}

fn fix_hint(kind: io::ErrorKind, path: &Path, place: Option<&SourceLocation>) -> Option<String> {
    match kind {
        io::ErrorKind::PermissionDenied => {
            let has_tools =
                ["/bin/chgrp", "/usr/bin/chgrp"].iter().any(|it| Path::new(it).exists());
            permission_hint(path, system::effective_uid_gid(), has_tools)
        }
        io::ErrorKind::NotFound => relative_path_hint(path, place, &std::env::current_dir().ok()?),
        _ => None,
    }
}

/// Returns a hint with the command that lets this process read a file.
fn permission_hint(path: &Path, (user, group): (u32, u32), has_tools: bool) -> Option<String> {
    if user != 0 && !has_tools {
        return Some(format!(
            "Ferrovia runs as the user ID {user}; let it read the file on the host"
        ));
    }
    // Root is denied for other reasons.
    let user = lookup_name_by_id("/etc/passwd", user).filter(|_| user != 0)?;
    let group = shell::quote(&lookup_name_by_id("/etc/group", group)?);
    let closed = first_inaccessible(&std::path::absolute(path).ok()?, SYMLINKS_MAX);
    let command = match certbot_dir(&closed) {
        // Certbot links from `live` to `archive`, and new files inherit the group.
        Some(folder) => {
            let both = format!("{0}/live {0}/archive", shell::quote_path(folder));
            format!("chgrp -R {group} {both} && chmod -R g+rX {both}")
        }
        None => {
            let right = if closed.is_dir() { "g+rx" } else { "g+r" };
            format!("chgrp {group} {0} && chmod {right} {0}", shell::quote_path(&closed))
        }
    };
    Some(format!("Ferrovia runs as the user {user}; as root: {command}"))
}

/// Returns the first directory on the path that this process cannot access, or the file itself.
fn first_inaccessible(path: &Path, links: u32) -> PathBuf {
    let mut way: Vec<&Path> = path.ancestors().collect();
    way.reverse();
    for (index, part) in way.iter().enumerate() {
        match part.symlink_metadata() {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied && index > 0 => {
                return way[index - 1].to_owned();
            }
            Ok(found) if found.is_symlink() && links > 0 => {
                let Ok(target) = fs::read_link(part) else { break };
                let rest = path.strip_prefix(part).unwrap_or(Path::new(""));
                let target = part.parent().unwrap_or(part).join(target);
                let target = normalize_path(&target);
                let whole = if rest == Path::new("") { target } else { target.join(rest) };
                return first_inaccessible(&whole, links - 1);
            }
            _ => {}
        }
    }
    path.to_owned()
}

fn normalize_path(path: &Path) -> PathBuf {
    let mut plain = PathBuf::new();
    for component in path.components() {
        match component {
            Component::ParentDir => _ = plain.pop(),
            Component::CurDir => {}
            other => plain.push(other),
        }
    }
    plain
}

/// Returns the certbot directory that contains a path.
fn certbot_dir(path: &Path) -> Option<&Path> {
    path.ancestors().find(|folder| folder.ends_with("letsencrypt"))
}

fn lookup_name_by_id(file: &str, wanted: u32) -> Option<String> {
    let all = fs::read_to_string(file).ok()?;
    let mut all = all.lines().filter_map(|line| {
        let mut fields = line.split(':');
        let (name, _, number) = (fields.next()?, fields.next()?, fields.next()?);
        (number.parse() == Ok(wanted)).then(|| name.to_owned())
    });
    all.next()
}

/// Returns a hint on where a relative path was resolved, unless that is the configuration file's
/// directory, where users expect it.
fn relative_path_hint(
    path: &Path,
    place: Option<&SourceLocation>,
    working_dir: &Path,
) -> Option<String> {
    let file = place.map(|place| Path::new(&*place.file)).filter(|file| file.is_absolute());
    let expected = match (file.and_then(Path::parent), place) {
        (Some(folder), _) => folder,
        // A system service starts in `/`, usually with this configuration directory.
        (None, None) if working_dir == Path::new("/") => Path::new("/etc/ferrovia"),
        _ => return None,
    };
    if path.is_absolute() || expected == working_dir {
        return None;
    }
    let mut near = expected.ancestors().take(2).map(|folder| folder.join(path));
    let meant = near.find(|path| path.exists());
    let looked = format!("Ferrovia looked in its working directory {}", working_dir.display());
    Some(match meant {
        Some(meant) => format!("{looked}; use {}", meant.display()),
        None => format!("{looked}; use an absolute path"),
    })
}

const SYMLINKS_MAX: u32 = 8;

#[cfg(test)]
mod tests {
    use testkit::temp_dir::TempDir;

    use super::*;

    #[test]
    fn hint_depends_on_error_cause_not_message() {
        let hint = |message: &str, cause: Option<Cause>| {
            let mut found = Diagnostic::error("unreadable-file", message).caused_by(cause);
            add_fix_hint(&mut found);
            found.hint
        };
        let missing = Cause::io("/users", &io::ErrorKind::NotFound.into());
        assert_eq!(hint("it is gone", Some(missing)).as_deref(), Some("check the path"));
        assert_eq!(hint("open /users: no such file or directory", None), None);
    }

    #[test]
    fn hint_in_an_image_without_tools_names_the_user_id() {
        let hint = |user| permission_hint(Path::new("/run/secrets/users"), (user, user), false);
        assert!(
            hint(65532).is_some_and(|it| it.contains("user ID 65532") && !it.contains("chgrp"))
        );
        assert_eq!(hint(0), None);
    }

    #[test]
    fn relative_path_hint_names_the_working_directory() {
        let root = TempDir::new("hints");
        let written = root.join("dynamic");
        fs::create_dir_all(&written).expect("a folder");
        fs::write(root.join("users"), "").expect("a file");
        let place = SourceLocation::new(written.join("a.yml").display().to_string(), 1, 1);
        let told =
            |path: &str, here: &Path| relative_path_hint(Path::new(path), Some(&place), here);
        let meant = format!(
            "Ferrovia looked in its working directory /; use {}",
            root.join("users").display()
        );
        assert_eq!(told("users", Path::new("/")), Some(meant));
        assert!(told("none", Path::new("/")).is_some_and(|it| it.ends_with("an absolute path")));
        assert_eq!((told("users", &written), told("/none", Path::new("/"))), (None, None));
    }

    #[test]
    fn symlink_target_resolves_to_certbot_directory() {
        assert_eq!(
            normalize_path(Path::new("/a/live/x/../../archive/k")),
            Path::new("/a/archive/k")
        );
        let certbots = certbot_dir(Path::new("/etc/letsencrypt/archive/x"));
        assert_eq!(certbots, Some(Path::new("/etc/letsencrypt")));
    }
}
