//! Cache of verified credentials that does not store the credentials themselves.

use aws_lc_rs::hmac;
use aws_lc_rs::rand::SystemRandom;
use util::SetAssociativeTable;

/// Bounded sets of the HMACs of valid and of invalid credentials.
///
/// The HMAC key is a per-process secret, so neither memory dumps nor timing reveal passwords. The
/// sets start empty whenever the user list changes.
pub struct CredentialCache {
    key: hmac::Key,
    /// Enough tables for all configured users. An evicted entry costs one more password hash.
    valid: Box<[MacTable]>,
    /// Clients can invent any number of these, so it does not grow.
    invalid: MacTable,
}

/// The HMAC of credentials under the key of one cache.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct CredentialMac([u8; 32]);

type MacTable = SetAssociativeTable<CredentialMac, SET_COUNT, WAYS>;

/// Few sets, because every middleware has a table and most have few users.
const SET_COUNT: usize = 32;
const WAYS: usize = 64;
/// A quarter of a table's capacity, so that no set overflows by chance.
const USERS_PER_TABLE: usize = SET_COUNT * WAYS / 4;

impl CredentialCache {
    pub fn new(user_count: usize) -> Result<Self, String> {
        let key = hmac::Key::generate(hmac::HMAC_SHA256, &SystemRandom::new()).map_err(|_| {
            "basicAuth: failed to generate a key for the credential cache".to_owned()
        })?;
        let table_count = user_count.div_ceil(USERS_PER_TABLE).max(1);
        let valid = (0..table_count).map(|_| MacTable::default()).collect();
        Ok(Self { key, valid, invalid: MacTable::default() })
    }

    pub fn compute_mac(&self, user: &str, password: &[u8]) -> CredentialMac {
        let mut context = hmac::Context::with_key(&self.key);
        context.update(&(user.len() as u64).to_le_bytes());
        context.update(user.as_bytes());
        context.update(password);
        let mut mac = [0; 32];
        mac.copy_from_slice(context.sign().as_ref());
        CredentialMac(mac)
    }

    /// Returns whether credentials are valid, if that is known.
    pub fn get(&self, mac: CredentialMac) -> Option<bool> {
        [true, false].into_iter().find(|is_valid| {
            let table = self.table(mac, *is_valid);
            table.find_map(mac.set_index(), |own| (*own == mac).then_some(())).is_some()
        })
    }

    pub fn insert(&self, mac: CredentialMac, is_valid: bool) {
        self.table(mac, is_valid).replace(mac.set_index(), |own| *own == mac, Some(mac));
    }

    fn table(&self, mac: CredentialMac, is_valid: bool) -> &MacTable {
        if is_valid { &self.valid[mac.table_hash() % self.valid.len()] } else { &self.invalid }
    }
}

impl CredentialMac {
    fn set_index(self) -> usize {
        self.0[0].into()
    }

    fn table_hash(self) -> usize {
        let [.., a, b, c, d] = self.0;
        u32::from_le_bytes([a, b, c, d]) as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mac(cache: &CredentialCache, user: &str, password: &str) -> CredentialMac {
        cache.compute_mac(user, password.as_bytes())
    }

    #[test]
    fn cache_matches_only_exact_credentials() {
        let cache = CredentialCache::new(1).expect("randomness");
        cache.insert(mac(&cache, "user", "password"), true);
        cache.insert(mac(&cache, "user", "wrong"), false);
        assert_eq!(cache.get(mac(&cache, "user", "password")), Some(true));
        assert_eq!(cache.get(mac(&cache, "user", "wrong")), Some(false));
        assert_eq!(cache.get(mac(&cache, "user", "passwor")), None);
        assert_eq!(cache.get(mac(&cache, "userp", "assword")), None);
    }

    #[test]
    fn all_users_stay_cached_but_only_the_newest_wrong_passwords() {
        const COUNT: usize = 6000;
        let cache = CredentialCache::new(COUNT).expect("randomness");
        let macs = |password| {
            Vec::from_iter((0..COUNT).map(|user| mac(&cache, &user.to_string(), password)))
        };
        let (valid, invalid) = (macs("right"), macs("wrong"));
        valid.iter().for_each(|mac| cache.insert(*mac, true));
        invalid.iter().for_each(|mac| cache.insert(*mac, false));
        assert!(valid.iter().all(|mac| cache.get(*mac) == Some(true)));
        assert_eq!(invalid.iter().filter(|mac| cache.get(**mac).is_some()).count(), 2048);
        assert_eq!([0, COUNT - 1].map(|index| cache.get(invalid[index])), [None, Some(false)]);
    }
}
