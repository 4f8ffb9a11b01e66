//! Maps the supported plugin modules to built-in middlewares.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use config::dynamic::{Middleware, Named, Respond, Waf, Wasm};
use config::parse::{FileFormat, parse};
use config::static_config::{Experimental, LocalPlugin, PluginDeclarations};
use exchange::{MiddlewareDiagnostic, PluginSettings};
use serde_json::Value;

use crate::config_section::PluginSection;
use crate::{authentication, cache_plugins, captcha_protect, commercial, unsupported};

/// Translates a plugin section into the settings of its built-in middleware. Returns `None` if the
/// middleware is not a plugin.
///
/// # Errors
/// Fails if the module is unknown or an option has an invalid value.
pub fn translate_settings(
    middleware: &Middleware,
    declarations: PluginDeclarations<'_>,
) -> Result<Option<PluginSettings>, MiddlewareDiagnostic> {
    let PluginDeclarations { experimental, auth_sources } = declarations;
    let mut sections = middleware.plugin.iter();
    let (Some((name, json)), None) = (sections.next(), sections.next()) else { return Ok(None) };
    let mut section = PluginSection::new(json, format!("plugin.{name}"));
    let module = declared_module(name, experimental);
    let reader = match &module {
        Some(module) => {
            let is_it = |modules: &&[&str]| modules.iter().any(|it| is_same_module(module, it));
            MODULES.iter().find(|(modules, _)| is_it(modules)).map(|(_, reader)| reader)
        }
        None => {
            let is_it = |known: &str| known.eq_ignore_ascii_case(name);
            IMPLICIT_PLUGINS.iter().find(|(known, _)| is_it(known)).map(|(_, reader)| reader)
        }
    };
    let own_settings = match reader {
        Some(read) => Arc::new(read(&mut section)?),
        None => match local_wasm_settings(name, json, experimental) {
            Some(wasm) => {
                Arc::new(Middleware { wasm: Some(Arc::new(wasm)), ..Middleware::default() })
            }
            None => return Err(unsupported::build_diagnostic(name, module)),
        },
    };
    let settings = commercial::with_auth_source(&own_settings, &section, auth_sources)?;
    Ok(Some(PluginSettings { settings, own_settings, diagnostics: section.into_findings() }))
}

/// Returns the settings for a local WebAssembly plugin, or `None` if the plugin is not one.
fn local_wasm_settings(
    name: &str,
    json: &Value,
    experimental: Option<&Experimental>,
) -> Option<Wasm> {
    let LocalPlugin { module_name, settings } =
        find_ignore_case(&experimental?.local_plugins, name)?;
    let folder = Path::new(LOCAL_PLUGINS_DIR).join(module_name);
    let manifest = fs::read_to_string(folder.join(".traefik.yml")).ok()?;
    let manifest = parse(&manifest, ".traefik.yml", FileFormat::Yaml).ok()?;
    let text = |key: &str| match &manifest.child(key)?.value {
        config::located_tree::ConfigTreeValue::Scalar(scalar) => Some(scalar.text.clone()),
        _ => None,
    };
    text("runtime").filter(|runtime| runtime.eq_ignore_ascii_case("wasm"))?;
    let file = folder.join(text("wasmPath").unwrap_or_else(|| "plugin.wasm".to_owned()));
    Some(Wasm {
        file: file.to_string_lossy().into_owned().into(),
        settings: json
            .as_object()
            .into_iter()
            .flatten()
            .map(|(k, v)| (k.clone(), v.clone()))
            .collect(),
        envs: settings.iter().flat_map(|it| &it.envs).map(|name| name.as_str().into()).collect(),
        ..Wasm::default()
    })
}

/// Traefik's directory for local plugins.
const LOCAL_PLUGINS_DIR: &str = "./plugins-local/src";

fn find_ignore_case<'a, T>(named: &'a Named<T>, name: &str) -> Option<&'a T> {
    // Flags and environment variables are case-insensitive.
    let other = || named.iter().find(|(other, _)| other.eq_ignore_ascii_case(name));
    named.get(name).or_else(|| other().map(|(_, it)| it))
}

