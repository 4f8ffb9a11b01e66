//! A text encoding of settings for hashes that other releases must reproduce: session ticket keys,
//! order fingerprints and generated names.
//!
//! The labels are part of the format, and stay when a type or a field is renamed. Encode a new
//! field only while it differs from its default.

use crate::Duration;
use crate::dynamic::{ClientAuth, TlsOptions};
use crate::static_config::{
    Acme, DnsChallenge, DnsPropagation, ExternalAccountBinding, HttpChallenge, OnDemand,
    TlsChallenge,
};

/// A value whose encoding is the same in all releases.
pub trait StableEncode {
    /// Returns the encoding. It includes secrets.
    fn stable_encode(&self) -> String;
}

/// Implements [`StableEncode`] for a struct. A field without a label is a compile error.
#[macro_export]
macro_rules! stable_record {
    ($type:ident as $name:literal { $($field:ident: $label:literal),* $(,)? }) => {
        impl $crate::stable_encoding::StableEncode for $type {
            fn stable_encode(&self) -> String {
                let Self { $($field),* } = self;
                $crate::stable_encoding::encode_record($name, &[$(($label, $field)),*])
            }
        }
    };
}

/// Encodes labeled fields as `Name { label: value, … }`.
pub fn encode_record(name: &str, fields: &[(&str, &dyn StableEncode)]) -> String {
    let fields = fields.iter().map(|(label, value)| format!("{label}: {}", value.stable_encode()));
    format!("{name} {{ {} }}", fields.collect::<Vec<_>>().join(", "))
}

impl StableEncode for String {
    fn stable_encode(&self) -> String {
        let mut text = Self::from('"');
        for character in self.chars() {
            match character {
                '\'' => text.push(character),
                _ => text.extend(character.escape_debug()),
            }
        }
        text + "\""
    }
}

impl StableEncode for bool {
    fn stable_encode(&self) -> String {
        self.to_string()
    }
}

impl StableEncode for i64 {
    fn stable_encode(&self) -> String {
        self.to_string()
    }
}

impl<T: StableEncode> StableEncode for Option<T> {
    fn stable_encode(&self) -> String {
        match self {
            Some(value) => format!("Some({})", value.stable_encode()),
            None => "None".to_owned(),
        }
    }
}

impl<T: StableEncode> StableEncode for Vec<T> {
    fn stable_encode(&self) -> String {
        format!("[{}]", self.iter().map(T::stable_encode).collect::<Vec<_>>().join(", "))
    }
}

impl StableEncode for Duration {
    fn stable_encode(&self) -> String {
        encode_record("Duration", &[("nanoseconds", &self.as_nanos())])
    }
}

impl StableEncode for ClientAuth {
    fn stable_encode(&self) -> String {
        let Self { ca_files, client_auth_type, crl_files } = self;
        let mut fields: Vec<(&str, &dyn StableEncode)> =
            vec![("ca_files", ca_files), ("client_auth_type", client_auth_type)];
        if !crl_files.is_empty() {
            fields.push(("crl_files", crl_files));
        }
        encode_record("ClientAuth", &fields)
    }
}

stable_record!(TlsOptions as "TlsOptions" {
    min_version: "min_version",
    max_version: "max_version",
    cipher_suites: "cipher_suites",
    curve_preferences: "curve_preferences",
    client_auth: "client_auth",
    sni_strict: "sni_strict",
    alpn_protocols: "alpn_protocols",
    disable_session_tickets: "disable_session_tickets",
    prefer_server_cipher_suites: "prefer_server_cipher_suites",
});

stable_record!(Acme as "Acme" {
    email: "email",
    email_addresses: "email_addresses",
    ca_server: "ca_server",
    preferred_chain: "preferred_chain",
    profile: "profile",
    storage: "storage",
    key_type: "key_type",
    eab: "eab",
    certificates_duration: "certificates_duration",
    certificate_timeout: "certificate_timeout",
    client_timeout: "client_timeout",
    client_response_header_timeout: "client_response_header_timeout",
    ca_certificates: "ca_certificates",
    ca_system_cert_pool: "ca_system_cert_pool",
    ca_server_name: "ca_server_name",
    disable_common_name: "disable_common_name",
    dns_challenge: "dns_challenge",
    http_challenge: "http_challenge",
    tls_challenge: "tls_challenge",
    on_demand: "on_demand",
});

stable_record!(ExternalAccountBinding as "ExternalAccountBinding" {
    kid: "kid",
    hmac_encoded: "hmac_encoded",
});

impl StableEncode for DnsChallenge {
    fn stable_encode(&self) -> String {
        let Self {
            provider,
            delay_before_check,
            resolvers,
            disable_propagation_check,
            propagation,
            dashboard_values,
        } = self;
        let values = dashboard_values.iter().flatten();
        let values = Vec::from_iter(values.map(|(key, it)| format!("{key}={}", it.as_str())));
        let mut fields: Vec<(&str, &dyn StableEncode)> = vec![
            ("provider", provider),
            ("delay_before_check", delay_before_check),
            ("resolvers", resolvers),
            ("disable_propagation_check", disable_propagation_check),
            ("propagation", propagation),
        ];
        if !values.is_empty() {
            fields.push(("dashboard_values", &values));
        }
        encode_record("DnsChallenge", &fields)
    }
}

stable_record!(DnsPropagation as "DnsPropagation" {
    disable_checks: "disable_checks",
    disable_ans_checks: "disable_ans_checks",
    require_all_rns: "require_all_rns",
    delay_before_checks: "delay_before_checks",
});

stable_record!(HttpChallenge as "HttpChallenge" {
    entry_point: "entry_point",
    delay: "delay",
});

stable_record!(TlsChallenge as "TlsChallenge" {
    delay: "delay",
});

stable_record!(OnDemand as "OnDemand" {
    ask: "ask",
    names: "names",
    wait: "wait",
    new_per_hour: "new_per_hour",
});
