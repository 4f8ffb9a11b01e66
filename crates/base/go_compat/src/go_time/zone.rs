//! Time zones from the system's TZif files (RFC 9636), and selection of the local zone.

use std::path::Path;

use crate::go_time::posix_tz::Rule;

/// The zoneinfo search path.
const ZONEINFO_DIRS: &[&str] =
    &["/usr/share/zoneinfo", "/usr/share/lib/zoneinfo", "/usr/lib/locale/TZ", "/etc/zoneinfo"];

#[derive(Debug, Clone)]
pub enum Zone {
    Utc,
    /// Seconds east of UTC, and the abbreviation if there is one.
    Fixed(i32, String),
    File(TzifFile),
}

/// The transitions of a zone, and the rule that continues after the last.
#[derive(Debug, Clone)]
pub struct TzifFile {
    /// The time of each transition, and its index into `time_types`.
    transitions: Vec<(i64, usize)>,
    time_types: Vec<Kind>,
    rule: Option<Rule>,
}

/// A local time type, in effect between two transitions.
#[derive(Debug, Clone)]
struct Kind {
    offset: i32,
    is_dst: bool,
    abbreviation: String,
}

impl Zone {
    /// Go's `time.LoadLocation`; `None` when the system has no such zone.
    pub fn load(name: &str) -> Option<Self> {
        match name {
            "" | "UTC" => Some(Self::Utc),
            "Local" => Some(Self::local()),
            name if name.contains("..") || name.starts_with(['/', '\\']) => None,
            name => ZONEINFO_DIRS
                .iter()
                .find_map(|directory| Self::from_file(&Path::new(directory).join(name))),
        }
    }

    /// Returns the zone of `TZ`, or else the system's. Falls back to UTC.
    pub fn local() -> Self {
        // Keep tests independent of the machine's zone.
        if cfg!(test) {
            Self::Utc
        } else {
            Self::from_tz_variable(std::env::var("TZ").ok().as_deref())
        }
    }

    fn from_tz_variable(variable: Option<&str>) -> Self {
        let zone = match variable {
            None => Self::from_file(Path::new("/etc/localtime")),
            Some(name) => match name.strip_prefix(':').unwrap_or(name) {
                "Local" => None,
                path if path.starts_with('/') => Self::from_file(Path::new(path)),
                name => Self::load(name),
            },
        };
        zone.unwrap_or(Self::Utc)
    }

    fn from_file(path: &Path) -> Option<Self> {
        TzifFile::parse(&std::fs::read(path).ok()?).map(Self::File)
    }

    /// Returns the offset and abbreviation in effect at an instant.
    pub fn offset_at(&self, unix: i64) -> (i32, String) {
        match self {
            Self::Utc => (0, "UTC".to_owned()),
            Self::Fixed(offset, abbreviation) => (*offset, abbreviation.clone()),
            Self::File(file) => file.offset_at(unix),
        }
    }

    /// Converts local seconds since 1970 to a Unix time.
    pub fn local_to_unix(&self, local: i64) -> i64 {
        // As in Go: guess the offset by treating the local time as UTC, then correct once.
        let (guess, _) = self.offset_at(local);
        let first = local.saturating_sub(i64::from(guess));
        let (offset, _) = self.offset_at(first);
        local.saturating_sub(i64::from(offset))
    }

    /// Returns the offset of an abbreviation near an instant.
    pub fn abbreviation_offset(&self, abbreviation: &str, unix: i64) -> Option<i32> {
        let Self::File(file) = self else {
            return (self.offset_at(unix).1 == abbreviation).then(|| self.offset_at(unix).0);
        };
        let mut kinds = file.time_types.iter().filter(|kind| kind.abbreviation == abbreviation);
        let matching = kinds.clone().find(|kind| {
            file.offset_at(unix.saturating_sub(i64::from(kind.offset)))
                == (kind.offset, abbreviation.to_owned())
        });
        matching.or_else(|| kinds.next()).map(|kind| kind.offset)
    }
}

impl TzifFile {
    fn parse(bytes: &[u8]) -> Option<Self> {
        let first = Header::parse(bytes)?;
        if first.version < b'2' {
            return Self::parse_data(bytes.get(Header::LENGTH..)?, &first, 4).map(|(file, _)| file);
        }
        // Skip the first block, a copy of the second with 32-bit times.
        let second = bytes.get(Header::LENGTH + first.data_length(4)..)?;
        let header = Header::parse(second)?;
        let (mut file, rest) = Self::parse_data(second.get(Header::LENGTH..)?, &header, 8)?;
        let footer = std::str::from_utf8(rest).ok()?;
        file.rule = footer.trim_matches('\n').split('\n').next().and_then(Rule::parse);
        Some(file)
    }