/// Returns the module declared for a plugin name.
fn declared_module<'a>(name: &str, experimental: Option<&'a Experimental>) -> Option<&'a str> {
    let Experimental { plugins, local_plugins, .. } = experimental?;
    let remote = find_ignore_case(plugins, name).map(|it| &*it.module_name);
    remote.or_else(|| find_ignore_case(local_plugins, name).map(|it| &*it.module_name))
}

/// Returns `true` if `module` is the known module. `github.com/a/b` also matches `github.com/A/b`
/// and `github.com/a/b/v2`.
fn is_same_module(module: &str, known: &str) -> bool {
    let module = module.trim().trim_end_matches('/');
    let path = module.strip_prefix("github.com/").unwrap_or(module);
    let (start, rest) = path.split_at_checked(known.len()).unwrap_or(("", "-"));
    start.eq_ignore_ascii_case(known) && (rest.is_empty() || rest.starts_with('/'))
}

/// Translates a section into middleware settings.
type Reader = fn(&mut PluginSection) -> Result<Middleware, MiddlewareDiagnostic>;

/// Parses a section whose options equal those of a built-in middleware.
macro_rules! kind {
    ($kind:ident) => {
        |section| Ok(Middleware { $kind: section.decode()?, ..Middleware::default() })
    };
}

/// Names that need no declaration: the middlewares of Traefik's commercial editions, written as
/// `plugin: {<name>: {…}}`.
const IMPLICIT_PLUGINS: &[(&str, Reader)] = &[
    ("httpCache", kind!(http_cache)),
    ("coraza", parse_coraza),
    ("oidc", authentication::parse_oidc_section),
    ("jwt", kind!(jwt)),
    ("oAuthIntrospection", commercial::parse_introspection),
    ("ldap", |section| {
        section.restore_empty_alternative(&config::dynamic::Ldap::ALLOWLISTS);
        Ok(Middleware { ldap: section.decode()?, ..Middleware::default() })
    }),
    ("apiKey", commercial::parse_api_key),
    ("hmac", kind!(hmac)),
    ("distributedRateLimit", commercial::parse_distributed_rate_limit),
    // Only in Traefik Enterprise.
    ("jwtAuth", commercial::parse_jwt_auth),
    ("oidcAuth", commercial::parse_oidc_auth),
    ("ldapAuth", commercial::parse_ldap_auth),
    ("hmacAuth", commercial::parse_hmac_auth),
    ("rateLimit", commercial::parse_rate_limit),
    ("inFlightReq", commercial::parse_in_flight_req),
    // Ferrovia's own. Traefik's CRD keeps unknown keys only below `plugin`.
    ("bandwidthLimit", kind!(bandwidth_limit)),
];

