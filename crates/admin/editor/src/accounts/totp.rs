//! Time-based one-time passwords (TOTP, RFC 6238) with six digits and a 30-second step.

use std::time::Duration;

use aws_lc_rs::rand;
use clients::totp;
use data_encoding::BASE32;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};
use util::Backoff;

/// Exponential backoff after consecutive wrong codes (RFC 4226, 7.3). It is stored, so a restart
/// does not reset it.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Lockout {
    /// Unix time in seconds.
    until: u64,
    failures: u32,
}

impl Lockout {
    /// Returns the seconds until the next code is checked.
    pub(super) fn remaining_seconds(&self, now: u64) -> u64 {
        self.until.saturating_sub(now)
    }

    pub(super) fn record_failure(&mut self, now: u64) {
        self.failures = self.failures.saturating_add(1);
        if let Some(doublings) = self.failures.checked_sub(FAILURES_BEFORE_LOCKOUT) {
            self.until = now + LOCKOUT_BACKOFF.delay_for_attempt(doublings).as_secs();
        }
    }
}

/// Generates a base32 secret for authenticator apps.
pub(super) fn new_secret() -> Option<String> {
    let mut secret = [0; 20];
    rand::fill(&mut secret).ok()?;
    Some(BASE32.encode(&secret))
}

/// Returns the `otpauth://` provisioning URI.
pub(super) fn provisioning_uri(secret: &str, name: &str) -> String {
    let name = utf8_percent_encode(name, NON_ALPHANUMERIC);
    format!("otpauth://totp/Ferrovia:{name}?secret={secret}&issuer=Ferrovia")
}

/// Returns the time step that matches `code`, allowing one step of clock skew.
pub(super) fn matching_time_step(secret: &str, code: &str, now: u64) -> Option<u64> {
    let secret = totp::decode_secret(secret).filter(|secret| secret.len() >= SECRET_BYTES_MIN)?;
    // Authenticator apps show the code in two groups.
    let code: String = code.split_whitespace().collect();
    let step = now / totp::STEP_SECONDS;
    (step.saturating_sub(1)..=step + 1).find(|step| {
        api_http::authorization::constant_time_eq(
            totp::code(&secret, *step).as_bytes(),
            code.as_bytes(),
        )
    })
}

const FAILURES_BEFORE_LOCKOUT: u32 = 3;
const LOCKOUT_BACKOFF: Backoff = Backoff::new(Duration::from_secs(30), Duration::from_secs(86_400));
/// RFC 4226, 4 requires 128 bits.
const SECRET_BYTES_MIN: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_match_rfc_6238_test_vectors() {
        // RFC 6238, appendix B, with six digits.
        let secret = BASE32.encode(b"12345678901234567890");
        assert_eq!(secret, "GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ");
        for (time, code) in [(59, "287082"), (1_111_111_109, "081804"), (20_000_000_000, "353130")]
        {
            assert_eq!(matching_time_step(&secret, code, time), Some(time / 30), "{time}");
            assert_eq!(matching_time_step(&secret, code, time + 30), Some(time / 30), "{time}");
            assert_eq!(matching_time_step(&secret, code, time + 90), None, "{time}");
        }
        assert_eq!(matching_time_step(&secret, "", 59), None);
        assert_eq!(matching_time_step("GEZDG", "287082", 59), None);
    }

    #[test]
    fn secret_round_trips_through_base32() {
        let secret = new_secret().expect("randomness");
        assert_eq!(totp::decode_secret(&secret).map(|bytes| BASE32.encode(&bytes)), Some(secret));
    }

    #[test]
    fn totp_lockout_backoff_allows_fewer_than_400_guesses_per_year() {
        let (mut lockout, mut now, mut delays) = (Lockout::default(), 0, Vec::new());
        while now < 365 * 86_400 {
            lockout.record_failure(now);
            delays.push(lockout.remaining_seconds(now));
            now += lockout.remaining_seconds(now);
        }
        assert_eq!(delays[..5], [0, 0, 30, 60, 120]);
        assert_eq!((delays.len(), delays.last()), (378, Some(&86_400)));
    }
}
