//! What is kept of a login.

use std::sync::{Arc, Mutex, PoisonError, Weak};

/// What a login finds out for all who share its sessions: one may begin what another goes on with.
#[derive(Default)]
pub struct Needs(Mutex<Vec<Weak<Needed>>>);

/// What one of them uses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Needed {
    /// What the provider is asked for.
    pub scopes: Vec<String>,
    /// Names of claims at the top.
    pub claims: Vec<String>,
    pub access_token: bool,
    pub id_token: bool,
    /// Seconds for which its sessions last.
    pub life: u64,
}

impl Needs {
    /// Takes note of one more, for as long as somebody keeps it. A provider may refuse every login because of one scope
    /// that it does not know, so a wrong one must go with the configuration that has it.
    pub fn add(&self, more: &Arc<Needed>) {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.retain(|needed| needed.strong_count() > 0);
        known.push(Arc::downgrade(more));
    }

    /// What they need together.
    #[must_use]
    pub fn all(&self) -> Needed {
        let known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut all = Needed::default();
        for needed in known.iter().filter_map(Weak::upgrade) {
            join(&mut all.scopes, &needed.scopes);
            join(&mut all.claims, &needed.claims);
            all.access_token |= needed.access_token;
            all.id_token |= needed.id_token;
            all.life = all.life.max(needed.life);
        }
        all
    }
}

/// Adds the names that are missing.
fn join(all: &mut Vec<String>, more: &[String]) {
    for name in more {
        if !all.contains(name) {
            all.push(name.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn needs_last_as_long_as_those_who_have_them() {
        let needed = |scopes: &[&str], life: u64| {
            let scopes = scopes.iter().map(|&scope| scope.to_owned()).collect();
            Arc::new(Needed { scopes, life, ..Needed::default() })
        };
        let needs = Needs::default();
        let (first, second) = (needed(&["openid"], 2), needed(&["openid", "grups"], 1));
        needs.add(&first);
        needs.add(&second);
        assert_eq!(needs.all(), *needed(&["openid", "grups"], 2));
        drop(second);
        assert_eq!(needs.all(), *first);
    }
}