/// Groups of modules with the same options, including forks, and their section parsers. The
/// `github.com/` prefix is omitted.
const MODULES: &[(&[&str], Reader)] = &[
    (
        &[
            "maxlerebourg/crowdsec-bouncer-traefik-plugin",
            "david-garcia-garcia/crowdsec-bouncer-traefik-plugin",
            "zekihan/crowdsec-bouncer-traefik-plugin",
            "eliaswen/crowdsec-bouncer-traefik-plugin",
        ],
        kind!(crowdsec),
    ),
    (&["fosrl/badger"], kind!(badger)),
    (&["PascalMinder/geoblock"], kind!(geoblock)),
    (&["nscuro/traefik-plugin-geoblock"], kind!(geoblock_file)),
    (
        &["david-garcia-garcia/traefik-geoblock", "david-garcia-garcia/traefik-plugin-geoblock"],
        parse_traefik_geoblock,
    ),
    (&["tomMoulard/fail2ban"], parse_fail2ban),
    (
        &["sablierapp/sablier-traefik-plugin", "sablierapp/sablier", "acouvreur/sablier"],
        parse_sablier,
    ),
    (
        &["packruler/rewrite-body", "the-ccsn/rewrite-body", "the-ccsn/traefik-plugin-rewritebody"],
        kind!(rewrite_body),
    ),
    (&["traefik/plugin-rewritebody"], parse_rewritebody),
    (&["packruler/traefik-themepark"], kind!(themepark)),
    (
        &[
            "BetterCorp/cloudflarewarp",
            "devanoxltd/cloudflarewarp",
            "sysguards/cloudflarewarp",
            "ToolsLib/cloudflarewarp",
            "poesterlin/cloudflarewarp",
            "JakubMrowicki/cloudflarewarp",
            "jgelon/cloudflarewarp",
            "saltyorg/cloudflarewarp",
        ],
        parse_cloudflarewarp,
    ),
    (&["soulbalz/traefik-real-ip"], kind!(real_ip)),
    (&["tomMoulard/htransformation"], kind!(htransformation)),
    (&["XciD/traefik-plugin-rewrite-headers"], kind!(rewrite_headers)),
    (&["traefik/plugin-blockpath"], kind!(blockpath)),
    (
        &[
            "kvncrw/denyip",
            "kevtainer/denyip",
            "killerwhile/denyip",
            "developmentaid-org/denyip",
            "ttys3/traefik-plugin-denyip",
        ],
        kind!(denyip),
    ),
    (&["sevensolutions/traefik-oidc-auth"], authentication::parse_traefik_oidc_auth),
    (&["lukaszraczylo/traefikoidc"], authentication::parse_traefikoidc),
    (&["wiltonsr/ldapAuth"], authentication::parse_ldap_auth),
    (&["traefik-plugins/traefik-jwt-plugin"], authentication::parse_traefik_jwt_plugin),
    (
        &["agilezebra/jwt-middleware", "Brainnwave/jwt-middleware"],
        authentication::parse_jwt_middleware,
    ),
    (
        &["traefik/plugin-simplecache", "containous/plugin-simplecache"],
        cache_plugins::parse_simplecache,
    ),
    (&["darkweak/souin"], cache_plugins::parse_souin),
    (&["libops/captcha-protect"], captcha_protect::parse_captcha_protect),
    (&["hhftechnology/statiq"], kind!(statiq)),
    (&["jdel/staticresponse"], parse_static_response),
    (&["TRIMM/traefik-maintenance"], kind!(maintenance)),
    (
        &["acouvreur/traefik-modsecurity-plugin", "madebymode/traefik-modsecurity-plugin"],
        kind!(modsecurity),
    ),
];

/// Accepts the former names of the lists.
fn parse_fail2ban(section: &mut PluginSection) -> Result<Middleware, MiddlewareDiagnostic> {
    section.rename_option("whitelist", "allowlist");
    section.rename_option("blacklist", "denylist");
    Ok(Middleware { fail2ban: section.decode()?, ..Middleware::default() })
}

/// Newer versions have no `enabled`. Without `mode` they deny requests, whereas older versions
/// allow all.
fn parse_traefik_geoblock(section: &mut PluginSection) -> Result<Middleware, MiddlewareDiagnostic> {
    let hint = "set enabled: true, and set databaseFilePath to the GeoIP database";
    if let Some(newer) = ["mode", "databaseSources"].into_iter().find(|it| section.has_option(it)) {
        return Err(section.unsupported_option_error(newer, hint));
    }
    if !section.has_option("enabled") {
        return Err(section.unsupported_option_error("a section without enabled", hint));
    }
    Ok(Middleware { geoblock_file: section.decode()?, ..Middleware::default() })
}

/// An empty strategy section counts if it is the only strategy.
fn parse_sablier(section: &mut PluginSection) -> Result<Middleware, MiddlewareDiagnostic> {
    section.restore_empty_alternative(&["dynamic", "blocking", "poke"]);
    Ok(Middleware { sablier: section.decode()?, ..Middleware::default() })
}

/// `plugin-rewritebody` rewrites all text responses.
fn parse_rewritebody(section: &mut PluginSection) -> Result<Middleware, MiddlewareDiagnostic> {
    section.set_default("monitoring", &serde_json::json!({"types": "*", "methods": "*"}));
    Ok(Middleware { rewrite_body: section.decode()?, ..Middleware::default() })
}

/// The plugin accepts only the second name, but its documentation uses the first.
fn parse_cloudflarewarp(section: &mut PluginSection) -> Result<Middleware, MiddlewareDiagnostic> {
    section.rename_option("disableDefaultCFIPs", "disableDefault");
    Ok(Middleware { cloudflarewarp: section.decode()?, ..Middleware::default() })
}

