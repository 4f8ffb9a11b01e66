//! Punycode for internationalized domain names (RFC 3492, RFC 5891).

/// Converts a name to lowercase A-labels, the form that certificates use. Stored file names
/// depend on the result, so it must not normalize Unicode as `idna::domain_to_ascii` does.
pub fn to_ascii(name: &str) -> String {
    let label = |label: &str| match label.is_ascii() {
        true => label.to_ascii_lowercase(),
        // Encoding fails only far above the length limit of a label, so the name stays invalid.
        false => idna::punycode::encode_str(&label.to_lowercase())
            .map_or_else(|| label.to_owned(), |encoded| format!("xn--{encoded}")),
    };
    name.split('.').map(label).collect::<Vec<_>>().join(".")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idn_domains_convert_to_punycode() {
        for (name, expected) in [
            ("Shop.Example", "shop.example"),
            ("*.BÜCHER.example", "*.xn--bcher-kva.example"),
            ("münchen.de", "xn--mnchen-3ya.de"),
            ("例え.テスト", "xn--r8jz45g.xn--zckzah"),
            ("правда.рф", "xn--80aafi6cg.xn--p1ai"),
        ] {
            assert_eq!(to_ascii(name), expected);
        }
    }

    #[test]
    fn to_ascii_encodes_labels_without_unicode_normalization() {
        assert_eq!(to_ascii("faß.u\u{308}.ａ"), "xn--fa-hia.xn--u-ccb.xn--mi7c");
    }
}
