//! Proof-of-work challenges and pass cookies. Both are signed and stateless, so any node can verify
//! what another node issued.
//!
//! Seeds and passes consist of decimal digits only, so that no WAF rule matches them: random letters
//! and hyphens sometimes spell an SQL comment or a shell command. Their parts have no separator:
//!
//! - A seed is the last six digits of its Unix time, and a signature.
//! - A pass is its Unix time, one digit for the difficulty, and a signature.

use std::str::FromStr;

use auth::{CookieCipher, TruncatedMac};
use aws_lc_rs::digest::{SHA256, digest};

use super::client_binding::ClientBinding;

pub(super) struct ChallengeSigner {
    pub(super) cipher: CookieCipher,
    /// Difficulty: the required number of leading zero hex digits in the hash.
    pub(super) difficulty: u8,
    /// Lifetime of a pass in seconds.
    pub(super) pass_ttl_seconds: u64,
    /// Whether clients without JavaScript may wait instead of solving.
    pub(super) allows_no_script_wait: bool,
}

/// Result of verifying a solution.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SolutionStatus {
    Solved,
    /// Solved by a browser that rejects cookies; valid for this request only.
    SolvedOnce,
    /// Solved by a sandboxed page, which cannot tell whether the browser keeps cookies. Its number
    /// is marked with a leading zero.
    SolvedInSandbox,
    /// The browser ran no JavaScript and waited instead.
    Waited,
    Wrong,
}

/// What a signature covers, besides the client.
#[derive(Clone, Copy)]
struct Claims {
    /// Keeps a seed, which every visitor gets, from being valid as a pass.
    purpose: &'static [u8; 4],
    /// Unix time in seconds.
    issued_at: u64,
    difficulty: u8,
}

impl ChallengeSigner {
    /// Creates the signed seed of a visitor's challenge.
    pub(super) fn issue_seed(&self, client: ClientBinding<'_>, now: u64) -> String {
        let claims = Claims { purpose: SEED_PURPOSE, issued_at: now, difficulty: self.difficulty };
        format!("{:0SEED_TIME_DIGITS$}{}", now % SEED_TIME_CYCLE, self.sign(claims, client))
    }

    /// Verifies a solution of the form `SEED.NUMBER`, `SEED.NUMBER.once` or `SEED`.
    pub(super) fn verify_solution(
        &self,
        client: ClientBinding<'_>,
        solution: &str,
        now: u64,
    ) -> SolutionStatus {
        let mut parts = solution.splitn(3, '.');
        let seed = parts.next().unwrap_or_default();
        let (number, suffix) = (parts.next(), parts.next());
        let Some(issued_at) = self.verify_seed(client, seed, now) else {
            return SolutionStatus::Wrong;
        };

        // A browser without JavaScript returns the bare seed.
        let Some(number) = number else {
            let has_waited = now >= issued_at.saturating_add(NO_SCRIPT_WAIT_SECONDS);
            return match self.allows_no_script_wait && has_waited {
                true => SolutionStatus::Waited,
                false => SolutionStatus::Wrong,
            };
        };
        if !self.meets_difficulty(seed, number) {
            return SolutionStatus::Wrong;
        }
        // A lone zero is an ordinary number.
        let has_sandbox_mark = number.len() > 1 && number.starts_with('0');
        match suffix {
            None if has_sandbox_mark => SolutionStatus::SolvedInSandbox,
            None => SolutionStatus::Solved,
            Some("once") => SolutionStatus::SolvedOnce,
            Some(_) => SolutionStatus::Wrong,
        }
    }

    /// Creates the value of the pass cookie.
    pub(super) fn issue_pass(
        &self,
        client: ClientBinding<'_>,
        solution: SolutionStatus,
        now: u64,
    ) -> String {
        let difficulty =
            if solution == SolutionStatus::Waited { WAIT_DIFFICULTY } else { self.difficulty };
        let claims = Claims { purpose: PASS_PURPOSE, issued_at: now, difficulty };
        format!("{now}{difficulty}{}", self.sign(claims, client))
    }

