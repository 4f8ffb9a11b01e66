//! Sizes with units.

/// Parses a Kubernetes-style quantity: `3Gi`, `500M`, `1048576`.
pub fn parse_byte_size(text: &str) -> Option<u64> {
    let text = text.trim();
    let end = text.find(|letter: char| !letter.is_ascii_digit()).unwrap_or(text.len());
    let (number, unit) = text.split_at(end);
    let unit = match unit.trim().trim_end_matches(['b', 'B']) {
        "" => 1,
        "k" | "K" => 1000,
        "M" => 1000 * 1000,
        "G" => 1000 * 1000 * 1000,
        "Ki" => 1 << 10,
        "Mi" => 1 << 20,
        "Gi" => 1 << 30,
        _ => return None,
    };
    number.parse::<u64>().ok()?.checked_mul(unit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binary_and_decimal_size_suffixes_are_parsed() {
        let check = |text, expected| assert_eq!(parse_byte_size(text), expected, "{text}");
        check("3Gi", Some(3 << 30));
        check("100 MiB", Some(100 << 20));
        check("500M", Some(500_000_000));
        check("1048576", Some(1 << 20));
        for text in ["", "Mi", "-1", "1.5Gi", "1Zi", "99999999999Gi"] {
            check(text, None);
        }
    }
}
