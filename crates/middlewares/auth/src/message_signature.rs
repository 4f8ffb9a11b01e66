//! Verification of HTTP message signatures (RFC 9421) for Web Bot Auth
//! (draft-ietf-webbotauth-httpsig-protocol-01). Older crawlers send `Signature-Agent` as a string
//! instead of a dictionary.

use std::fmt::Write;
use std::ops::RangeInclusive;

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::signature::{ED25519, UnparsedPublicKey};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use util::percent;

use crate::signature_fields::{FieldMember, borrowed_str, split_dictionary, subslice_offset};
use crate::{CLOCK_SKEW_SECONDS, KeySetError};

/// A crawler's published keys, indexed by JWK thumbprint (RFC 8037, appendix A.3).
#[derive(Debug, Default)]
pub struct CrawlerKeySet(Vec<Key>);

#[derive(Debug)]
struct Key {
    id: String,
    key: Ed25519PublicKey,
    /// From `nbf` to `exp`, as Unix time in seconds.
    validity: RangeInclusive<u64>,
}

/// An Ed25519 public key.
pub type Ed25519PublicKey = [u8; 32];

/// One member of `Signature-Agent`: where the signer publishes its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SignatureAgent<'a> {
    /// `type=directory`: an origin, with keys at the well-known path.
    Directory(&'a str),
    /// `type=jwks_uri`: the URL of a key set.
    KeySet(&'a str),
    /// Without `type`. Signers of earlier drafts send either kind of URL this way.
    Untyped(&'a str),
}

/// One member of `Signature-Input`.
struct Input<'a> {
    /// The raw member value, which is part of the signature base.
    raw: &'a str,
    components: Vec<Component<'a>>,
    inner_list: FieldMember<'a>,
}

/// A covered component.
#[derive(Debug, PartialEq, Eq)]
struct Component<'a> {
    raw: &'a str,
    /// A lowercase header name, or a derived component name that starts with `@`.
    name: &'a str,
    /// Selects a member of a dictionary header (`key`), or the parameter for `@query-param`
    /// (`name`).
    key: Option<&'a str>,
}

const SIGNATURE_AGENT: &str = "signature-agent";
const QUERY_PARAM: &str = "@query-param";
const COMPONENTS_MAX: usize = 32;
/// Maximum verifications per request. Each costs a worker as much as several requests.
const VERIFICATIONS_MAX: usize = 2;
const KEYS_MAX: usize = 64;
/// Maximum signature lifetime. Signatures can be replayed, so the draft recommends at most one day
/// (5.2).
const LIFETIME_MAX: u64 = 86_400;
/// Thumbprint of the test key from RFC 9421, appendix B.1.4, whose private key is public.
const RFC_TEST_KEY_ID: &str = "poqkLGiymh_W0uP6PZFw-dvez3QJT5SolqXBCW38r0U";

