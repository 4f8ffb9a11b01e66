//! Slash-separated paths, and the process environment.

use crate::functions::table;

table! { pub(super) TABLE:
    "base", 1..=1 => |arguments| Ok(base(arguments.string(0)?).into());
    "dir", 1..=1 => |arguments| Ok(dir(arguments.string(0)?).into());
    "clean", 1..=1 => |arguments| Ok(clean(arguments.string(0)?).into());
    "ext", 1..=1 => |arguments| Ok(ext(arguments.string(0)?).into());
    "isAbs", 1..=1 => |arguments| Ok(arguments.string(0)?.starts_with('/').into());
    // Traefik runs on Unix, where these equal the functions above.
    "osBase", 1..=1 => |arguments| Ok(base(arguments.string(0)?).into());
    "osDir", 1..=1 => |arguments| Ok(dir(arguments.string(0)?).into());
    "osClean", 1..=1 => |arguments| Ok(clean(arguments.string(0)?).into());
    "osExt", 1..=1 => |arguments| Ok(ext(arguments.string(0)?).into());
    "osIsAbs", 1..=1 => |arguments| Ok(arguments.string(0)?.starts_with('/').into());
    "env", 1..=1 => |arguments| Ok(env_var(arguments.string(0)?).into());
    "expandenv", 1..=1 => |arguments| Ok(expand_env(arguments.string(0)?).into());
}

fn base(path: &str) -> &str {
    if path.is_empty() {
        return ".";
    }
    let trimmed = path.trim_end_matches('/');
    match trimmed.rsplit('/').next() {
        Some("") | None => "/",
        Some(last) => last,
    }
}

fn dir(path: &str) -> String {
    clean(path.rfind('/').map_or("", |slash| &path[..=slash]))
}

/// Returns the shortest equivalent path.
fn clean(path: &str) -> String {
    let is_rooted = path.starts_with('/');
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => match parts.last() {
                Some(&last) if last != ".." => {
                    parts.pop();
                }
                _ if is_rooted => {}
                _ => parts.push(".."),
            },
            part => parts.push(part),
        }
    }
    match (is_rooted, parts.join("/")) {
        (true, joined) => format!("/{joined}"),
        (false, joined) if joined.is_empty() => ".".to_owned(),
        (false, joined) => joined,
    }
}

fn ext(path: &str) -> &str {
    let name = path.rsplit('/').next().unwrap_or(path);
    name.rfind('.').map_or("", |dot| &name[dot..])
}

/// Returns an environment variable, or an empty string if it is unset or not Unicode.
fn env_var(name: &str) -> String {
    if name.is_empty() || name.contains(['=', '\0']) {
        return String::new();
    }
    std::env::var(name).unwrap_or_default()
}

/// Go's `os.ExpandEnv`: expands `$name` and `${name}`, and drops malformed references.
fn expand_env(text: &str) -> String {
    let mut expanded = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(dollar) = rest.find('$') {
        let after = &rest[dollar + 1..];
        if after.is_empty() {
            break;
        }
        expanded.push_str(&rest[..dollar]);
        let (name, length) = parse_variable(after);
        match name {
            Some(name) => expanded.push_str(&env_var(name)),
            // A `$` without a name is kept; malformed braces are dropped.
            None if length == 0 => expanded.push('$'),
            None => {}
        }
        rest = &after[length..];
    }
    expanded.push_str(rest);
    expanded
}

/// Parses the reference after a `$`. Returns the name and the consumed length.
fn parse_variable(text: &str) -> (Option<&str>, usize) {
    let is_special = |symbol: char| "*#$@!?-".contains(symbol) || symbol.is_ascii_digit();
    if let Some(braced) = text.strip_prefix('{') {
        let mut symbols = braced.chars();
        if symbols.next().is_some_and(is_special) && symbols.next() == Some('}') {
            return (Some(&braced[..1]), 3);
        }
        return match braced.find('}') {
            Some(0) => (None, 2),
            Some(end) => (Some(&braced[..end]), end + 2),
            None => (None, 1),
        };
    }
    if text.starts_with(is_special) {
        return (Some(&text[..1]), 1);
    }
    let is_name = |symbol: char| symbol.is_ascii_alphanumeric() || symbol == '_';
    let end = text.find(|symbol| !is_name(symbol)).unwrap_or(text.len());
    if end == 0 { (None, 0) } else { (Some(&text[..end]), end) }
}
