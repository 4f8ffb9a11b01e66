//! `traefik-plugins/traefik-jwt-plugin` and `agilezebra/jwt-middleware`.

use std::sync::Arc;

use config::dynamic::{ClientTls, IdpClientConfig, Jwt, Middleware, Named, TokenSource};
use http::Uri;
use serde::Deserialize;
use serde_json::Value;

use super::{convert_secret_ref, escape_claim_name, format_claim_call};
use crate::config_section::PluginSection;
use exchange::MiddlewareDiagnostic;

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct TraefikJwtPlugin {
    opa_url: String,
    payload_fields: Vec<String>,
    required: Option<bool>,
    keys: Vec<String>,
    #[allow(dead_code, reason = "the key type determines the algorithms")]
    alg: String,
    iss: String,
    aud: String,
    jwt_headers: Named<String>,
    jwt_sources: Vec<Source>,
    jwt_cookie_key: String,
    jwt_query_key: String,
    #[allow(dead_code, reason = "keys are refetched when a key ID is unknown")]
    force_refresh_keys: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Source {
    #[serde(rename = "type")]
    kind: String,
    key: String,
}

pub(crate) fn parse_traefik_jwt_plugin(
    section: &mut PluginSection,
) -> Result<Middleware, MiddlewareDiagnostic> {
    let Some(options) = section.decode::<TraefikJwtPlugin>()? else {
        return Ok(Middleware::default());
    };
    if !options.opa_url.is_empty() {
        let hint = "call Open Policy Agent with forwardAuth, after this middleware";
        return Err(section.unsupported_option_error("OpaUrl", hint));
    }
    if options.keys.is_empty() {
        let hint =
            "set Keys: without them the plugin verifies no signature, so tokens can be forged";
        return Err(section.unsupported_option_error("a section without Keys", hint));
    }
    let options = &*options;
    let mut source = TokenSource {
        query: options.jwt_query_key.clone(),
        cookie: options.jwt_cookie_key.clone(),
        ..TokenSource::default()
    };
    for Source { kind, key } in &options.jwt_sources {
        match kind.to_ascii_lowercase().as_str() {
            // The middleware always checks this header.
            "bearer" if key.eq_ignore_ascii_case("Authorization") => {}
            // The `Bearer` prefix is optional.
            "bearer" | "header" => source.header.clone_from(key),
            "query" => source.query.clone_from(key),
            "cookie" => source.cookie.clone_from(key),
            _ => {}
        }
    }
    let keys: Vec<String> = options.keys.iter().map(|key| convert_secret_ref(key)).collect();
    let is_url = |key: &&String| key.starts_with("http://") || key.starts_with("https://");
    let is_pem = |key: &&String| key.contains("-----BEGIN ");
    let joined = |keys: Vec<&String>, joint: &str| {
        keys.into_iter().map(String::as_str).collect::<Vec<_>>().join(joint)
    };
    let mut claims = Vec::new();
    for (name, value) in [("iss", &options.iss), ("aud", &options.aud)] {
        if !value.is_empty() {
            claims.push(format_claim_call("OneOf", name, std::slice::from_ref(value)));
        }
    }
    let fields = options.payload_fields.iter();
    claims.extend(fields.map(|name| format_claim_call("Exists", &escape_claim_name(name), &[])));
    let jwt = Jwt {
        jwks_url: joined(keys.iter().filter(is_url).collect(), " "),
        public_key: joined(keys.iter().filter(is_pem).collect(), "\n"),
        signing_secret: keys
            .iter()
            .find(|key| !is_url(key) && !is_pem(key))
            .cloned()
            .unwrap_or_default()
            .into(),
        claims: claims.join(" && "),
        forward_headers: options.jwt_headers.clone(),
        forward_authorization: true,
        optional: options.required == Some(false),
        token_source: source,
        ..Jwt::default()
    };
    Ok(Middleware { jwt: Some(Arc::new(jwt)), ..Middleware::default() })
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct JwtMiddleware {
    issuers: Vec<String>,
    secret: String,
    secret_base64_encoded: bool,
    #[allow(dead_code, reason = "keys are fetched when they are needed")]
    skip_prefetch: bool,
    require: Named<Value>,
    header_map: Named<String>,
    #[allow(dead_code, reason = "client-supplied claim headers are always removed")]
    remove_missing_headers: bool,
    cookie_name: Option<String>,
    header_name: Option<String>,
    parameter_name: String,
    forward_token: Option<bool>,
    optional: bool,
    #[serde(rename = "rootCAs")]
    root_cas: Vec<String>,
    insecure_skip_verify: Vec<String>,
}

pub(crate) fn parse_jwt_middleware(
    section: &mut PluginSection,
) -> Result<Middleware, MiddlewareDiagnostic> {
    let Some(options) = section.decode::<JwtMiddleware>()? else {
        return Ok(Middleware::default());
    };
    let options = &*options;
    if options.issuers.iter().any(|issuer| issuer.contains('*')) {
        return Err(
            section.unsupported_option_error("a pattern in issuers", "list each issuer explicitly")
        );
    }
    // The plugin skips TLS verification only for these hosts, but Ferrovia uses one TLS
    // configuration for all issuers.
    let is_listed = |issuer: &String| {
        let host = issuer.parse::<Uri>().ok().and_then(|url| url.host().map(str::to_owned));
        options.insecure_skip_verify.iter().any(|listed| Some(listed) == host.as_ref())
    };
    if !options.insecure_skip_verify.is_empty() && !options.issuers.iter().all(is_listed) {
        let hint = "list the hosts of all issuers there, or add their CA to rootCAs";
        return Err(
            section.unsupported_option_error("insecureSkipVerify for some of the issuers", hint)
        );
    }
    let mut claims = Vec::new();
    for (name, wanted) in &options.require {
        let values = match wanted {
            Value::Array(values) => values.clone(),
            value => vec![value.clone()],
        };
        let is_plain = |value: &Value| !value.is_object() && !value.to_string().contains("{{");
        if !values.iter().all(is_plain) {
            let hint = "use plain values, or use jwt with an expression in claims";
            return Err(section.unsupported_option_error(&format!("the condition on {name}"), hint));
        }
        let values: Vec<String> = values
            .iter()
            .map(|it| it.as_str().map_or_else(|| it.to_string(), str::to_owned))
            .collect();
        claims.push(format_claim_call("OneOf", &escape_claim_name(name), &values));
    }
    let tls = ClientTls {
        ca: options.root_cas.join("\n").into(),
        insecure_skip_verify: !options.insecure_skip_verify.is_empty(),
        ..ClientTls::default()
    };
    let secret = convert_secret_ref(&options.secret);
    let is_pem = secret.contains("-----BEGIN ");
    let headers =
        options.header_map.iter().map(|(name, claim)| (name.clone(), escape_claim_name(claim)));
    let or_authorization =
        |name: &Option<String>| name.clone().unwrap_or_else(|| "Authorization".to_owned());
    let jwt = Jwt {
        issuers: options.issuers.clone(),
        public_key: if is_pem { secret.clone() } else { String::new() },
        signing_secret: if is_pem { String::new() } else { secret }.into(),
        signing_secret_base64_encoded: options.secret_base64_encoded,
        claims: claims.join(" && "),
        forward_headers: headers.collect(),
        forward_authorization: options.forward_token.unwrap_or(true),
        optional: options.optional,
        token_source: TokenSource {
            header: or_authorization(&options.header_name),
            query: options.parameter_name.clone(),
            cookie: or_authorization(&options.cookie_name),
            ..TokenSource::default()
        },
        client_config: IdpClientConfig {
            tls: (tls != ClientTls::default()).then_some(tls),
            ..IdpClientConfig::default()
        },
        ..Jwt::default()
    };
    Ok(Middleware { jwt: Some(Arc::new(jwt)), ..Middleware::default() })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    type Reader = fn(&mut PluginSection) -> Result<Middleware, MiddlewareDiagnostic>;

    fn read(reader: Reader, section: &Value) -> Result<Arc<Jwt>, MiddlewareDiagnostic> {
        let read = reader(&mut PluginSection::new(section, "plugin.it".to_owned()))?;
        Ok(read.jwt.expect("jwt"))
    }

    #[test]
    fn required_false_makes_jwt_optional_but_keeps_payload_field_checks() {
        let section =
            json!({"Keys": ["https://a.test/keys"], "Required": false, "PayloadFields": ["exp"]});
        let jwt = read(parse_traefik_jwt_plugin, &section).expect("a section");
        assert!(jwt.optional);
        assert_eq!(jwt.claims, r#"Exists("exp")"#);
    }

    #[test]
    fn jwt_sources_select_custom_token_header() {
        let check = |sources: Value, header: &str| {
            let section = json!({"Keys": ["https://a.test/keys"], "JwtSources": sources});
            let jwt = read(parse_traefik_jwt_plugin, &section).expect("a section");
            assert_eq!(jwt.token_source.header, header);
        };
        check(json!([{"type": "bearer", "key": "X-Access"}]), "X-Access");
        let usual = json!({"type": "bearer", "key": "Authorization"});
        check(json!([{"type": "header", "key": "X-Access"}, usual]), "X-Access");
    }

    #[test]
    fn insecure_skip_verify_must_cover_all_issuers() {
        let mut section =
            json!({"issuers": ["https://in.test:8443/"], "insecureSkipVerify": ["in.test"]});
        let jwt = read(parse_jwt_middleware, &section).expect("a section");
        let tls = jwt.client_config.tls.as_ref().expect("options");
        assert!(tls.insecure_skip_verify);
        section["issuers"] = json!(["https://in.test", "https://out.test"]);
        assert!(
            read(parse_jwt_middleware, &section).is_err(),
            "out.test must show its certificate"
        );
    }
}
