//! `ferrovia explain GET https://shop.example.com/cart`: traces how a request is routed.

mod api_client;

use std::process::ExitCode;
use std::sync::Arc;

use clients::Url;
use command_line::Arguments;
use config::load_static::{LoadedStaticConfig, StaticConfigSource};
use config::static_config::StaticConfiguration;
use config::static_config::effective::INTERNAL_ENTRY_POINT;
use config_check::{container_proxy_args, load_config, offline_evaluation, run_as_service};
use control::protected_files;
use explain::{ExplainRequest, Explanation, OutputStyle};

use self::api_client::{ApiClientCredentials, ApiClientOptions};

/// The parsed arguments.
#[derive(Debug, Default, PartialEq)]
struct ExplainArgs {
    request: ExplainRequest,
    source: ExplainSource,
    api_options: ApiClientOptions,
    is_json: bool,
    /// Flags for the static configuration.
    config_flags: Vec<String>,
}

/// The source of the explanation.
#[derive(Debug, Default, PartialEq)]
enum ExplainSource {
    #[default]
    Configuration,
    /// A running instance, located through the configuration.
    Running,
    /// A running instance whose API is at this base URL.
    Url(String),
}

/// Runs the command.
pub(crate) fn run(args: &Arguments) -> ExitCode {
    let parsed = match ExplainArgs::parse(args) {
        Ok(parsed) => parsed,
        Err(problem) => return crate::report_usage_error(args, &problem),
    };
    let answered = match &parsed.source {
        ExplainSource::Url(url) => {
            api_client::fetch_explanation(url, &parsed.api_options, &parsed.request, |url| {
                local_token(&load_running_config(&parsed.config_flags).configuration?, url)
            })
        }
        of => {
            let words = [args.command_words(), args.operands.clone()].concat();
            run_as_service::reexec_as_service(&words, &parsed.config_flags);
            let loaded = match of {
                ExplainSource::Running => load_running_config(&parsed.config_flags),
                _ => load_config::load(&parsed.config_flags),
            };
            protected_files::protect_config_file(&loaded.source);
            let warnings = loaded.diagnostics.iter().filter(|_| loaded.configuration.is_some());
            for ignored in warnings.filter(|it| it.code == "ignored-source") {
                crate::print_notice(&ignored.to_string());
            }
            let configuration = match crate::require_config(loaded) {
                Ok(configuration) => configuration,
                Err(code) => return code,
            };
            match of {
                ExplainSource::Running => api_url(&configuration).and_then(|url| {
                    api_client::fetch_explanation(
                        &url,
                        &parsed.api_options,
                        &parsed.request,
                        |url| local_token(&configuration, url),
                    )
                }),
                _ => explain_offline(&configuration, &parsed.request),
            }
        }
    };
    match answered {
        Ok(explanation) => print_explanation(&explanation, parsed.is_json),
        Err(problem) => crate::print_error(&format!("ferrovia explain: {problem}")),
    }
}

/// Explains a request from the configuration and the stored certificates.
fn explain_offline(
    configuration: &StaticConfiguration,
    request: &ExplainRequest,
) -> Result<Explanation, String> {
    let mut configuration = configuration.clone();
    acme::load_dashboard_resolvers(&mut configuration);
    let configuration = &configuration;
    let stored = acme::load_stored_certificates(configuration, &request.hostname());
    let storage_error = stored.diagnostics.first().map(ToString::to_string);
    let mut updates =
        offline_evaluation::collect_updates(providers::providers_from_config(configuration));
    updates.extend(Some(stored).filter(|it| !it.configuration.tls.certificates.is_empty()));
    updates.extend(acme::load_local_certificates(configuration));
    let _lists = control::AddressListRefresher::load_offline(configuration);
    protected_files::protect_static_paths(configuration);
    let evaluated = Arc::new(offline_evaluation::evaluate_updates(configuration, &updates));
    protected_files::protect_dynamic_paths(&evaluated, updates.into_iter().map(Arc::new).collect());
    let mut explanation = explain::explain(
        &offline_evaluation::build_explainable(configuration, &evaluated),
        request,
    )?;
    if let Some(tls) = explanation.tls.as_mut().filter(|tls| tls.is_default_certificate)
        && let Some(error) = storage_error
    {
        tls.why = format!("{}, unless the ACME storage has one: {error}", tls.why);
    }
    if let Some(tls) = explanation.tls.as_mut().filter(|tls| tls.is_default_certificate)
        && let Some(resolver) =
            acme::find_local_resolver(configuration, &evaluated.runtime, &request.hostname())
    {
        tls.why = format!("until the local CA {resolver:?} has issued one, {}", tls.why);
    }
    Ok(explanation)
}

