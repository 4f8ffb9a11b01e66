//! hot path
//!
//! Case-insensitive search for the literals of all regexes in one pass.
//!
//! There are thousands of literals, and an ordinary value contains none. Each is indexed by four of
//! its bytes, and a bitmap of their hashes rejects most positions. An automaton for so many
//! literals takes five times as long, because it does not fit in the CPU cache.

use std::{cmp::Reverse, collections::HashMap, ops::Range};

use crate::scan::{ByteSet, prefilter::frequency};

#[derive(Debug, Default)]
pub(crate) struct LiteralScanner {
    /// Literals of four or more bytes, by the hash of four of them.
    long_literals: Table,
    /// Literals of two or three bytes, by the first two.
    short_literals: Table,
    /// Single-byte literals, with the patterns that they belong to.
    single_byte_literals: Vec<(u8, Box<[u32]>)>,
    /// The number of 64-bit words in a bitset of all patterns.
    pub(crate) bitset_words: usize,
}

/// A hash table of literals.
#[derive(Debug)]
struct Table {
    /// A bit for each hash that has a literal.
    filter: Box<[u64; BUCKET_COUNT / 64]>,
    /// The start of each hash's literals, up to the last hash in `filter`, plus a final end offset.
    bucket_offsets: Vec<u32>,
    literals: Vec<Literal>,
}

#[derive(Debug)]
struct Literal {
    /// Up to eight bytes starting at the indexed ones, followed by their mask. Most candidates
    /// differ there.
    fingerprint: u64,
    mask: u64,
    text: Box<[u8]>,
    /// The offset of the indexed bytes in the literal.
    anchor_offset: u32,
    /// The patterns that it belongs to.
    pattern_ids: Box<[u32]>,
}

const BUCKET_COUNT: usize = 1 << 16;

impl LiteralScanner {
    /// Builds a scanner. `literals` has the lowercase literals of each pattern.
    pub(crate) fn new(literals: &[Vec<Vec<u8>>]) -> LiteralScanner {
        let mut owned: Vec<(&[u8], u32)> = literals
            .iter()
            .zip(0..)
            .flat_map(|(texts, pattern)| texts.iter().map(move |text| (text.as_slice(), pattern)))
            .collect();
        // Insert short literals first, because longer ones can choose their indexed bytes.
        owned.sort_unstable_by_key(|(text, pattern)| (text.len(), *text, *pattern));
        owned.dedup();
        let (mut long, mut short) = (HashMap::new(), HashMap::new());
        let mut single_byte_literals = Vec::new();
        for group in owned.chunk_by(|a, b| a.0 == b.0) {
            let text = group[0].0;
            let owners = group.iter().map(|(_, pattern)| *pattern).collect();
            match text.len() {
                0 => {}
                1 => single_byte_literals.push((text[0], owners)),
                2 | 3 => {
                    let literal = Literal::new(text, 0, owners);
                    short
                        .entry(hash_two_bytes(prefix_u64(text)))
                        .or_insert_with(Vec::new)
                        .push(literal);
                }
                _ => {
                    let hashes = (0..text.len() - 3)
                        .map(|before| (hash_four_bytes(prefix_u64(&text[before..])), before));
                    let cost = |(hash, before): &(usize, usize)| {
                        let others = long.get(hash).map_or(0, Vec::len);
                        let common: u32 =
                            text[*before..before + 4].iter().map(|it| frequency(*it)).sum();
                        (others / BUCKET_SOFT_LIMIT, common, others, Reverse(*before))
                    };
                    let (hash, before) = hashes.min_by_key(cost).unwrap_or_default();
                    let literal = Literal::new(text, before, owners);
                    long.entry(hash).or_insert_with(Vec::new).push(literal);
                }
            }
        }
        let bitset_words = literals.len().div_ceil(64);
        LiteralScanner {
            long_literals: Table::new(long),
            short_literals: Table::new(short),
            single_byte_literals,
            bitset_words,
        }
    }

    /// Sets the bit of each pattern that has a literal in `text`. `present` is the set of bytes in
    /// `text`, and `scratch` is overwritten.
    pub(crate) fn scan(
        &self,
        text: &[u8],
        present: &ByteSet,
        scratch: &mut Vec<u8>,
        bits: &mut [u64],
    ) {
        self.for_each_match(text, present, scratch, |_, owners| {
            for owner in owners {
                bits[*owner as usize / 64] |= 1 << (owner % 64);
            }
        });
    }