    /// Returns `true` if the cookie value is an unexpired pass for this host and network.
    pub(super) fn is_valid_pass(&self, client: ClientBinding<'_>, value: &str, now: u64) -> bool {
        let Some((claims, tag)) = parse_pass(value) else { return false };
        // The pass may have been earned under laxer settings than this middleware's.
        let is_effort_sufficient = match claims.difficulty {
            WAIT_DIFFICULTY => self.allows_no_script_wait,
            difficulty => difficulty >= self.difficulty,
        };
        let is_expired = now >= claims.issued_at.saturating_add(self.pass_ttl_seconds);
        is_effort_sufficient && !is_expired && self.verify_signature(claims, client, &tag)
    }

    /// Returns the time at which a seed was issued, if it is unexpired and for this client.
    fn verify_seed(&self, client: ClientBinding<'_>, seed: &str, now: u64) -> Option<u64> {
        let (issued_at, tag) = parse_seed(seed, now)?;
        let claims = Claims { purpose: SEED_PURPOSE, issued_at, difficulty: self.difficulty };
        let is_expired = now > issued_at.saturating_add(SEED_TTL_SECONDS);
        (!is_expired && self.verify_signature(claims, client, &tag)).then_some(issued_at)
    }

    /// Returns `true` if the number is a proof of work for the seed.
    fn meets_difficulty(&self, seed: &str, number: &str) -> bool {
        let is_number = (1..=SOLUTION_DIGITS_MAX).contains(&number.len())
            && number.bytes().all(|byte| byte.is_ascii_digit());
        if !is_number {
            return false;
        }
        let hash = digest(&SHA256, format!("{seed}{number}").as_bytes());
        leading_zero_digits(hash.as_ref()) >= self.difficulty
    }

    /// Returns the signature as decimal digits.
    fn sign(&self, claims: Claims, client: ClientBinding<'_>) -> String {
        let tag = claims.with_signed_parts(client, |parts| self.cipher.sign(parts));
        format!("{:0TAG_DIGITS$}", u128::from_be_bytes(tag.unwrap_or_default()))
    }

    fn verify_signature(
        &self,
        claims: Claims,
        client: ClientBinding<'_>,
        tag: &TruncatedMac,
    ) -> bool {
        claims.with_signed_parts(client, |parts| self.cipher.verify(parts, tag))
    }
}

impl Claims {
    /// Calls `action` with the bytes to sign. They are lent, so that no request allocates them.
    fn with_signed_parts<T>(
        self,
        client: ClientBinding<'_>,
        action: impl FnOnce(&[&[u8]]) -> T,
    ) -> T {
        let parts: [&[u8]; _] = [
            self.purpose,
            &self.issued_at.to_le_bytes(),
            &[self.difficulty],
            client.network.as_bytes(),
            client.host,
        ];
        action(&parts)
    }
}

/// Splits a seed into its Unix time and signature.
fn parse_seed(seed: &str, now: u64) -> Option<(u64, TruncatedMac)> {
    let (time_digits, tag) = split_decimal_tag(seed)?;
    if time_digits.len() != SEED_TIME_DIGITS {
        return None;
    }
    // Of the times that end in these digits, take the nearest to now. It may be ahead, like the
    // clock of the node that issued the seed. The signature covers the whole time, so a seed from
    // an earlier cycle fails.
    let latest = now + SEED_TIME_CYCLE / 2;
    let seconds_before_latest = latest.checked_sub(parse_decimal(time_digits)?)? % SEED_TIME_CYCLE;
    Some((latest - seconds_before_latest, tag))
}

/// Splits a pass into its claims and signature.
fn parse_pass(pass: &str) -> Option<(Claims, TruncatedMac)> {
    let (digits, tag) = split_decimal_tag(pass)?;
    let time_and_difficulty: u64 = parse_decimal(digits)?;
    let issued_at = time_and_difficulty / 10;
    let difficulty = (time_and_difficulty % 10) as u8;
    Some((Claims { purpose: PASS_PURPOSE, issued_at, difficulty }, tag))
}

/// Splits the signature off the end of a seed or pass.
fn split_decimal_tag(text: &str) -> Option<(&str, TruncatedMac)> {
    let (start, tag) = text.split_at_checked(text.len().checked_sub(TAG_DIGITS)?)?;
    Some((start, parse_decimal::<u128>(tag)?.to_be_bytes()))
}

/// Parses digits without a sign.
fn parse_decimal<T: FromStr>(text: &str) -> Option<T> {
    text.parse().ok().filter(|_| !text.starts_with('+'))
}