fn print_explanation(explanation: &Explanation, is_json: bool) -> ExitCode {
    if is_json {
        return crate::print_json(&serde_json::to_string_pretty(explanation).unwrap_or_default());
    }
    let style = if crate::should_use_colors() { OutputStyle::Colour } else { OutputStyle::Plain };
    crate::print_verbatim(&explain::render(explanation, style))
}

/// Loads the configuration of the running instance, which in a container is the first process.
fn load_running_config(args: &[String]) -> LoadedStaticConfig {
    let loaded = load_config::load(args);
    let container = (loaded.source == StaticConfigSource::Defaults).then(container_proxy_args);
    container.flatten().map_or(loaded, |args| load_config::load(&args))
}

/// Returns a token for the instance with this configuration, unless `url` leads elsewhere.
fn local_token(configuration: &StaticConfiguration, url: &Url) -> Option<String> {
    let own: Url = api_url(configuration).ok()?.parse().ok()?;
    let is_loopback = util::is_loopback_host(&url.host) && util::is_loopback_host(&own.host);
    if url.effective_port() != own.effective_port() || !is_loopback && url.host != own.host {
        return None;
    }
    let state_directory = std::env::var("STATE_DIRECTORY").ok();
    let data_dir = configuration.effective_data_dir(state_directory.as_deref());
    editor::read_explain_token(&data_dir).or_else(|| {
        // The API token can change things, so it never leaves this machine unasked.
        let api = configuration.api.as_ref().filter(|_| is_loopback)?;
        let token = match api.token_file.as_str() {
            "" => api.token.clone(),
            file => std::fs::read_to_string(file).ok()?.trim().to_owned(),
        };
        Some(token).filter(|token| !token.is_empty())
    })
}

/// Returns the API URL of a running instance with this configuration.
fn api_url(configuration: &StaticConfiguration) -> Result<String, String> {
    let api = configuration.api.as_ref().filter(|api| api.insecure);
    let entry_point = configuration.entry_points.get(INTERNAL_ENTRY_POINT);
    let (Some(api), Some(entry_point)) = (api, entry_point) else {
        return Err("specify the API with --url https://host:port -u name:password \
                    (api.insecure is not set, so the API has no dedicated entry point)"
            .to_owned());
    };
    let address = entry_point.listen_address()?;
    let host = match address.host.as_str() {
        "" | "0.0.0.0" | "::" => "localhost".to_owned(),
        host if host.contains(':') => format!("[{host}]"),
        host => host.to_owned(),
    };
    let scheme = if entry_point.http.tls.is_some() { "https" } else { "http" };
    let path = api.base_path.trim_end_matches('/');
    Ok(format!("{scheme}://{host}:{}{path}", address.port))
}

