//! One user's account, and how concurrent changes to it merge.

use std::collections::BTreeMap;

use auth::unix_now;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::totp::{self, Lockout};
use crate::authorization::{AuthMethod, Principal, Role};
use crate::error::EditorError;

/// Accounts by username.
pub(super) type Users = BTreeMap<String, Account>;

/// A stored user account.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Account {
    /// The bcrypt hash.
    pub(super) password: String,
    pub(super) role: Role,
    pub(super) hosts: Option<Vec<String>>,
    /// TOTP secret, in base32.
    #[serde(default)]
    pub(super) factor: Option<String>,
    /// Time step of the last accepted code, to prevent replay.
    #[serde(default)]
    pub(super) used: u64,
    #[serde(default)]
    lockout: Lockout,
    /// The Unix time from which the password applies. It is part of the stored and merged record.
    #[serde(default)]
    since: u64,
    #[serde(default, skip_serializing_if = "Revisions::is_zero")]
    pub(super) revisions: Revisions,
    /// Whether a session alone has set the password or granted the owner role. The session may
    /// have been stolen, so the password does not unlock a backup.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) unconfirmed: bool,
}

/// Orders the credentials of an account in a cluster, without a clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Revisions {
    /// The version of the record in which an owner last set the password.
    pub(super) reset: u64,
    /// How often the user has changed the password and the TOTP secret.
    pub(super) password: u64,
    pub(super) factor: u64,
}

impl Account {
    pub(super) fn new(hash: String, role: Role, hosts: Option<Vec<String>>) -> Self {
        let (lockout, revisions, since) =
            (Lockout::default(), Revisions::default(), unix_now() + 1);
        Self {
            password: hash,
            role,
            hosts,
            factor: None,
            used: 0,
            lockout,
            since,
            revisions,
            unconfirmed: false,
        }
    }

    /// Also invalidates all sessions of the account and clears its lockout.
    pub(super) fn set_password(&mut self, hash: String) {
        (self.password, self.since) = (hash, unix_now() + 1);
        self.lockout = Lockout::default();
    }

    pub(super) fn remove_totp(&mut self) {
        (self.factor, self.used, self.lockout) = (None, 0, Lockout::default());
    }

    /// Verifies a TOTP code and records the result. Each code is accepted once.
    pub(super) fn verify_totp(&mut self, code: &str, now: u64) -> Result<bool, EditorError> {
        let Some(secret) = &self.factor else { return Ok(true) };
        if let wait @ 1.. = self.lockout.remaining_seconds(now) {
            return Err(EditorError::too_many_codes(wait));
        }
        let step = totp::matching_time_step(secret, code, now).filter(|step| *step > self.used);
        match step {
            Some(step) => (self.used, self.lockout) = (step, Lockout::default()),
            None => self.lockout.record_failure(now),
        }
        Ok(step.is_some())
    }

    pub(super) fn to_principal(&self, name: &str) -> Principal {
        let hosts = self.hosts.clone().filter(|_| self.role == Role::Editor);
        Principal {
            name: name.to_owned(),
            role: self.role,
            hosts,
            auth_method: AuthMethod::Password,
        }
    }

    /// Returns the account as the API shows it.
    pub(super) fn to_json(&self, name: &str) -> Value {
        let Self { role, hosts, factor, unconfirmed, .. } = self;
        let mut view =
            json!({"name": name, "role": role, "hosts": hosts, "factor": factor.is_some()});
        if *unconfirmed && *role == Role::Owner {
            view["unconfirmed"] = true.into();
        }
        view
    }

    /// Returns the fields that decide who logs in, and with which permissions.
    pub(super) fn access_fields(&self) -> (&str, Role, Option<&[String]>, Option<&str>) {
        (&self.password, self.role, self.hosts.as_deref(), self.factor.as_deref())
    }

    /// Combines two concurrent versions into one that allows no more than either.
    pub(super) fn merge(self, other: Self) -> Self {
        let factors = [&self, &other].map(|it| Some((it.revisions.factor, it.factor.clone()?)));
        let factor = factors.into_iter().max().flatten().map(|(_, secret)| secret);
        let order = |it: &Self| (it.revisions.reset, it.revisions.password, it.password.clone());
        let (old, new) = if order(&self) < order(&other) { (self, other) } else { (other, self) };
        let hosts = match (old.hosts, new.hosts) {
            (Some(old), Some(new)) => Some(new.into_iter().filter(|it| old.contains(it)).collect()),
            (old, new) => new.or(old),
        };
        let factor_revision = old.revisions.factor.max(new.revisions.factor);
        Self {
            password: new.password,
            role: old.role.min(new.role),
            hosts,
            factor,
            used: old.used.max(new.used),
            lockout: old.lockout.max(new.lockout),
            since: old.since.max(new.since),
            unconfirmed: old.unconfirmed || new.unconfirmed,
            revisions: Revisions { factor: factor_revision, ..new.revisions },
        }
    }
}

impl Revisions {
    fn is_zero(&self) -> bool {
        *self == Self::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn account(changes: Value) -> Account {
        let mut value = json!({"password": "old", "role": "owner", "hosts": null});
        value
            .as_object_mut()
            .expect("an object")
            .extend(changes.as_object().cloned().expect("one"));
        serde_json::from_value(value).expect("an account")
    }

    #[track_caller]
    fn check(one: Value, other: Value, expected: Value) {
        let [one, other, expected] = [one, other, expected].map(account);
        assert_eq!(one.clone().merge(other.clone()), expected);
        assert_eq!(other.merge(one), expected);
    }

    #[test]
    fn merge_keeps_the_more_restrictive_permissions() {
        let (viewer, login) = (json!({"role": "viewer"}), json!({"used": 7}));
        check(viewer, login, json!({"role": "viewer", "used": 7}));
        check(json!({"hosts": ["a", "b"]}), json!({"hosts": ["b", "c"]}), json!({"hosts": ["b"]}));
        check(json!({"hosts": ["a"]}), json!({"hosts": ["c"]}), json!({"hosts": []}));
        check(json!({"hosts": ["a"]}), json!({}), json!({"hosts": ["a"]}));
        check(json!({"unconfirmed": true}), json!({}), json!({"unconfirmed": true}));
        check(json!({"factor": "A"}), json!({}), json!({"factor": "A"}));
    }

    #[test]
    fn merge_keeps_the_newest_password_and_totp_secret() {
        let with = |password: &str, factor: &str, [reset, changes, factors]: [u64; 3]| {
            let revisions = json!({"reset": reset, "password": changes, "factor": factors});
            json!({"password": password, "factor": factor, "revisions": revisions})
        };
        check(with("b", "Z", [1, 1, 1]), with("z", "B", [1, 0, 2]), with("b", "B", [1, 1, 2]));
        // An owner's reset wins over any number of changes by the user.
        check(with("a", "A", [2, 0, 0]), with("z", "A", [1, 9, 0]), with("a", "A", [2, 0, 0]));
    }
}