/// Returns `true` if the request has a currently valid signature. `component_value` returns the
/// value of a header or derived component. `key` looks up a key by agent and key ID.
pub fn has_valid_signature(
    component_value: impl Fn(&str) -> Option<String>,
    key: impl Fn(SignatureAgent<'_>, &str) -> Option<Ed25519PublicKey>,
    now: u64,
) -> bool {
    let [Some(agents), Some(inputs), Some(signatures)] =
        [SIGNATURE_AGENT, "signature-input", "signature"].map(&component_value)
    else {
        return false;
    };
    let (Some(inputs), Some(signatures)) =
        (split_dictionary(&inputs), split_dictionary(&signatures))
    else {
        return false;
    };
    let known = inputs.iter().filter_map(|(label, input)| {
        let input = Input::parse(input).filter(|input| input.is_acceptable(now))?;
        let id = borrowed_str(input.inner_list.parameter("keyid")?)?;
        let key = input.covered_agents(&agents).into_iter().find_map(|agent| key(agent, id))?;
        let (_, signature) = signatures.iter().find(|(other, _)| other == label)?;
        let signature = FieldMember::parse(signature)?.value?.as_byte_sequence()?.to_vec();
        Some((input, key, signature))
    });
    known.take(VERIFICATIONS_MAX).any(|(input, key, signature)| {
        let signed = input.signature_base(&component_value);
        let key = UnparsedPublicKey::new(&ED25519, key);
        signed.is_some_and(|signed| key.verify(signed.as_bytes(), &signature).is_ok())
    })
}

impl CrawlerKeySet {
    /// Parses a JWK set (RFC 7517). A set without Ed25519 keys is valid.
    ///
    /// # Errors
    /// Fails if the input is not a JWK set.
    pub fn from_jwks(text: &[u8]) -> Result<Self, KeySetError> {
        let set: Value = serde_json::from_slice(text).map_err(|_| KeySetError::NoSet)?;
        let keys = set.get("keys").and_then(Value::as_array).ok_or(KeySetError::NoSet)?;
        let keys = keys.iter().filter_map(Key::from_jwk).filter(|key| key.id != RFC_TEST_KEY_ID);
        Ok(Self(keys.take(KEYS_MAX).collect()))
    }

    /// Returns the key with this thumbprint, if it is valid at `now`.
    #[must_use]
    pub fn get(&self, id: &str, now: u64) -> Option<Ed25519PublicKey> {
        let key = self.0.iter().find(|key| key.id == id)?;
        key.validity.contains(&now).then_some(key.key)
    }
}

impl Key {
    fn from_jwk(jwk: &Value) -> Option<Self> {
        let text = |name: &str| jwk.get(name).and_then(Value::as_str);
        let is_for_signatures = text("use").is_none_or(|used| used == "sig");
        if (text("kty"), text("crv")) != (Some("OKP"), Some("Ed25519")) || !is_for_signatures {
            return None;
        }
        let key: Ed25519PublicKey = URL_SAFE_NO_PAD.decode(text("x")?).ok()?.try_into().ok()?;
        let shown = URL_SAFE_NO_PAD.encode(key);
        let shown = format!("{{\"crv\":\"Ed25519\",\"kty\":\"OKP\",\"x\":\"{shown}\"}}");
        let id = URL_SAFE_NO_PAD.encode(digest(&SHA256, shown.as_bytes()));
        // A key whose validity cannot be parsed is not used. Times may have a fraction (RFC 7519,
        // 2).
        let time = |name, default| match jwk.get(name) {
            None | Some(Value::Null) => Some(default),
            Some(value) => value.as_f64().map(|seconds| seconds as u64),
        };
        let validity = time("nbf", 0)?.saturating_sub(CLOCK_SKEW_SECONDS)
            ..=time("exp", u64::MAX)?.saturating_add(CLOCK_SKEW_SECONDS);
        Some(Self { id, key, validity })
    }
}

impl<'a> SignatureAgent<'a> {
    /// Returns `None` for a member that is malformed or has an unsupported type.
    fn parse(member: &'a str) -> Option<Self> {
        let member = FieldMember::parse(member)?;
        let url = borrowed_str(member.value.as_ref()?)?;
        let Some(kind) = member.parameter("type") else { return Some(Self::Untyped(url)) };
        match kind.as_token()?.as_str() {
            "directory" => Some(Self::Directory(url)),
            "jwks_uri" => Some(Self::KeySet(url)),
            _ => None,
        }
    }
}

impl<'a> Input<'a> {
    fn parse(raw: &'a str) -> Option<Self> {
        let inner_list = FieldMember::parse(raw).filter(|it| it.value.is_none())?;
        let mut components = Vec::new();
        for item in &inner_list.items {
            let component = Component::new(item, raw)?;
            // A component must not be listed twice (RFC 9421, 2).
            if components.contains(&component) || components.len() == COMPONENTS_MAX {
                return None;
            }
            components.push(component);
        }
        Some(Self { raw, components, inner_list })
    }

    /// Returns `true` if the signature is tagged `web-bot-auth`, covers the host and is valid at
    /// `now`.
    fn is_acceptable(&self, now: u64) -> bool {
        let time = |name| u64::try_from(self.inner_list.parameter(name)?.as_integer()?).ok();
        let (Some(created), Some(expires)) = (time("created"), time("expires")) else {
            return false;
        };
        let end =
            expires.min(created.saturating_add(LIFETIME_MAX)).saturating_add(CLOCK_SKEW_SECONDS);
        let has_host = |it: &Component<'_>| matches!(it.name, "@authority" | "@target-uri");
        self.inner_list.parameter("tag").and_then(borrowed_str) == Some("web-bot-auth")
            && self.inner_list.parameter("alg").is_none_or(|it| borrowed_str(it) == Some("ed25519"))
            && (created.saturating_sub(CLOCK_SKEW_SECONDS)..=end).contains(&now)
            && self.components.iter().any(has_host)
    }

    /// Returns the agents that the signature covers. `field` is the `Signature-Agent` value.
    fn covered_agents(&self, field: &'a str) -> Vec<SignatureAgent<'a>> {
        let covered = self.components.iter().filter(|component| component.name == SIGNATURE_AGENT);
        let agents = covered.flat_map(|component| match component.key {
            None if field.starts_with('"') => vec![field],
            key => {
                let members = split_dictionary(field).unwrap_or_default().into_iter();
                let members = members.filter(|(name, _)| key.is_none_or(|key| key == *name));
                members.map(|(_, value)| value).collect()
            }
        });
        agents.filter_map(SignatureAgent::parse).collect()
    }

    /// Builds the signature base (RFC 9421, 2.5).
    fn signature_base(&self, component_value: impl Fn(&str) -> Option<String>) -> Option<String> {
        let mut signed = String::new();
        for Component { raw, name, key } in &self.components {
            let value = match (*name, *key) {
                (QUERY_PARAM, key) => query_parameter(&component_value("@query")?, key?)?,
                (name, None) => component_value(name)?,
                (name, Some(key)) => {
                    let field = component_value(name)?;
                    split_dictionary(&field)?
                        .into_iter()
                        .find(|(name, _)| *name == key)?
                        .1
                        .to_owned()
                }
            };
            let _ = writeln!(signed, "{raw}: {value}");
        }
        Some(signed + "\"@signature-params\": " + self.raw)
    }
}

impl<'a> Component<'a> {
    fn new(item: &FieldMember<'a>, input: &'a str) -> Option<Self> {
        let name = borrowed_str(item.value.as_ref()?)?;
        let selector = if name == QUERY_PARAM { "name" } else { "key" };
        let key = match item.parameters.as_slice() {
            [] => None,
            [(parameter, key)] if *parameter == selector => Some(borrowed_str(key)?),
            // Other component parameters are not supported.
            _ => return None,
        };
        // From the first quote to the last.
        let last = key.unwrap_or(name);
        let raw = input
            .get(subslice_offset(input, name) - 1..=subslice_offset(input, last) + last.len())?;
        let is_written_so = !name.bytes().any(|byte| byte.is_ascii_uppercase());
        is_written_so.then_some(Self { raw, name, key })
    }
}

/// Returns the value of `@query-param` (RFC 9421, 2.2.8). `query` starts with `?`. A repeated
/// parameter has no value, because the upstream could use an occurrence that is not signed.
fn query_parameter(query: &str, name: &str) -> Option<String> {
    const QUERY_ESCAPE_SET: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'*').remove(b'-').remove(b'.').remove(b'_');
    let canonical = |text: &str| {
        utf8_percent_encode(&percent::decode_form_lossy(text), QUERY_ESCAPE_SET).to_string()
    };
    let pairs = query.strip_prefix('?')?.split('&').filter(|pair| !pair.is_empty());
    let pairs = pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    let mut found = pairs.filter(|(own, _)| canonical(own) == name);
    let (_, value) = found.next()?;
    found.next().is_none().then(|| canonical(value))
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use proptest::prelude::*;

    use super::*;

    /// A request as another program has signed it.
    #[derive(Clone, Copy)]
    struct Signed {
        agent: &'static str,
        input: &'static str,
        signature: &'static str,
    }

    const NOW: u64 = 1_766_400_000;
    const URL: &str = "https://crawler.example";
    const KEYS: &str = r#"{"keys": [{"kty": "RSA", "n": "AQAB", "e": "AQAB"}, {"kty": "OKP", "crv": "Ed25519",
        "kid": "any", "use": "sig", "x": "iAbUWaLU5Haj_DE-9-nLnGZcaHhgbpr2g0gMSpCarL4"}]}"#;
    const DICTIONARY: Signed = Signed {
        agent: "sig2=\"https://crawler.example\"",
        input: "sig2=(\"@method\" \"@authority\" \"@path\" \"@query\" \"@target-uri\" \"signature-agent\";key=\"sig2\")\
                ;created=1766400000;keyid=\"ZWg4gK7VAx1tFKyeLVNMXZJHo4tFo_A50WwSoYqkliA\";alg=\"ed25519\"\
                ;expires=1766400300;nonce=\"q7u5kSh5nP6+2xZV9WM3NvuH4tUBc2GHqXDPOI0U74QYg9RgqS/apRMMCcjKQYRnQSg9xIy6LlbpHJp3mquKwQ==\"\
                ;tag=\"web-bot-auth\"",
        signature: "sig2=:0TfP5LRrUPB97TjYL3HjkTeWKIKsbJ52Nrq9f8pzoHmlxT4ORjmpmLM+U6kj0IMXRPIZWSh+6Ai8c9bmMtFICw==:",
    };
    const STRING: Signed = Signed {
        agent: "\"https://crawler.example\"",
        input: "sig1=(\"@authority\" \"signature-agent\");created=1766400000\
                ;keyid=\"ZWg4gK7VAx1tFKyeLVNMXZJHo4tFo_A50WwSoYqkliA\";alg=\"ed25519\";expires=1766400300\
                ;nonce=\"HVweaHky264rEcUDu64fXn7cD1ZhoD26SyPW62OiHAw+ZPM7OdFAhaI15is42r+XD03bmuK5BTGbwOmfk86q+A==\"\
                ;tag=\"web-bot-auth\"",
        signature: "sig1=:g6eBpxD2R44spar5JB0641NV/R2N5e+4dRlqLaF5lGv9emO/sGYsF35nwRRmcQeN7x2Dsq06h+lb8ZYQM+jJDA==:",
    };

    /// Checks a request for `https://a.test/wiki?a=b` whose parts `other` may replace.
    fn is_good(signed: [&str; 3], other: impl Fn(&str) -> Option<&'static str>, now: u64) -> bool {
        let keys = CrawlerKeySet::from_jwks(KEYS.as_bytes()).expect("a set");
        let part = |name: &str| {
            let usual = match name {
                "signature-agent" => signed[0],
                "signature-input" => signed[1],
                "signature" => signed[2],
                "@method" => "GET",
                "@authority" => "a.test",
                "@path" => "/wiki",
                "@query" => "?a=b",
                "@target-uri" => "https://a.test/wiki?a=b",
                _ => return None,
            };
            Some(other(name).unwrap_or(usual).to_owned())
        };
        let known = SignatureAgent::Untyped(URL);
        has_valid_signature(part, |agent, id| keys.get(id, now).filter(|_| agent == known), now)
    }

    fn check(signed: Signed, now: u64, expected: bool) {
        let Signed { agent, input, signature } = signed;
        assert_eq!(is_good([agent, input, signature], |_| None, now), expected, "{agent} {now}");
    }

    #[test]
    fn third_party_signatures_verify_only_within_validity() {
        for signed in [DICTIONARY, STRING] {
            check(signed, NOW, true);
            check(signed, NOW - 60, true);
            check(signed, NOW - 61, false);
            check(signed, NOW + 360, true);
            check(signed, NOW + 361, false);
        }
    }

    #[test]
    fn changed_covered_component_invalidates_signature() {
        for (part, other) in [
            ("@authority", "b.test"),
            ("@authority", "a.test:8443"),
            ("@method", "HEAD"),
            ("@path", "/"),
            ("@query", "?a=c"),
            ("signature-agent", "sig2=\"https://other.example\""),
            ("signature-agent", "sig2=\"https://crawler.example\", sig2=\"https://other.example\""),
            ("signature-agent", "sig1=\"https://crawler.example\""),
            ("signature-agent", "sig2=\"https://crawler.example\";a=1"),
            ("signature-agent", "\"https://crawler.example\""),
            ("signature", "sig2=::"),
            ("signature", STRING.signature),
        ] {
            let Signed { agent, input, signature } = DICTIONARY;
            let other = |name: &str| (name == part).then_some(other);
            assert!(!is_good([agent, input, signature], other, NOW), "{part} {:?}", other(part));
        }
        // What it does not cover may change.
        let Signed { agent, input, signature } = STRING;
        assert!(is_good([agent, input, signature], |name| (name == "@path").then_some("/"), NOW));
    }

    #[test]
    fn invalid_signature_parameters_are_rejected_before_key_lookup() {
        // None of these is the text that was signed. They are refused before any key is asked for.
        for (old, new) in [
            (";tag=\"web-bot-auth\"", ""),
            ("web-bot-auth", "http-message-signatures-directory"),
            (";alg=\"ed25519\"", ";alg=\"hmac-sha256\""),
            (";created=1766400000", ""),
            (";expires=1766400300", ""),
            (";created=1766400000", ";created=1766300000"),
            ("\"@authority\" ", ""),
            ("\"@authority\" ", "\"@authority\" \"@authority\" "),
            ("\"@authority\" ", "\"@authority\";req "),
            (" \"signature-agent\"", ""),
            ("sig1=(", "sig1=[("),
        ] {
            let input = STRING.input.replacen(old, new, 1);
            let (is_asked, fields) = (Cell::new(false), [STRING.agent, &input, STRING.signature]);
            let part = |name: &str| match name {
                SIGNATURE_AGENT => Some(fields[0].to_owned()),
                "signature-input" => Some(fields[1].to_owned()),
                _ => Some(fields[2].to_owned()),
            };
            let key = |_: SignatureAgent<'_>, _: &str| {
                is_asked.set(true);
                None
            };
            assert!(!has_valid_signature(part, key, NOW) && !is_asked.get(), "{input}");
        }
        let many: Vec<String> =
            (0..9).map(|it| STRING.input.replacen('1', &it.to_string(), 1)).collect();
        assert!(!is_good([STRING.agent, &many.join(", "), STRING.signature], |_| None, NOW));
        assert!(is_good([STRING.agent, &many[..8].join(", "), STRING.signature], |_| None, NOW));
    }

    #[test]
    fn signature_agent_type_selects_key_discovery() {
        let check = |parameters: &str, expected: Option<SignatureAgent<'static>>| {
            let member = format!("\"{URL}\"{parameters}");
            assert_eq!(SignatureAgent::parse(&member), expected, "{member}");
        };
        check("", Some(SignatureAgent::Untyped(URL)));
        check(";type=directory", Some(SignatureAgent::Directory(URL)));
        check(";a=1;type=jwks_uri", Some(SignatureAgent::KeySet(URL)));
        for other in [";type=cimd", ";type=Directory", ";type=directory;type=jwks_uri", " x"] {
            check(other, None);
        }
    }

    #[test]
    fn a_query_parameter_is_signed_in_canonical_form_and_only_if_it_is_unique() {
        let check = |component: &str, query: &str, expected: Option<&str>| {
            let written = format!("({component})");
            let part = |name: &str| (name == "@query").then(|| query.to_owned());
            let base = Input::parse(&written).and_then(|input| input.signature_base(part));
            let line = |value| format!("{component}: {value}\n\"@signature-params\": {written}");
            assert_eq!(base, expected.map(line), "{query}");
        };
        let a = "\"@query-param\";name=\"a\"";
        check(a, "?b=1&a=x+y%0a~*", Some("x%20y%0A%7E*"));
        check(a, "?%61", Some(""));
        check(a, "?a=1&%61=2", None);
        check(a, "?A=1", None);
        check("\"@query-param\";name=\"%C3%A7%20\"", "?%c3%a7+=1", Some("1"));
        check("\"@query-param\"", "?a=1", None);
        check("\"@query-param\";key=\"a\"", "?a=1", None);
        check("\"@query\";name=\"a\"", "?a=1", None);
    }

    #[test]
    fn jwks_ignores_expired_not_yet_valid_and_published_example_keys() {
        let read =
            |keys: &str| CrawlerKeySet::from_jwks(format!("{{\"keys\": [{keys}]}}").as_bytes());
        let key = |x: &str, more: &str| {
            format!("{{\"kty\": \"OKP\", \"crv\": \"Ed25519\", \"x\": \"{x}\"{more}}}")
        };
        let (own, id) = (
            "iAbUWaLU5Haj_DE-9-nLnGZcaHhgbpr2g0gMSpCarL4",
            "ZWg4gK7VAx1tFKyeLVNMXZJHo4tFo_A50WwSoYqkliA",
        );
        let ended = read(&key(own, ", \"exp\": 1000")).expect("a set");
        assert!(ended.get(id, 1060).is_some() && ended.get(id, 1061).is_none());
        let later = read(&key(own, ", \"nbf\": 1000, \"exp\": 2000.5")).expect("a set");
        let valid = [939, 940, 2060, 2061].map(|now| later.get(id, now).is_some());
        assert_eq!(valid, [false, true, true, false]);
        for invalid in [", \"exp\": \"1000\"", ", \"nbf\": []", ", \"exp\": -1"] {
            assert_eq!(read(&key(own, invalid)).expect("a set").get(id, 500), None, "{invalid}");
        }
        let example = key("JrQLj5P_89iXES9-vFgrIy29clF9CC_oPPsw3c5D0bs", "");
        let all = [example, key(own, ", \"use\": \"enc\""), key("AAAA", "")].join(",");
        assert!(read(&all).expect("a set").0.is_empty());
        assert!(read("").is_ok());
        assert_eq!(CrawlerKeySet::from_jwks(b"{}").err(), Some(KeySetError::NoSet));
        assert_eq!(CrawlerKeySet::from_jwks(b"<html>").err(), Some(KeySetError::NoSet));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(500))]

        #[test]
        fn arbitrary_signature_headers_never_verify(agent in "[a-z=\", :/;é]{0,30}", input in "[a-z=\"(), 0-9;:@é]{0,60}", rest: String) {
            let counted = ";created=1766400000;expires=1766400300;keyid=\"a\";tag=\"web-bot-auth\"";
            for input in [format!("a=({input}){counted}"), input, rest] {
                prop_assert!(!is_good([&agent, &input, "a=:AAAA:"], |_| None, NOW));
            }
        }
    }
}
