//! The names of `try_files` that a `files` service can look for.

use crate::nginx::parse::Directive;

/// Finds a name that cannot be translated. Omitting it would serve files that nginx never looked at.
pub(super) fn unsupported_name(line: &Directive, has_scripts: bool) -> Option<&str> {
    let arguments = line.arguments();
    let (last, names) = arguments.split_last()?;
    if has_scripts {
        // Only the script of the path is run, so nginx has to look for that one.
        let is_script =
            |name: &str| ["$uri", "$document_uri", "$fastcgi_script_name"].contains(&name);
        return names.first().copied().filter(|_| !names.iter().any(|it| is_script(it)));
    }
    // The script of a front controller gets the path and query anyway.
    let page = last.split('?').next().unwrap_or_default();
    let is_known = match page.split_once(".php") {
        Some((script, _)) => is_plain(script),
        None => is_plain(page),
    };
    names.iter().copied().find(|name| !is_plain(name)).or((!is_known).then_some(*last))
}

/// Returns `true` if the only variable of a name is the path, once at most.
fn is_plain(name: &str) -> bool {
    let is_path = |rest: &str| {
        let end = rest.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(rest.len());
        ["uri", "document_uri"].contains(&&rest[..end])
    };
    !name.contains('{') && name.matches('$').count() <= 1 && name.split('$').skip(1).all(is_path)
}
