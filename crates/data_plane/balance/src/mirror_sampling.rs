//! Request sampling for mirrors. hot path

use std::fmt;

/// The share of requests that a mirror receives.
#[derive(Clone, Copy, Debug)]
pub struct MirrorShare {
    numerator: u32,
    denominator: u32,
}

impl MirrorShare {
    /// Returns `None` unless the fraction is between 0 and 1.
    pub fn new(numerator: u32, denominator: u32) -> Option<Self> {
        (denominator > 0 && numerator <= denominator).then_some(Self { numerator, denominator })
    }

    /// Returns `true` if request number `request_number` (1-based) is mirrored. Traefik keeps a
    /// counter per mirror and mirrors a request whenever the counter falls behind. That counter
    /// equals the share of the total, rounded up, so none is needed here.
    pub fn is_sampled(self, request_number: u64) -> bool {
        let (numerator, denominator) = (u128::from(self.numerator), u128::from(self.denominator));
        let quota =
            |request_number: u64| (u128::from(request_number) * numerator).div_ceil(denominator);
        request_number > 0 && quota(request_number) > quota(request_number - 1)
    }
}

impl fmt::Display for MirrorShare {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.denominator {
            100 => write!(formatter, "{} %", self.numerator),
            denominator => write!(formatter, "{} of {denominator}", self.numerator),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What Traefik does.
    fn counted(percent: u8, turns: u64) -> Vec<u64> {
        let mut count = 0;
        let mut mirrored = Vec::new();
        for total in 1..=turns {
            if count * 100 < total * u64::from(percent) {
                count += 1;
                mirrored.push(total);
            }
        }
        mirrored
    }

    #[test]
    fn mirror_percentage_selects_same_requests_as_traefik() {
        for percent in 0..=100 {
            let share = MirrorShare::new(percent.into(), 100).expect("a share");
            let mirrored: Vec<u64> = (1..=1000).filter(|turn| share.is_sampled(*turn)).collect();
            assert_eq!(mirrored, counted(percent, 1000), "{percent} percent");
            assert_eq!(mirrored.len(), usize::from(percent) * 10);
        }
    }

    #[test]
    fn one_in_1000_share_mirrors_exactly_every_1000th_request() {
        let share = MirrorShare::new(1, 1000).expect("a share");
        let mirrored: Vec<u64> = (1..=3000).filter(|turn| share.is_sampled(*turn)).collect();
        assert_eq!(mirrored, [1, 1001, 2001]);
        assert!(MirrorShare::new(0, 0).is_none());
        assert!(MirrorShare::new(3, 2).is_none());
    }
}
