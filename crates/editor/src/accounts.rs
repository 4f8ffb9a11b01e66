//! Users of the editor's own, for those who have no other login: names, passwords, second factors and sessions.

mod attempts;
mod factor;
mod sessions;

use std::collections::BTreeMap;
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::Instant;

use config::static_config::{Api, Editor as Settings};
use http::HeaderValue;
use logins::{now, random};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use storage::store::{Condition, Folder, Store};
use tokio::runtime::Handle;

use self::attempts::Attempts;
use self::factor::Lockout;
use self::sessions::{Session, Sessions};
use crate::asked::Asked;
use crate::people::{By, Person, Role};
use crate::refusal::Refused;

/// The users, as `dataDir` has them.
pub(crate) struct Accounts {
    store: Folder,
    runtime: Handle,
    /// Makes whoever knows it the first owner.
    first: Mutex<Option<String>>,
    attempts: Attempts,
    sessions: Sessions,
    /// The hash of something that nobody knows.
    decoy: OnceLock<String>,
    /// One change at a time.
    changing: Mutex<()>,
}

/// A user, as it is stored.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Account {
    /// A hash of bcrypt.
    password: String,
    role: Role,
    hosts: Option<Vec<String>>,
    /// The secret of the second factor, in base 32.
    #[serde(default)]
    factor: Option<String>,
    /// The time step whose code was used last: each counts once.
    #[serde(default)]
    used: u64,
    #[serde(default)]
    lockout: Lockout,
    /// Cookies of earlier releases are valid if they began at or after this time, in seconds since 1970.
    #[serde(default)]
    since: u64,
}

type Users = BTreeMap<String, Account>;