/// The WAF of Traefik's commercial edition runs only its directives, and blocks unless they specify
/// otherwise. That plugin embeds the Core Rule Set; Ferrovia loads it from the default directory.
fn parse_coraza(section: &mut PluginSection) -> Result<Middleware, MiddlewareDiagnostic> {
    section.remove_option("crsEnabled");
    let mut waf = section.decode::<Waf>()?.map(Arc::unwrap_or_clone).unwrap_or_default();
    let has = |directive: &str| {
        // An entry may be a whole block of lines.
        let lines = waf.directives.iter().flat_map(|entry| entry.lines());
        lines
            .filter_map(|line| line.split_whitespace().next())
            .any(|it| it.eq_ignore_ascii_case(directive))
    };
    let (includes, says_mode) = (has("Include"), has("SecRuleEngine"));
    if !includes {
        waf.rules = "".into();
    }
    if !says_mode {
        waf.mode = "block".to_owned();
    }
    Ok(Middleware { waf: Some(Arc::new(waf)), ..Middleware::default() })
}

/// `staticresponse` is `respond` with a different name for the status, and lists as header values.
fn parse_static_response(section: &mut PluginSection) -> Result<Middleware, MiddlewareDiagnostic> {
    section.rename_option("statusCode", "status");
    section.join_list_values("headers");
    let respond = section.decode::<Respond>()?.map(Arc::unwrap_or_clone);
    Ok(Middleware { respond, ..Middleware::default() })
}

#[cfg(test)]
mod tests {
    use config::static_config::Plugin;

    use super::*;