/// Counts the leading zero hex digits of a hash.
fn leading_zero_digits(hash: &[u8]) -> u8 {
    let hex_digits = hash.iter().flat_map(|byte| [byte >> 4, byte & 0x0f]);
    hex_digits.take_while(|digit| *digit == 0).count() as u8
}

const SEED_PURPOSE: &[u8; 4] = b"seed";
const PASS_PURPOSE: &[u8; 4] = b"pass";
/// Lifetime of a seed in seconds.
const SEED_TTL_SECONDS: u64 = 600;
/// Seconds that a browser without JavaScript must wait.
pub(super) const NO_SCRIPT_WAIT_SECONDS: u64 = 3;
/// Difficulty recorded in a pass that was earned by waiting.
const WAIT_DIFFICULTY: u8 = 0;
/// Maximum digits in a solution; more than any solver could count to.
const SOLUTION_DIGITS_MAX: usize = 16;
/// Digits of a signature, which has 128 bits.
const TAG_DIGITS: usize = 39;
/// A seed has only the last digits of its time, because `check.html` hashes a single block: seed
/// and solution must fit in 55 bytes.
const SEED_TIME_DIGITS: usize = 6;
const SEED_TIME_CYCLE: u64 = 1_000_000;

#[cfg(test)]
pub(super) mod tests {
    use super::super::client_binding::ClientNetwork;
    use super::*;

    pub(in super::super) fn solve(seed: &str, difficulty: u8) -> u64 {
        let is_solution = |number: &u64| {
            leading_zero_digits(digest(&SHA256, format!("{seed}{number}").as_bytes()).as_ref())
                >= difficulty
        };
        (0..).find(is_solution).expect("a solution")
    }

    fn signer(secret: &str, difficulty: u8) -> ChallengeSigner {
        ChallengeSigner {
            cipher: CookieCipher::new(secret),
            difficulty,
            pass_ttl_seconds: 1000,
            allows_no_script_wait: true,
        }
    }