    fn parse_data<'a>(bytes: &'a [u8], header: &Header, width: usize) -> Option<(Self, &'a [u8])> {
        let (instants, rest) = bytes.split_at_checked(header.transition_count * width)?;
        let (indexes, rest) = rest.split_at_checked(header.transition_count)?;
        let (kinds, rest) = rest.split_at_checked(header.type_count * 6)?;
        let (names, rest) = rest.split_at_checked(header.char_count)?;
        let rest = rest.get(
            header.leap_count * (width + 4)
                + header.std_indicator_count
                + header.ut_indicator_count..,
        )?;
        let kinds: Option<Vec<Kind>> = kinds
            .chunks_exact(6)
            .map(|kind| {
                let name = names.get(usize::from(kind[5])..)?.split(|byte| *byte == 0).next()?;
                Some(Kind {
                    offset: i32::from_be_bytes(kind[..4].try_into().ok()?),
                    is_dst: kind[4] != 0,
                    abbreviation: String::from_utf8_lossy(name).into_owned(),
                })
            })
            .collect();
        let kinds = kinds.filter(|kinds| !kinds.is_empty())?;
        let instants = instants.chunks_exact(width).map(|bytes| {
            let sign = if bytes[0] & 0x80 == 0 { 0 } else { -1 };
            bytes.iter().fold(sign, |instant: i64, byte| instant << 8 | i64::from(*byte))
        });
        let transitions: Vec<_> =
            instants.zip(indexes.iter().map(|index| usize::from(*index))).collect();
        let is_valid = transitions.iter().all(|(_, kind)| *kind < kinds.len());
        is_valid.then_some((Self { transitions, time_types: kinds, rule: None }, rest))
    }

    fn offset_at(&self, unix: i64) -> (i32, String) {
        let after = self.transitions.partition_point(|(from, _)| *from <= unix);
        if after == self.transitions.len()
            && let Some(rule) = &self.rule
        {
            return rule.offset_at(unix);
        }
        let kind = match after.checked_sub(1) {
            Some(index) => &self.time_types[self.transitions[index].1],
            // Before the first transition, the first standard time type applies.
            None => self.time_types.iter().find(|kind| !kind.is_dst).unwrap_or(&self.time_types[0]),
        };
        (kind.offset, kind.abbreviation.clone())
    }
}

/// The header of a data block, RFC 9636 section 3.1.
struct Header {
    version: u8,
    ut_indicator_count: usize,
    std_indicator_count: usize,
    leap_count: usize,
    transition_count: usize,
    type_count: usize,
    char_count: usize,
}

impl Header {
    const LENGTH: usize = 44;

    fn parse(bytes: &[u8]) -> Option<Self> {
        let header = bytes.get(..Self::LENGTH)?;
        if !header.starts_with(b"TZif") {
            return None;
        }
        let count = |index: usize| {
            let start = 20 + 4 * index;
            let bytes = header.get(start..start + 4)?.try_into().ok()?;
            // Far above any real zone. Prevents overflow with a corrupt file.
            usize::try_from(u32::from_be_bytes(bytes)).ok().filter(|count| *count < 1 << 20)
        };
        Some(Self {
            version: header[4],
            ut_indicator_count: count(0)?,
            std_indicator_count: count(1)?,
            leap_count: count(2)?,
            transition_count: count(3)?,
            type_count: count(4)?,
            char_count: count(5)?,
        })
    }

    fn data_length(&self, width: usize) -> usize {
        self.transition_count * (width + 1)
            + self.type_count * 6
            + self.char_count
            + self.leap_count * (width + 4)
            + self.std_indicator_count
            + self.ut_indicator_count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_or_unknown_tz_variable_means_utc() {
        assert!(matches!(Zone::from_tz_variable(Some("")), Zone::Utc));
        assert!(matches!(Zone::from_tz_variable(Some("No/Such")), Zone::Utc));
        assert!(matches!(Zone::from_tz_variable(Some(":UTC")), Zone::Utc));
    }

    #[test]
    fn corrupt_tzif_files_are_rejected() {
        assert!(TzifFile::parse(b"TZif2").is_none());
        let mut bytes = b"TZif".to_vec();
        bytes.resize(44, 0xff);
        assert!(TzifFile::parse(&bytes).is_none());
    }

    #[test]
    fn posix_tz_rule_applies_dst_transitions() {
        let rule = Rule::parse("CET-1CEST,M3.5.0,M10.5.0/3").expect("a valid rule");
        assert_eq!(rule.offset_at(1_711_846_799), (3600, "CET".to_owned()));
        assert_eq!(rule.offset_at(1_711_846_800), (7200, "CEST".to_owned()));
        assert_eq!(rule.offset_at(1_729_990_799), (7200, "CEST".to_owned()));
        assert_eq!(rule.offset_at(1_729_990_800), (3600, "CET".to_owned()));
    }
}