    fn declare(experimental: &Experimental) -> PluginDeclarations<'_> {
        PluginDeclarations { experimental: Some(experimental), auth_sources: None }
    }

    /// Reads a section of a module that is declared as `it`; gives its kind, and what was said.
    fn read(module: &str, section: &str) -> Result<(String, Vec<String>), String> {
        let json = serde_json::from_str(section).expect("JSON");
        let middleware =
            Middleware { plugin: [("it".to_owned(), json)].into(), ..Middleware::default() };
        let plugin = Plugin { module_name: module.to_owned(), ..Plugin::default() };
        let experimental =
            Experimental { plugins: [("it".to_owned(), plugin)].into(), ..Experimental::default() };
        let told = |it: &MiddlewareDiagnostic| {
            let hint = it.hint.as_ref().map(|hint| format!(" ({hint})")).unwrap_or_default();
            format!("{}: {}{hint}", it.field, it.message)
        };
        let read = translate_settings(&middleware, declare(&experimental))
            .map_err(|error| told(&error))?;
        let read = read.expect("a plug-in");
        Ok((read.settings.kind().to_owned(), read.diagnostics.iter().map(told).collect()))
    }

    #[test]
    fn plugin_is_identified_by_module_name() {
        for module in
            ["github.com/traefik/plugin-blockpath", "github.com/Traefik/plugin-blockpath/v2"]
        {
            let kind = read(module, r#"{"Regex": "^/a,^/b"}"#);
            assert_eq!(kind, Ok(("blockpath".to_owned(), Vec::new())));
        }
        let other = read("github.com/traefik/plugin-blockpaths", "{}").expect_err("not known");
        assert!(other.contains("plugin-blockpaths"), "{other}");
    }

    #[test]
    fn coraza_blocks_unless_a_line_sets_the_engine() {
        let check = |block: &str, mode: &str| {
            let json = serde_json::json!({"directives": [block]});
            let middleware = Middleware {
                plugin: [("coraza".to_owned(), json)].into(),
                ..Middleware::default()
            };
            let read =
                translate_settings(&middleware, PluginDeclarations::default()).expect("known");
            assert_eq!(read.expect("a plugin").settings.waf.as_ref().expect("a WAF").mode, mode);
        };
        check("# watch\n  secruleengine DetectionOnly", "");
        check("# SecRuleEngine DetectionOnly", "block");
    }

    #[test]
    fn built_in_auth_plugins_need_no_module() {
        for name in ["oidc", "jwt", "oAuthIntrospection", "ldap", "apikey", "hmac"] {
            let json = serde_json::json!({"claims": "Equals(`a`, `b`)"});
            let middleware =
                Middleware { plugin: [(name.to_owned(), json)].into(), ..Middleware::default() };
            let read = translate_settings(&middleware, PluginDeclarations::default())
                .expect("known")
                .expect("a plug-in");
            assert!(read.settings.kind().eq_ignore_ascii_case(name), "{}", read.settings.kind());
        }
    }

    #[test]
    fn cache_plugins_map_to_http_cache_options() {
        let check = |module, section, expected: &str| {
            let json = serde_json::from_str(section).expect("JSON");
            let plugin =
                Plugin { module_name: format!("github.com/{module}"), ..Plugin::default() };
            let experimental = Experimental {
                plugins: [("it".to_owned(), plugin)].into(),
                ..Experimental::default()
            };
            let middleware =
                Middleware { plugin: [("it".to_owned(), json)].into(), ..Middleware::default() };
            let read =
                translate_settings(&middleware, declare(&experimental)).expect("a good section");
            let cache = read.and_then(|read| read.settings.http_cache.clone()).expect("a cache");
            assert_eq!(serde_json::to_string(&cache).expect("JSON"), expected);
        };
        check(
            "traefik/plugin-simplecache",
            r#"{"path": "/tmp", "maxExpiry": 60, "addStatusHeader": false}"#,
            r#"{"maxTtl":60,"disableCacheStatusHeader":true,"standardStatusHeader":true}"#,
        );
        check(
            "darkweak/souin",
            r#"{"default_cache": {"ttl": "5s", "stale": "1m"}}"#,
            r#"{"maxTtl":31536000,"maxStale":60,"standardStatusHeader":true,"defaultTtl":"5s","staleIfError":"1m0s"}"#,
        );
    }

    #[test]
    fn geoblock_without_enabled_option_is_rejected() {
        let module = "github.com/david-garcia-garcia/traefik-geoblock";
        let newer = read(module, r#"{"mode": "enrichandblock", "blockedCountries": ["RU"]}"#);
        let newer = newer.expect_err("it would block nobody");
        assert!(newer.starts_with("plugin.it.mode: mode is not supported (set enabled"), "{newer}");
        assert!(read(module, r#"{"blockedCountries": ["RU"]}"#).is_err());
        let older = read(module, r#"{"enabled": true, "blockedCountries": ["RU"]}"#);
        assert_eq!(older, Ok(("geoblockFile".to_owned(), Vec::new())));
    }

    #[test]
    fn static_response_can_set_multiple_cookies() {
        let section = serde_json::json!({"statusCode": 204, "headers": {
            "Set-Cookie": ["a=1; Path=/", "b=2, c"], "X-One": "1, 2",
        }});
        let read = parse_static_response(&mut PluginSection::new(&section, "plugin.it".to_owned()));
        let respond = read.expect("a section").respond.expect("respond");
        assert_eq!(respond.headers["Set-Cookie"], "a=1; Path=/\nb=2, c");
        assert_eq!((respond.status, &*respond.headers["X-One"]), (204, "1, 2"));
    }

    #[test]
    fn unknown_options_warn_and_are_ignored() {
        let (_, said) =
            read("github.com/traefik/plugin-blockpath", r#"{"regexp": ["a"]}"#).expect("it works");
        assert_eq!(
            said,
            [r#"plugin.it.regexp: plugin.it: unknown key "regexp" (did you mean "regex"?)"#]
        );
    }

    #[test]
    fn misspelled_restriction_rejects_a_login_plugin() {
        let read_with = |option: &str| {
            let section = format!(r#"{{"secret": "s", "{option}": {{"group": "admin"}}}}"#);
            read("github.com/agilezebra/jwt-middleware", &section)
        };
        assert!(read_with("require").is_ok());
        assert!(read_with("somethingNew").is_ok());
        let error = read_with("required").expect_err("any token would pass");
        assert!(error.contains(r#"did you mean "require"?"#), "{error}");
    }

    #[test]
    fn invalid_value_rejects_plugin_section() {
        let section = r#"{"rewrites": [{"header": {"a": "b"}}]}"#;
        let wrong = read("github.com/XciD/traefik-plugin-rewrite-headers", section);
        let wrong = wrong.expect_err("a mapping is no text");
        assert!(wrong.starts_with("plugin.it.rewrites[0].header: "), "{wrong}");
    }
}