    fn visitor<'a>(host: &'a str, address: &str) -> ClientBinding<'a> {
        let network = ClientNetwork::from_ip(address.parse().expect("an address"));
        ClientBinding { host: host.as_bytes(), network }
    }

    const NOW: u64 = 1_766_400_000;

    #[test]
    fn solution_is_valid_on_any_node_for_ten_minutes() {
        let (ann, seed_maker) = (visitor("a.test", "192.0.2.7"), signer("one secret", 2));
        let seed = seed_maker.issue_seed(ann, NOW);
        let number = solve(&seed, 2);
        let check = |signer: &ChallengeSigner, client, solution: &str, now, expected| {
            assert_eq!(signer.verify_solution(client, solution, now), expected, "{solution}");
        };
        let (solved, node) = (format!("{seed}.{number}"), signer("one secret", 2));
        check(&node, ann, &solved, NOW, SolutionStatus::Solved);
        check(&node, visitor("a.test", "192.0.2.99"), &solved, NOW + 600, SolutionStatus::Solved);
        check(&node, ann, &format!("{solved}.once"), NOW, SolutionStatus::SolvedOnce);
        check(&node, ann, &seed, NOW + NO_SCRIPT_WAIT_SECONDS, SolutionStatus::Waited);
        check(&node, ann, &seed, NOW + NO_SCRIPT_WAIT_SECONDS - 1, SolutionStatus::Wrong);
        check(&node, ann, &solved, NOW + 601, SolutionStatus::Wrong);
        check(&node, ann, &seed, NOW + 601, SolutionStatus::Wrong);
        check(&node, visitor("b.test", "192.0.2.7"), &solved, NOW, SolutionStatus::Wrong);
        check(&node, visitor("a.test", "192.0.3.7"), &solved, NOW, SolutionStatus::Wrong);
        check(&node, visitor("a.test", "2001:db8::1"), &solved, NOW, SolutionStatus::Wrong);
        check(&signer("another", 2), ann, &solved, NOW, SolutionStatus::Wrong);
        // A seed is valid only for the difficulty that it was issued with.
        check(&signer("one secret", 3), ann, &solved, NOW, SolutionStatus::Wrong);
        check(&signer("one secret", 1), ann, &solved, NOW, SolutionStatus::Wrong);
        let wrong = (0..).find(|it| !solves(&seed, *it)).expect("most are wrong");
        for solution in [
            format!("{seed}.{wrong}"),
            format!("{seed}.{number}.twice"),
            format!("{seed}.{number}.once.more"),
            format!("{seed}..once"),
            format!("{seed}."),
            format!("{seed}.-{number}"),
            format!("0{seed}.{number}"),
            format!("+{seed}.{number}"),
            format!("{}.{number}", &seed[1..]),
            format!("{}.{number}", &seed[..seed.len() - 1]),
            format!("400001{}.{number}", &seed[SEED_TIME_DIGITS..]),
            String::new(),
            ".".to_owned(),
        ] {
            check(&node, ann, &solution, NOW + NO_SCRIPT_WAIT_SECONDS, SolutionStatus::Wrong);
        }
    }

    fn solves(seed: &str, number: u64) -> bool {
        leading_zero_digits(digest(&SHA256, format!("{seed}{number}").as_bytes()).as_ref()) >= 2
    }

    #[test]
    fn pass_cookie_is_bound_to_host_network_and_difficulty() {
        let (ann, node) = (visitor("a.test", "192.0.2.7"), signer("one secret", 4));
        let pass = node.issue_pass(ann, SolutionStatus::Solved, NOW);
        assert!(pass.len() <= 100, "{pass}");
        assert!(node.is_valid_pass(ann, &pass, NOW) && node.is_valid_pass(ann, &pass, NOW + 999));
        assert!(node.is_valid_pass(visitor("a.test", "192.0.2.8"), &pass, NOW));
        assert!(!node.is_valid_pass(ann, &pass, NOW + 1000));
        assert!(!node.is_valid_pass(visitor("b.test", "192.0.2.7"), &pass, NOW));
        assert!(!node.is_valid_pass(visitor("a.test", "192.0.3.7"), &pass, NOW));
        assert!(signer("one secret", 3).is_valid_pass(ann, &pass, NOW));
        assert!(!signer("one secret", 5).is_valid_pass(ann, &pass, NOW));
        assert!(!signer("another", 4).is_valid_pass(ann, &pass, NOW));
        for changed in [
            format!("{NOW}6{}", &pass[11..]),
            format!("{NOW}0{}", &pass[11..]),
            format!("{NOW}{}", &pass[11..]),
            format!("{NOW}4{}", "9".repeat(TAG_DIGITS)),
            format!("+{pass}"),
            format!("é{}", &pass[12..]),
            pass.replacen("176", "177", 1),
            pass[..pass.len() - 1].to_owned(),
            format!("{pass}A"),
            node.issue_seed(ann, NOW),
            String::new(),
        ] {
            assert!(!node.is_valid_pass(ann, &changed, NOW), "{changed}");
        }
    }

    #[test]
    fn challenge_and_pass_tokens_are_numeric_and_valid_across_time_wraparound() {
        let (ann, node) = (visitor("a.test", "192.0.2.7"), signer("one secret", 1));
        // Around a time at which the seed's digits start over.
        for now in 1_766_999_900..1_767_000_100 {
            let (seed, pass) =
                (node.issue_seed(ann, now), node.issue_pass(ann, SolutionStatus::Solved, now));
            assert!(seed.bytes().chain(pass.bytes()).all(|byte| byte.is_ascii_digit()));
            assert_eq!(seed.len(), 45);
            assert!(node.is_valid_pass(ann, &pass, now));
            let solved = format!("{seed}.{}", solve(&seed, 1));
            // The clock of another node may be behind.
            for at in [now - 60, now + SEED_TTL_SECONDS] {
                assert_eq!(node.verify_solution(ann, &solved, at), SolutionStatus::Solved);
            }
            assert_eq!(
                node.verify_solution(ann, &solved, now + SEED_TIME_CYCLE),
                SolutionStatus::Wrong
            );
        }
    }

    #[test]
    fn pass_cookie_obtained_without_javascript_is_rejected_if_javascript_is_required() {
        let ann = visitor("a.test", "192.0.2.7");
        let pass = signer("one secret", 1).issue_pass(ann, SolutionStatus::Waited, NOW);
        assert!(signer("one secret", 6).is_valid_pass(ann, &pass, NOW));
        let strict = ChallengeSigner { allows_no_script_wait: false, ..signer("one secret", 1) };
        assert!(!strict.is_valid_pass(ann, &pass, NOW));
        assert_eq!(
            strict.verify_solution(ann, &strict.issue_seed(ann, NOW), NOW + 9),
            SolutionStatus::Wrong
        );
    }
}
