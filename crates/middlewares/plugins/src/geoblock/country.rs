//! Country codes and sets of them.

use std::fmt;

/// An ISO 3166-1 alpha-2 code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CountryCode([u8; 2]);

impl CountryCode {
    /// Parses a two-letter code, in any case.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let letters: [u8; 2] = text.as_bytes().try_into().ok()?;
        let country = Self(letters.map(|letter| letter.to_ascii_uppercase()));
        country.0.iter().all(u8::is_ascii_uppercase).then_some(country)
    }

    pub(super) fn to_u16(self) -> u16 {
        u16::from_be_bytes(self.0)
    }

    pub(super) fn from_u16(number: u16) -> Option<Self> {
        let country = Self(number.to_be_bytes());
        country.0.iter().all(u8::is_ascii_uppercase).then_some(country)
    }

    pub(super) fn as_str(&self) -> &str {
        std::str::from_utf8(&self.0).unwrap_or_default()
    }

    fn bit_index(self) -> usize {
        usize::from(self.0[0] - b'A') * 26 + usize::from(self.0[1] - b'A')
    }
}

impl fmt::Display for CountryCode {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.as_str())
    }
}

/// A bit set of countries.
#[derive(Debug, Default, PartialEq)]
pub(super) struct CountrySet([u64; 11]);

impl CountrySet {
    /// # Errors
    /// Fails on an invalid country code.
    pub(super) fn new(texts: &[String]) -> Result<Self, String> {
        let mut countries = Self::default();
        for text in texts {
            let country = CountryCode::parse(text.trim());
            let index = country
                .ok_or_else(|| {
                    format!("invalid country code {text:?}: expected two letters, such as CH")
                })?
                .bit_index();
            countries.0[index / 64] |= 1 << (index % 64);
        }
        Ok(countries)
    }

    pub(super) fn contains(&self, country: CountryCode) -> bool {
        let index = country.bit_index();
        self.0[index / 64] & 1 << (index % 64) != 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn country_codes_parse_and_match_case_insensitively() {
        let list = CountrySet::new(&["CH".to_owned(), " at".to_owned(), "ZZ".to_owned()]);
        let list = list.expect("countries");
        let has = |text| list.contains(CountryCode::parse(text).expect("a country"));
        assert!(has("ch") && has("AT") && has("ZZ") && !has("AA") && !has("DE"));
        assert!(CountrySet::new(&["Swiss".to_owned()]).is_err());
        assert_eq!(CountryCode::parse("nil"), None);
        let country = CountryCode::parse("CH").expect("a country");
        assert_eq!(CountryCode::from_u16(country.to_u16()), Some(country));
        assert_eq!(CountryCode::from_u16(0), None);
    }
}
