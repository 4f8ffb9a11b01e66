//! DNS-01 challenges: TXT records at DNS providers.
//!
//! Provider names and environment variables are Traefik's. A provider only adds and removes
//! records. Zone lookup, `CNAME` delegation and propagation checks are shared. A provider whose
//! requests fit a template is a table in `declarative_providers.rs`; the others have a file each.
//! `provider_registry.rs` lists them all.

mod acme_dns;
mod alidns;
mod api_client;
mod azure;
mod azure_auth;
#[cfg(test)]
mod bind_tests;
mod cleanup_journal;
mod cloudflare;
#[cfg(test)]
mod conversations;
mod cpanel;
mod declarative;
mod declarative_providers;
mod desec;
mod directadmin;
mod dnsmadeeasy;
mod duckdns;
mod exec;
mod gandi;
mod gcloud;
mod godaddy;
mod google_auth;
mod hostinger;
mod httpreq;
mod hurricane;
mod inwx;
mod ipv64;
mod ispconfig;
mod joker;
mod linode;
mod lookup;
mod manual;
mod namecheap;
mod netcup;
mod netlify;
mod ns1;
mod ovh;
mod pdns;
pub(crate) mod provider_forms;
mod provider_registry;
mod record_sets;
mod regru;
mod rfc2136;
mod route53;
mod solver;
mod tencentcloud;
mod transip;
mod yandexcloud;

use std::future::ready;

use futures_util::future::LocalBoxFuture;
use serde::{Deserialize, Serialize};

pub(crate) use self::lookup::DnsLookup;
pub(crate) use self::solver::DnsSolver;
use crate::acme_client::AcmeError;

/// A TXT record that the CA validates.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ChallengeRecord {
    /// `_acme-challenge.www.example.org`.
    pub(crate) name: String,
    pub(crate) value: String,
    /// The key authorization that the value is derived from.
    pub(crate) authorization: String,
}

/// A TXT record with its zone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ZoneRecord {
    /// `example.org`. Empty if the provider does not need it.
    zone: String,
    /// `_acme-challenge.www.example.org`, or its `CNAME` target.
    name: String,
    value: String,
    /// TTL, in seconds.
    ttl: u32,
    /// The domain being validated, followed by its key authorization. Some scripts derive the TXT
    /// value themselves.
    domain: String,
    authorization: String,
}

impl ZoneRecord {
    /// Returns the name relative to the zone. Empty at the apex.
    fn relative_name(&self) -> &str {
        let relative = self.name.strip_suffix(&self.zone).unwrap_or(&self.name);
        relative.trim_end_matches('.')
    }

    /// Returns the relative name, or `@` at the apex.
    fn relative_name_or_apex(&self) -> &str {
        match self.relative_name() {
            "" => "@",
            relative => relative,
        }
    }

    /// Returns the value in quotes, as in a zone file.
    fn quoted_value(&self) -> String {
        format!("\"{}\"", self.value)
    }

    /// Strips the quotes that some providers add if `text` is this record's value. Returns other
    /// values unchanged.
    fn unquote_if_matching(&self, text: &str) -> String {
        let is_own = text.trim_matches('"') == self.value;
        if is_own { self.value.clone() } else { text.to_owned() }
    }

    /// Returns `true` if a listed TXT record is this one. Its name is written as in a zone file.
    fn matches(&self, name: &str, value: &str) -> bool {
        let has_name = match name.strip_suffix('.') {
            Some(absolute) => absolute.eq_ignore_ascii_case(&self.name),
            None => name.trim_start_matches('@').eq_ignore_ascii_case(self.relative_name()),
        };
        has_name && value.trim_matches('"') == self.value
    }

    /// Returns the challenge token.
    fn token(&self) -> &str {
        self.authorization.split('.').next().unwrap_or_default()
    }
}

/// The form of the record name that a provider needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RecordNameForm {
    /// The name after following `CNAME` records, and its zone.
    Zone,
    /// The name after following `CNAME` records.
    Target,
    /// The challenge name, regardless of delegation.
    Name,
}

/// A DNS provider's API.
pub(crate) trait DnsProvider {
    /// Adds a TXT record and keeps others of the same name. Returns the ID that [`Self::remove`]
    /// needs.
    fn add<'a>(&'a self, entry: &'a ZoneRecord) -> LocalBoxFuture<'a, Result<String, AcmeError>>;

    fn remove<'a>(
        &'a self,
        entry: &'a ZoneRecord,
        id: &'a str,
    ) -> LocalBoxFuture<'a, Result<(), AcmeError>>;

    /// Returns the ID that [`Self::add`] would have returned for an existing record, or `None` if
    /// it cannot be found.
    fn find<'a>(
        &'a self,
        _: &'a ZoneRecord,
    ) -> LocalBoxFuture<'a, Result<Option<String>, AcmeError>> {
        Box::pin(ready(Ok(None)))
    }

    fn name_form(&self) -> RecordNameForm {
        RecordNameForm::Zone
    }

    /// Returns `true` if a name holds only one TXT value, so challenges must run sequentially.
    fn is_sequential(&self) -> bool {
        false
    }

    /// Returns `true` if adding a record is idempotent.
    fn is_idempotent(&self) -> bool {
        false
    }
}

/// Implements the provider trait for a type with `add_record` and `remove_record` methods. With
/// `finds records`, the type also has `find_record`. Other trait methods may follow.
macro_rules! service {
    ($type:ty $(, $finds:ident records)? $(; $($more:tt)*)?) => {
        impl $crate::dns::DnsProvider for $type {
            fn add<'a>(
                &'a self,
                entry: &'a $crate::dns::ZoneRecord,
            ) -> futures_util::future::LocalBoxFuture<'a, Result<String, $crate::acme_client::AcmeError>> {
                Box::pin(self.add_record(entry))
            }

            fn remove<'a>(
                &'a self,
                entry: &'a $crate::dns::ZoneRecord,
                id: &'a str,
            ) -> futures_util::future::LocalBoxFuture<'a, Result<(), $crate::acme_client::AcmeError>> {
                Box::pin(self.remove_record(entry, id))
            }

            $(
                #[doc = stringify!($finds)]
                fn find<'a>(
                    &'a self,
                    entry: &'a $crate::dns::ZoneRecord,
                ) -> futures_util::future::LocalBoxFuture<
                    'a,
                    Result<Option<String>, $crate::acme_client::AcmeError>,
                > {
                    Box::pin(self.find_record(entry))
                }
            )?

            $($($more)*)?
        }
    };
}
use service;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relative_record_name_strips_the_zone() {
        let entry = |name: &str| ZoneRecord {
            zone: "b.org".to_owned(),
            name: name.to_owned(),
            ..ZoneRecord::default()
        };
        assert_eq!(entry("_acme-challenge.a.b.org").relative_name(), "_acme-challenge.a");
        assert_eq!(entry("b.org").relative_name(), "");
    }
}