/// Somebody who has just logged in, with the cookie.
pub(crate) type Welcome = (Person, Vec<HeaderValue>);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Login {
    name: String,
    password: String,
    #[serde(default)]
    code: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct First {
    key: String,
    name: String,
    password: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewPassword {
    password: String,
    new: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Factor {
    password: String,
    #[serde(default)]
    secret: Option<String>,
    #[serde(default)]
    code: Option<String>,
    #[serde(default)]
    remove: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Managed {
    name: String,
    #[serde(default)]
    password: Option<String>,
    #[serde(default)]
    role: Option<Role>,
    /// `null` ends the limit.
    #[serde(default, deserialize_with = "given")]
    hosts: Option<Option<Vec<String>>>,
    #[serde(default)]
    remove: bool,
}

/// Tells `null` from what is not there.
fn given<'de, D: serde::Deserializer<'de>, T: Deserialize<'de>>(
    from: D,
) -> Result<Option<Option<T>>, D::Error> {
    Option::deserialize(from).map(Some)
}

impl Accounts {
    pub(crate) fn new(store: Folder, runtime: Handle) -> Self {
        Self {
            store,
            runtime,
            first: Mutex::default(),
            attempts: Attempts::default(),
            sessions: Sessions::default(),
            decoy: OnceLock::new(),
            changing: Mutex::default(),
        }
    }

    /// Gives the key for the first owner if nobody could change anything otherwise; a new one if none was made yet.
    pub(crate) fn first_key(&self, api: &Api, settings: &Settings) -> Option<String> {
        let has_others =
            !api.token.is_empty() || !api.token_file.is_empty() || !settings.owners.is_empty();
        let mut first = self.first.lock().unwrap_or_else(PoisonError::into_inner);
        if has_others || self.users().is_ok_and(|users| !users.is_empty()) {
            *first = None;
            return None;
        }
        if first.is_none() {
            *first = random();
        }
        first.clone()
    }

    /// How somebody could log in.
    pub(crate) fn ways(&self, api: &Api, settings: &Settings) -> Result<Value, Refused> {
        Ok(match self.users()?.is_empty() {
            false => json!(["password"]),
            true if self.first_key(api, settings).is_some() => json!(["first"]),
            true => json!([]),
        })
    }

    /// Whose session it is.
    pub(crate) fn of_session(&self, asked: &Asked) -> Result<Option<Person>, Refused> {
        let sessions = self.sessions.read(asked);
        if sessions.is_empty() {
            return Ok(None);
        }
        Ok(user_of(&sessions, &self.users()?))
    }

    pub(crate) fn log_in(&self, asked: &Asked) -> Result<Welcome, Refused> {
        let Login { name, password, code } = read(asked)?;
        let account = self.prove(asked, &name, &password)?;
        if account.factor.is_some() {
            // A login without a code only learns that it needs one.
            let code = code.filter(|code| !code.is_empty()).ok_or_else(Refused::code)?;
            if !self.change_own(&name, &account, |account| account.check_code(&code, now()))? {
                return Err(Refused::code());
            }
        }
        self.welcome(asked, &name, &account)
    }

    /// Ends the session that asks, here and at other nodes.
    pub(crate) fn log_out(&self, asked: &Asked) -> Vec<HeaderValue> {
        self.sessions.revoke(asked)
    }

    /// Makes the first owner.
    pub(crate) fn begin(
        &self,
        asked: &Asked,
        api: &Api,
        settings: &Settings,
    ) -> Result<Welcome, Refused> {
        let First { key, name, password } = read(asked)?;
        let expected = self.first_key(api, settings);
        self.attempts.judge(&[&asked.from.to_string()], Instant::now(), || {
            let is_right = expected.is_some_and(|expected| {
                api_http::permission::is_same(key.as_bytes(), expected.as_bytes())
            });
            if is_right {
                Ok(())
            } else {
                Err(Refused::login("this link has been used, or was never given"))
            }
        })?;
        check_name(&name)?;
        let account = Account::new(hash(&password)?, Role::Owner, None);
        self.change(|users| {
            // Another one was faster.
            if !users.is_empty() {
                return Err(Refused::login("this link has been used, or was never given"));
            }
            users.insert(name.clone(), account.clone());
            Ok(())
        })?;
        *self.first.lock().unwrap_or_else(PoisonError::into_inner) = None;
        self.welcome(asked, &name, &account)
    }

    /// Changes one's own password.
    pub(crate) fn set_password(&self, asked: &Asked, person: &Person) -> Result<Welcome, Refused> {
        let NewPassword { password, new } = read(asked)?;
        let old = self.own(asked, person, &password)?;
        let hash = hash(&new)?;
        let account = self.change_own(&person.name, &old, |account| {
            account.set_password(hash);
            Ok(account.clone())
        })?;
        self.welcome(asked, &person.name, &account)
    }

    /// Sets up a second factor, or ends it.
    pub(crate) fn set_factor(&self, asked: &Asked, person: &Person) -> Result<Value, Refused> {
        let Factor { password, secret, code, remove } = read(asked)?;
        let own = self.own(asked, person, &password)?;
        let store = |factor, used| {
            self.change_own(&person.name, &own, |account| {
                (account.factor, account.used) = (factor, used);
                Ok(())
            })
        };
        let Some(secret) = secret.filter(|_| !remove) else {
            if remove {
                store(None, 0)?;
                return Ok(json!({"factor": false}));
            }
            let secret =
                factor::new_secret().ok_or_else(|| Refused::failed("there is no randomness"))?;
            let uri = factor::uri(&secret, &person.name);
            return Ok(json!({"secret": secret, "uri": uri}));
        };
        let step = factor::step(&secret, code.as_deref().unwrap_or_default(), now());
        store(Some(secret), step.ok_or_else(Refused::code)?)?;
        Ok(json!({"factor": true}))
    }

    /// Changes the current state of an account whose password was verified against `verified`. Verifying takes long
    /// enough for an owner to change or replace the account in between.
    fn change_own<T>(
        &self,
        name: &str,
        verified: &Account,
        change: impl FnOnce(&mut Account) -> Result<T, Refused>,
    ) -> Result<T, Refused> {
        self.change(|users| {
            let account =
                users.get_mut(name).filter(|account| account.password == verified.password);
            change(account.ok_or_else(|| Refused::login("the account has changed; log in again"))?)
        })
    }

    /// Lists all users.
    pub(crate) fn list(&self) -> Result<Value, Refused> {
        let user = |(name, account): (&String, &Account)| {
            let Account { role, hosts, factor, .. } = account;
            json!({"name": name, "role": role, "hosts": hosts, "factor": factor.is_some()})
        };
        Ok(self.users()?.iter().map(user).collect())
    }

    /// Adds, changes or removes a user.
    pub(crate) fn manage(&self, asked: &Asked, owner: &Person) -> Result<Value, Refused> {
        let Managed { name, password, role, hosts, remove } = read(asked)?;
        check_name(&name)?;
        if hosts.as_ref().is_some_and(|hosts| hosts.as_ref().is_some_and(Vec::is_empty)) {
            return Err(Refused::request("hosts is empty: null ends the limit"));
        }
        let password = password.as_deref().map(hash).transpose()?;
        self.change(|users| {
            // The caller may have been demoted or removed while the password was hashed.
            if owner.by == By::Password {
                let current = user_of(&self.sessions.read(asked), users);
                current
                    .ok_or_else(|| Refused::login("the session has ended"))?
                    .check(Role::Owner)?;
            }
            if remove {
                users
                    .remove(&name)
                    .ok_or_else(|| Refused::request(format!("there is no user {name:?}")))?;
            } else if let Some(account) = users.get_mut(&name) {
                account.role = role.unwrap_or(account.role);
                if let Some(hosts) = hosts {
                    account.hosts = hosts;
                }
                if let Some(password) = password {
                    account.set_password(password);
                }
            } else {
                let password =
                    password.ok_or_else(|| Refused::request("a new user needs a password"))?;
                let account = Account::new(password, role.unwrap_or(Role::Viewer), hosts.flatten());
                users.insert(name, account);
            }
            match users.values().any(|account| account.role == Role::Owner) {
                true => Ok(()),
                false => Err(Refused::request("the last owner stays")),
            }
        })?;
        self.list()
    }

    /// The account of whoever asks, if the password is right.
    fn own(&self, asked: &Asked, person: &Person, password: &str) -> Result<Account, Refused> {
        if person.by != By::Password {
            return Err(Refused::role("this user has no password here"));
        }
        self.prove(asked, &person.name, password)
    }

    fn prove(&self, asked: &Asked, name: &str, password: &str) -> Result<Account, Refused> {
        let account = self.users()?.get(name).cloned();
        self.attempts.judge(&[name, &asked.from.to_string()], Instant::now(), || {
            // For a user that does not exist the result does not matter, the time does.
            let hash = account.as_ref().map_or_else(|| self.decoy(), |it| it.password.as_str());
            let is_right = password.len() <= PASSWORD_BYTES_MAX
                && bcrypt::verify(password, hash).unwrap_or(false);
            account
                .filter(|_| is_right)
                .ok_or_else(|| Refused::login("the name or the password is wrong"))
        })
    }

    fn welcome(&self, asked: &Asked, name: &str, account: &Account) -> Result<Welcome, Refused> {
        let cookies = self.sessions.issue(asked, name, account);
        let cookies =
            cookies.ok_or_else(|| Refused::failed("there is no randomness for a session"))?;
        Ok((account.person(name), cookies))
    }

    fn decoy(&self) -> &str {
        self.decoy
            .get_or_init(|| bcrypt::hash(random().unwrap_or_default(), COST).unwrap_or_default())
    }

    fn users(&self) -> Result<Users, Refused> {
        let stored = self.runtime.block_on(self.store.get(USERS)).map_err(failed)?;
        let users = stored.map(|object| serde_json::from_value(object.value)).transpose();
        // Nobody becomes the first owner because a file is damaged.
        users.map(Option::unwrap_or_default).map_err(failed)
    }

    fn change<T>(
        &self,
        change: impl FnOnce(&mut Users) -> Result<T, Refused>,
    ) -> Result<T, Refused> {
        let _one = self.changing.lock().unwrap_or_else(PoisonError::into_inner);
        let mut users = self.users()?;
        let result = change(&mut users)?;
        let value = serde_json::to_value(&users).map_err(failed)?;
        self.runtime.block_on(self.store.put(USERS, value, Condition::Any)).map_err(failed)?;
        Ok(result)
    }
}

impl Account {
    fn new(hash: String, role: Role, hosts: Option<Vec<String>>) -> Self {
        let lockout = Lockout::default();
        Self { password: hash, role, hosts, factor: None, used: 0, lockout, since: now() + 1 }
    }

    /// Also ends all sessions of the account, and its lockout.
    fn set_password(&mut self, hash: String) {
        (self.password, self.since) = (hash, now() + 1);
        self.lockout = Lockout::default();
    }

    /// Checks a code of the second factor, and records the result. Each code is accepted once.
    fn check_code(&mut self, code: &str, now: u64) -> Result<bool, Refused> {
        let Some(secret) = &self.factor else { return Ok(true) };
        if let wait @ 1.. = self.lockout.remaining(now) {
            return Err(Refused::too_many_codes(wait));
        }
        let step = factor::step(secret, code, now).filter(|step| *step > self.used);
        match step {
            Some(step) => (self.used, self.lockout) = (step, Lockout::default()),
            None => self.lockout.record_failure(now),
        }
        Ok(step.is_some())
    }

    fn person(&self, name: &str) -> Person {
        let hosts = self.hosts.clone().filter(|_| self.role == Role::Editor);
        Person { name: name.to_owned(), role: self.role, hosts, by: By::Password }
    }
}

/// Returns the user of the first session that is valid for its account.
fn user_of(sessions: &[Session], users: &Users) -> Option<Person> {
    sessions.iter().find_map(|session| {
        let account = users.get(&session.name).filter(|account| session.is_for(account))?;
        Some(account.person(&session.name))
    })
}

/// Makes the line for a list of users, such as that of `basicAuth`.
pub(crate) fn hashed(asked: &Asked) -> Result<Value, Refused> {
    let Login { name, password, .. } = read(asked)?;
    if name.is_empty() || name.contains(|it: char| it == ':' || it.is_control()) {
        return Err(Refused::request("a name has no colon and is not empty"));
    }
    if password.is_empty() || password.len() > PASSWORD_BYTES_MAX {
        return Err(Refused::request("a password is not empty, and has 72 bytes at most"));
    }
    let hash = bcrypt::hash(password, COST).map_err(failed)?;
    Ok(json!({"user": format!("{name}:{hash}")}))
}

pub(crate) fn read<'a, T: Deserialize<'a>>(asked: &'a Asked) -> Result<T, Refused> {
    serde_json::from_slice(&asked.body)
        .map_err(|error| Refused::request(format!("invalid request: {error}")))
}

fn check_name(name: &str) -> Result<(), Refused> {
    let is_wrong = |character: char| character.is_control() || character == '`';
    match name.trim() != name || name.is_empty() || name.len() > 200 || name.contains(is_wrong) {
        true => Err(Refused::request(format!("{name:?} cannot be the name of a user"))),
        false => Ok(()),
    }
}

fn hash(password: &str) -> Result<String, Refused> {
    if password.chars().count() < PASSWORD_LENGTH_MIN || password.len() > PASSWORD_BYTES_MAX {
        return Err(Refused::request(
            "a password has 10 characters at least, and 72 bytes at most",
        ));
    }
    bcrypt::hash(password, COST).map_err(failed)
}

fn failed(error: impl std::fmt::Display) -> Refused {
    tracing::error!(%error, "the editor's users cannot be read or written");
    Refused::failed("the users cannot be read or written: see the log")
}

const USERS: &str = "editor/users";
const PASSWORD_LENGTH_MIN: usize = 10;
/// bcrypt looks no further.
const PASSWORD_BYTES_MAX: usize = 72;
/// As `ferrovia hash-password` has it.
const COST: u32 = 10;
