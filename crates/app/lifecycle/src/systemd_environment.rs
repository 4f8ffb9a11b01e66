//! The environment that systemd gives a service, from the output of `systemctl show`.

use std::fs;

/// Returns the variables of a unit. Later ones override earlier ones. Files that this user cannot
/// read are skipped.
pub fn load_variables(show_output: &str) -> Vec<(String, String)> {
    let mut variables = Vec::new();
    for (property, variable, parent) in SERVICE_DIRECTORIES {
        let names = property_values(show_output, property).flat_map(str::split_whitespace);
        let paths: Vec<String> = names.map(|name| format!("{parent}/{name}")).collect();
        if !paths.is_empty() {
            variables.push((variable.to_owned(), paths.join(":")));
        }
    }
    variables.extend(property_values(show_output, "Environment").flat_map(parse_property));
    // `EnvironmentFiles=/etc/default/ferrovia (ignore_errors=yes)`, a line for each file.
    for file in property_values(show_output, "EnvironmentFiles") {
        let path = file.rsplit_once(" (").map_or(file, |(path, _)| path);
        variables.extend(parse_file(&fs::read_to_string(path).unwrap_or_default()));
    }
    variables
}

fn property_values<'a>(show_output: &'a str, property: &'a str) -> impl Iterator<Item = &'a str> {
    show_output.lines().filter_map(move |line| line.strip_prefix(property)?.strip_prefix('='))
}

/// Parses `A=b "C=d e"`.
fn parse_property(text: &str) -> Vec<(String, String)> {
    let mut words = vec![String::new()];
    let mut is_quoted = false;
    for letter in text.chars() {
        match letter {
            '"' => is_quoted = !is_quoted,
            ' ' if !is_quoted => words.push(String::new()),
            _ => words.last_mut().expect("the list starts non-empty").push(letter),
        }
    }
    let pairs = words.iter().filter_map(|word| word.split_once('='));
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// Parses an `EnvironmentFile`, as systemd.exec(5) describes it.
fn parse_file(mut text: &str) -> Vec<(String, String)> {
    let mut variables = Vec::new();
    while !text.is_empty() {
        let (line, next) = text.split_once('\n').unwrap_or((text, ""));
        let is_comment = line.trim_start().starts_with(['#', ';']);
        let Some((name, _)) = line.split_once('=').filter(|_| !is_comment) else {
            text = next;
            continue;
        };
        let (value, rest) = parse_value(text[name.len() + 1..].trim_start_matches([' ', '\t']));
        variables.push((name.trim().to_owned(), value));
        text = rest;
    }
    variables
}

/// Returns the value at the start of `text`, and the text after it. Quotes count only at its start.
fn parse_value(text: &str) -> (String, &str) {
    let quote = text.chars().next().filter(|first| matches!(first, '"' | '\''));
    let mut letters = text[usize::from(quote.is_some())..].chars();
    let mut value = String::new();
    while let Some(letter) = letters.next().filter(|letter| *letter != quote.unwrap_or('\n')) {
        if letter != '\\' || quote == Some('\'') {
            value.push(letter);
            continue;
        }
        match letters.next() {
            None | Some('\n') => {}
            Some(next) if quote.is_none() || "\"\\`$".contains(next) => value.push(next),
            Some(next) => value.extend(['\\', next]),
        }
    }
    if quote.is_none() {
        value.truncate(value.trim_end().len());
    }
    (value, letters.as_str())
}

/// The directories that systemd creates for a service: the property, its variable and its parent.
pub const SERVICE_DIRECTORIES: [(&str, &str, &str); 4] = [
    ("StateDirectory", "STATE_DIRECTORY", "/var/lib"),
    ("LogsDirectory", "LOGS_DIRECTORY", "/var/log"),
    ("CacheDirectory", "CACHE_DIRECTORY", "/var/cache"),
    ("RuntimeDirectory", "RUNTIME_DIRECTORY", "/run"),
];

#[cfg(test)]
mod tests {
    use super::*;

    fn check(file: &str, expected: &[(&str, &str)]) {
        let found = parse_file(file);
        let found: Vec<_> = found.iter().map(|(name, value)| (&**name, &**value)).collect();
        assert_eq!(found, expected, "{file}");
    }

    #[test]
    fn environment_file_supports_comments_quotes_and_continuations() {
        check("# A=1\n; B=2\n\n C = d # e \r\nF=", &[("C", "d # e"), ("F", "")]);
        check("A='$x\\\n'\nB=\"\\\"\\n\"\n", &[("A", "$x\\\n"), ("B", "\"\\n")]);
        check("A=b\\\nc\"d\nE=\"open", &[("A", "bc\"d"), ("E", "open")]);
    }
}