impl ExplainArgs {
    fn parse(args: &Arguments) -> Result<Self, String> {
        let owned = |name: &str| args.value(name).map(str::to_owned);
        let mut parsed = Self {
            is_json: args.is_set("json"),
            config_flags: args.static_flags.clone(),
            ..Self::default()
        };
        parsed.request.from = owned("from");
        parsed.request.entry_point = owned("entryPoint");
        parsed.api_options.ca_file = owned("cacert");
        parsed.api_options.insecure_skip_verify = args.is_set("insecure");
        // Headers add up. Of two sources or credentials, the last one applies.
        for (name, value) in args.flags() {
            let credentials = &mut parsed.api_options.credentials;
            match name {
                "header" => parsed.request.headers.push(parse_header(value)?),
                "url" => parsed.source = ExplainSource::Url(value.to_owned()),
                "running" if args.is_set(name) => parsed.source = ExplainSource::Running,
                "user" => {
                    *credentials = Some(ApiClientCredentials::Basic(parse_credentials(value)?))
                }
                "oauth2-bearer" => {
                    *credentials = Some(ApiClientCredentials::Token(value.to_owned()))
                }
                _ => {}
            }
        }
        for operand in &args.operands {
            parsed.add_positional(operand)?;
        }
        if parsed.request.url.is_empty() {
            return Err("missing request URL, such as GET https://shop.example.com/cart".to_owned());
        }
        if parsed.source == ExplainSource::Configuration
            && parsed.api_options != ApiClientOptions::default()
        {
            return Err(
                "--user, --oauth2-bearer, --cacert and --insecure require --url or --running"
                    .to_owned(),
            );
        }
        Ok(parsed)
    }

    /// Consumes a positional argument: a method or a URL.
    fn add_positional(&mut self, argument: &str) -> Result<(), String> {
        let question = &mut self.request;
        let is_method = argument.bytes().all(|byte| byte.is_ascii_alphabetic());
        if is_method && question.method.is_none() && question.url.is_empty() {
            question.method = Some(argument.to_uppercase());
        } else if question.url.is_empty() {
            argument.clone_into(&mut question.url);
        } else {
            return Err(format!("unexpected argument {argument:?}"));
        }
        Ok(())
    }
}

/// Parses `name:password`. Does not prompt for a missing password.
fn parse_credentials(text: &str) -> Result<String, String> {
    if text.contains(':') {
        Ok(text.to_owned())
    } else {
        Err("--user expects name:password".to_owned())
    }
}

/// Parses `Name: value` as curl does.
fn parse_header(text: &str) -> Result<(String, String), String> {
    let (name, value) =
        text.split_once(':').ok_or_else(|| format!("-H {text:?}: expected \"Name: value\""))?;
    Ok((name.trim().to_owned(), value.trim().to_owned()))
}

#[cfg(test)]
mod tests {
    use config::static_config::{Api, EntryPoint, EntryPointTls};

    use super::*;
    use crate::dispatch::test_arguments;

    fn read(args: &[&str]) -> Result<ExplainArgs, String> {
        ExplainArgs::parse(&test_arguments("explain", args)?)
    }

    fn question(method: Option<&str>, url: &str) -> ExplainRequest {
        let method = method.map(str::to_owned);
        ExplainRequest { method, url: url.to_owned(), ..ExplainRequest::default() }
    }

    fn check(args: &[&str], expected: ExplainArgs) {
        assert_eq!(read(args), Ok(expected), "{args:?}");
    }

    #[test]
    fn curl_style_request_arguments_are_parsed() {
        let url = "https://a.org/x";
        check(&[url], ExplainArgs { request: question(None, url), ..ExplainArgs::default() });
        let asked = ExplainRequest {
            headers: vec![("X-A".to_owned(), "b:c".to_owned())],
            from: Some("10.0.0.1".to_owned()),
            entry_point: Some("web".to_owned()),
            ..question(Some("POST"), url)
        };
        check(
            &["post", "-H", "X-A: b:c", url, "--from=10.0.0.1", "--entryPoint", "web", "--json"],
            ExplainArgs { request: asked, is_json: true, ..ExplainArgs::default() },
        );
    }

