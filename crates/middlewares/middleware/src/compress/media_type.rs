//! Media type parsing compatible with Go's `mime.ParseMediaType`. Parameters are validated but
//! discarded.

/// Returns `type/subtype` as written, or `None` if the media type or its parameters are invalid.
pub(super) fn valid_essence(text: &str) -> Option<&str> {
    parse_essence(text).ok().filter(|_| validate_parameters(text).is_ok())
}

/// Parses a configured list of media types.
///
/// # Errors
/// Returns Traefik's error message.
pub(super) fn parse_list(texts: &[String], kind: &str) -> Result<Vec<String>, String> {
    texts
        .iter()
        .map(|text| {
            match parse_essence(text).and_then(|essence| Ok((essence, validate_parameters(text)?)))
            {
                Ok((essence, ())) => Ok(essence.to_owned()),
                Err(error) => Err(format!("parsing {kind} media type: mime: {error}")),
            }
        })
        .collect()
}

fn parse_essence(text: &str) -> Result<&str, &'static str> {
    let essence = text.split(';').next().unwrap_or_default().trim();
    let (kind, rest) = essence.split_at(token_length(essence));
    if kind.is_empty() {
        return Err("no media type");
    }
    if rest.is_empty() {
        return Ok(essence);
    }
    let Some(rest) = rest.strip_prefix('/') else {
        return Err("expected slash after first token");
    };
    match token_length(rest) {
        0 => Err("expected token after slash"),
        length if length < rest.len() => Err("unexpected content after media subtype"),
        _ => Ok(essence),
    }
}

/// Validates the `; name=value` parameters, allowing a trailing semicolon.
fn validate_parameters(text: &str) -> Result<(), &'static str> {
    let mut rest = text.find(';').map_or("", |start| text[start..].trim_start());
    // Most media types have at most one parameter, which needs no allocation.
    let (mut first, mut others) = (None, Vec::new());
    while !rest.is_empty() {
        let Some((name, value, after)) = parse_parameter(rest) else {
            return match rest.trim() {
                ";" => Ok(()),
                _ => Err("invalid media parameter"),
            };
        };
        let is_other =
            |(known, other): &(&str, &str)| known.eq_ignore_ascii_case(name) && *other != value;
        if first.iter().chain(&others).any(is_other) {
            return Err("duplicate parameter name");
        }
        match first {
            None => first = Some((name, value)),
            Some(_) => others.push((name, value)),
        }
        rest = after.trim_start();
    }
    Ok(())
}

/// Parses one parameter and returns its name, its raw value and the remaining input.
fn parse_parameter(text: &str) -> Option<(&str, &str, &str)> {
    let text = text.strip_prefix(';')?.trim_start();
    let (name, rest) = text.split_at(token_length(text));
    let value = rest.trim_start().strip_prefix('=').filter(|_| !name.is_empty())?.trim_start();
    let length = match value.strip_prefix('"') {
        Some(quoted) => quoted_length(quoted)? + 1,
        None => Some(token_length(value)).filter(|length| *length > 0)?,
    };
    let (value, rest) = value.split_at(length);
    Some((name, value, rest))
}

/// Returns the length of a quoted string, including the closing quote.
fn quoted_length(text: &str) -> Option<usize> {
    let mut is_escaped = false;
    for (place, byte) in text.bytes().enumerate() {
        match byte {
            b'\r' | b'\n' => return None,
            b'"' if !is_escaped => return Some(place + 1),
            _ => is_escaped = byte == b'\\' && !is_escaped,
        }
    }
    None
}

fn token_length(text: &str) -> usize {
    text.bytes().take_while(|byte| util::is_token_byte(*byte)).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, expected: Result<&str, &str>) {
        assert_eq!(parse_essence(text), expected);
    }

    #[test]
    fn media_type_parses_without_parameters_and_rejects_bad_syntax() {
        check(" Text/HTML ; charset=utf-8", Ok("Text/HTML"));
        check("inline", Ok("inline"));
        check("", Err("no media type"));
        check("a b", Err("expected slash after first token"));
        check("a/", Err("expected token after slash"));
        check("a/b c", Err("unexpected content after media subtype"));
    }

    fn check_parameters(text: &str, expected: Result<(), &str>) {
        assert_eq!(validate_parameters(text), expected, "{text}");
    }

    #[test]
    fn malformed_or_duplicate_media_type_parameters_are_rejected() {
        check_parameters("a/b", Ok(()));
        check_parameters("a/b; charset=utf-8 ; x = \"y;\\\"z\"", Ok(()));
        check_parameters("a/b;", Ok(()));
        check_parameters("a/b; x=y; ", Ok(()));
        let invalid = Err("invalid media parameter");
        for text in ["a/b;;", "a/b; x", "a/b; x=", "a/b; =y", "a/b; x=\"y", "a/b; x=y z"] {
            check_parameters(text, invalid);
        }
        check_parameters("a/b; x=y; X=z", Err("duplicate parameter name"));
    }
}
