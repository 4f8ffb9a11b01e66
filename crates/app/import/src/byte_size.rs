//! Parses and formats byte sizes: `10m`, `10MB`, `10MiB`.

/// Parses a size in bytes. Single letters are powers of 1024, and `MB` is a million bytes, as in
/// Caddy.
pub(crate) fn parse(text: &str) -> Option<i64> {
    let text = text.trim().to_lowercase();
    let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let number: i64 = text[..digits].parse().ok()?;
    let factor: i64 = match text[digits..].trim() {
        "" | "b" => 1,
        "k" | "kib" => 1 << 10,
        "m" | "mib" => 1 << 20,
        "g" | "gib" => 1 << 30,
        "kb" => 1_000,
        "mb" => 1_000_000,
        "gb" => 1_000_000_000,
        _ => return None,
    };
    number.checked_mul(factor)
}

/// Formats a size for use in a name: `10m`.
pub(crate) fn format_short(bytes: i64) -> String {
    for (factor, unit) in [(1 << 30, "g"), (1 << 20, "m"), (1 << 10, "k")] {
        if bytes >= factor && bytes % factor == 0 {
            return format!("{}{unit}", bytes / factor);
        }
    }
    bytes.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn size_suffixes_are_parsed_and_formatted() {
        let check = |text: &str, expected| assert_eq!(parse(text), expected, "{text}");
        check("10m", Some(10 << 20));
        check("10MB", Some(10_000_000));
        check("512", Some(512));
        check("1T", None);
        check("99999999999g", None);
        assert_eq!(format_short(10 << 20), "10m");
    }
}