    /// Returns the first literal of `pattern` that occurs in `text`.
    pub(crate) fn first_match<'a>(&self, pattern: u32, text: &'a [u8]) -> Option<&'a [u8]> {
        let mut first: Option<Range<usize>> = None;
        self.for_each_match(text, &ByteSet::from_bytes(text), &mut Vec::new(), |place, owners| {
            let order = |place: &Range<usize>| (place.end, place.start);
            let is_first = first.as_ref().is_none_or(|first| order(&place) < order(first));
            if is_first && owners.contains(&pattern) {
                first = Some(place);
            }
        });
        first.map(|place| &text[place])
    }

    fn for_each_match(
        &self,
        text: &[u8],
        present: &ByteSet,
        scratch: &mut Vec<u8>,
        mut on_match: impl FnMut(Range<usize>, &[u32]),
    ) {
        for (byte, pattern_ids) in &self.single_byte_literals {
            if (present.contains(*byte) || present.contains(byte.to_ascii_uppercase()))
                && let Some(at) = text.iter().position(|it| it.to_ascii_lowercase() == *byte)
            {
                on_match(at..at + 1, pattern_ids);
            }
        }
        scratch.clear();
        scratch.extend(text.iter().map(u8::to_ascii_lowercase));
        // Pad, so that eight bytes can be read at every position.
        scratch.extend([0; 7]);
        let padded = scratch.as_slice();
        for (window, at) in padded.windows(8).zip(0..) {
            let next = window.try_into().map_or(0, u64::from_le_bytes);
            if self.short_literals.has_bucket(hash_two_bytes(next)) {
                self.short_literals.scan_bucket(
                    hash_two_bytes(next),
                    next,
                    padded,
                    at,
                    &mut on_match,
                );
            }
            if self.long_literals.has_bucket(hash_four_bytes(next)) {
                self.long_literals.scan_bucket(
                    hash_four_bytes(next),
                    next,
                    padded,
                    at,
                    &mut on_match,
                );
            }
        }
    }
}

impl Literal {
    fn new(text: &[u8], before: usize, pattern_ids: Box<[u32]>) -> Literal {
        let length = (text.len() - before).min(8);
        let mask = u64::MAX >> (64 - 8 * length);
        Literal {
            fingerprint: prefix_u64(&text[before..]),
            mask,
            text: text.into(),
            anchor_offset: before as u32,
            pattern_ids,
        }
    }
}

impl Table {
    fn new(by_hash: HashMap<usize, Vec<Literal>>) -> Table {
        let mut buckets: Vec<_> = by_hash.into_iter().collect();
        buckets.sort_unstable_by_key(|(hash, _)| *hash);
        let mut table = Table::default();
        for (hash, literals) in buckets {
            table.filter[hash / 64] |= 1 << (hash % 64);
            table.bucket_offsets.resize(hash + 1, table.literals.len() as u32);
            table.literals.extend(literals);
        }
        table.bucket_offsets.push(table.literals.len() as u32);
        table.bucket_offsets.shrink_to_fit();
        table
    }

    #[inline]
    fn has_bucket(&self, hash: usize) -> bool {
        self.filter[hash / 64 % (BUCKET_COUNT / 64)] >> (hash % 64) & 1 == 1
    }

    /// Compares all literals of a hash with the input, which has seven bytes of padding.
    #[inline(never)]
    fn scan_bucket(
        &self,
        hash: usize,
        next: u64,
        padded: &[u8],
        at: usize,
        on_match: &mut impl FnMut(Range<usize>, &[u32]),
    ) {
        for literal in &self.literals
            [self.bucket_offsets[hash] as usize..self.bucket_offsets[hash + 1] as usize]
        {
            if next & literal.mask != literal.fingerprint {
                continue;
            }
            let Some(start) = at.checked_sub(literal.anchor_offset as usize) else { continue };
            if padded[start..padded.len() - 7].starts_with(&literal.text) {
                on_match(start..start + literal.text.len(), &literal.pattern_ids);
            }
        }
    }
}

impl Default for Table {
    fn default() -> Table {
        Table {
            filter: Box::new([0; BUCKET_COUNT / 64]),
            bucket_offsets: Vec::new(),
            literals: Vec::new(),
        }
    }
}

#[inline]
fn hash_two_bytes(next: u64) -> usize {
    usize::from(next as u16)
}

#[inline]
fn hash_four_bytes(next: u64) -> usize {
    ((next as u32).wrapping_mul(0x9e37_79b1) >> 16) as usize
}

/// Returns up to eight leading bytes as an integer, for hashing.
fn prefix_u64(text: &[u8]) -> u64 {
    let mut next = [0; 8];
    let length = text.len().min(8);
    next[..length].copy_from_slice(&text[..length]);
    u64::from_le_bytes(next)
}

/// Bucket size at which other indexed bytes are preferred, however common they are.
const BUCKET_SOFT_LIMIT: usize = 4;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn literals_are_found_at_any_offset_and_case() {
        let literals = ["(", "x", "or", "ors", "select", "/etc/passwd", "passwd", "é"];
        let patterns: Vec<Vec<Vec<u8>>> =
            literals.iter().map(|text| vec![text.as_bytes().to_vec()]).collect();
        let scanner = LiteralScanner::new(&patterns);
        let check = |text: &str| {
            let mut bits = [0];
            scanner.scan(
                text.as_bytes(),
                &ByteSet::from_bytes(text.as_bytes()),
                &mut Vec::new(),
                &mut bits,
            );
            for (literal, pattern) in literals.iter().zip(0..) {
                let is_there = text.to_ascii_lowercase().contains(literal);
                assert_eq!(bits[0] >> pattern & 1 == 1, is_there, "{literal} in {text}");
                let first = scanner.first_match(pattern, text.as_bytes());
                assert_eq!(first.is_some(), is_there, "{literal} in {text}");
            }
        };
        check("");
        check("(");
        check("x OR y");
        check("X");
        check("colors");
        check("/ETC/Passwd");
        check("Passw/passwd");
        check("sel select");
        check("cafés");
    }

    #[test]
    fn first_match_returns_the_literal_that_ends_earliest() {
        let scanner =
            LiteralScanner::new(&[vec![b"bcd".to_vec(), b"bc".to_vec(), b"abcdef".to_vec()]]);
        assert_eq!(scanner.first_match(0, b"xABCDEF"), Some(&b"BC"[..]));
    }
}