    #[test]
    fn config_url_and_running_flags_are_parsed_separately_from_method_and_url() {
        let url = "http://a.org";
        let others = |others: &[&str]| others.iter().map(ToString::to_string).collect();
        let parsed = |others| ExplainArgs {
            request: question(Some("GET"), url),
            config_flags: others,
            ..ExplainArgs::default()
        };
        check(&["--configFile=a.yml", "GET", url], parsed(others(&["--configFile=a.yml"])));
        check(&["--configFile", "a.yml", "GET", url], parsed(others(&["--configFile=a.yml"])));
        check(&["--api.insecure", "GET", url], parsed(others(&["--api.insecure"])));
        let source = ExplainSource::Url("http://b:1".to_owned());
        check(&["GET", url, "--url", "http://b:1"], ExplainArgs { source, ..parsed(Vec::new()) });
        check(
            &["GET", url, "--running"],
            ExplainArgs { source: ExplainSource::Running, ..parsed(Vec::new()) },
        );
    }

    #[test]
    fn curl_style_auth_and_tls_flags_are_parsed() {
        let url = "http://a.org";
        let check = |args: &[&str], api_options| {
            let parsed = ExplainArgs {
                request: question(None, url),
                source: ExplainSource::Running,
                api_options,
                ..ExplainArgs::default()
            };
            check(&[args, &[url, "--running"]].concat(), parsed);
        };
        let credentials = Some(ApiClientCredentials::Basic("ann:secret".to_owned()));
        check(
            &["-u", "ann:secret"],
            ApiClientOptions { credentials, ..ApiClientOptions::default() },
        );
        let credentials = Some(ApiClientCredentials::Token("abc".to_owned()));
        let ca_file = Some("ca.pem".to_owned());
        let args = ["--oauth2-bearer", "abc", "--cacert=ca.pem", "-k"];
        check(&args, ApiClientOptions { credentials, ca_file, insecure_skip_verify: true });
    }

    fn check_refused(args: &[&str], expected: &str) {
        assert_eq!(read(args), Err(expected.to_owned()), "{args:?}");
    }

    #[test]
    fn invalid_arguments_get_specific_errors() {
        check_refused(&["GET"], "missing request URL, such as GET https://shop.example.com/cart");
        check_refused(&["http://a", "http://b"], "unexpected argument \"http://b\"");
        check_refused(&["http://a", "-H", "x"], "-H \"x\": expected \"Name: value\"");
        check_refused(&["http://a", "--from"], "--from needs a value");
        check_refused(&["http://a", "--running", "-u", "ann"], "--user expects name:password");
        check_refused(
            &["http://a", "-k"],
            "--user, --oauth2-bearer, --cacert and --insecure require --url or --running",
        );
    }

    fn check_api(address: &str, insecure: bool, expected: Option<&str>) {
        let entry_point = EntryPoint { address: address.to_owned(), ..EntryPoint::default() };
        let configuration = StaticConfiguration {
            api: Some(Api { insecure, ..Api::default() }),
            entry_points: [(INTERNAL_ENTRY_POINT.to_owned(), entry_point)].into(),
            ..StaticConfiguration::default()
        };
        assert_eq!(api_url(&configuration).ok().as_deref(), expected, "{address}");
    }

    #[test]
    fn api_url_is_derived_from_its_entry_point() {
        check_api(":8080", true, Some("http://localhost:8080"));
        check_api("127.0.0.1:81", true, Some("http://127.0.0.1:81"));
        check_api("[::1]:81", true, Some("http://[::1]:81"));
        check_api(":8080", false, None);
    }

    #[test]
    fn api_url_uses_https_on_a_tls_entry_point() {
        let mut entry_point = EntryPoint { address: ":8080".to_owned(), ..EntryPoint::default() };
        entry_point.http.tls = Some(EntryPointTls::default());
        let configuration = StaticConfiguration {
            api: Some(Api { insecure: true, ..Api::default() }),
            entry_points: [(INTERNAL_ENTRY_POINT.to_owned(), entry_point)].into(),
            ..StaticConfiguration::default()
        };
        assert_eq!(api_url(&configuration).as_deref(), Ok("https://localhost:8080"));
    }
}
