//! Expands `include` directives.

use std::cell::RefCell;

use nginx::parse::{Directive, parse};

use crate::report::ImportReport;
use crate::source_files::{ParseError, SourceFiles, SourceSpan, is_glob, resolve_path};

/// Reads the main file and everything it includes.
pub(super) struct IncludeExpander<'a> {
    pub(super) files: &'a RefCell<SourceFiles>,
    pub(super) report: &'a mut ImportReport,
    pub(super) parse_errors: &'a mut Vec<ParseError>,
    /// The base directory for relative paths: that of the main file.
    pub(super) base_dir: &'a str,
    /// The remaining number of files, which bounds repeated includes.
    pub(super) remaining_files: usize,
    /// The chain of included files that leads to the current one.
    pub(super) open_files: Vec<String>,
}

impl IncludeExpander<'_> {
    pub(super) fn load_file(&mut self, path: &str) -> Result<Vec<Directive>, String> {
        let (file, text) = self.files.borrow_mut().read(path)?;
        let mut errors = Vec::new();
        let directives = parse(&file, &text, &mut errors);
        // Braces are valid in strings and in Lua, so only a file with errors can be a template.
        if !errors.is_empty()
            && let Some(error) = crate::source_format::find_template_syntax(&file, &text)
        {
            self.parse_errors.push(error);
            return Ok(Vec::new());
        }
        self.parse_errors.extend(errors);
        Ok(self.expand(directives))
    }

    fn expand(&mut self, directives: Vec<Directive>) -> Vec<Directive> {
        let mut expanded = Vec::new();
        for mut directive in directives {
            if directive.name() != "include" || directive.block.is_some() {
                directive.block = directive.block.map(|block| self.expand(block));
                expanded.push(directive);
                continue;
            }
            let span = &directive.span;
            self.report.mark_equivalent(span, &[]);
            let path = resolve_path(self.base_dir, directive.word(1));
            let paths = match is_glob(&path) {
                true => self.files.borrow().glob(&path),
                false => vec![path],
            };
            for path in paths {
                if self.remaining_files == 0 || self.open_files.contains(&path) {
                    self.parse_errors
                        .push(ParseError::with_span(span, "include cycle or too many includes"));
                    return expanded;
                }
                self.remaining_files -= 1;
                self.open_files.push(path.clone());
                let loaded = self.load_file(&path);
                self.open_files.pop();
                match loaded {
                    Ok(directives) => expanded.extend(directives),
                    Err(problem) => match self.builtin_include(&path, &directive) {
                        Some(directives) => expanded.extend(directives),
                        None => self.parse_errors.push(ParseError::with_span(span, problem)),
                    },
                }
            }
        }
        expanded
    }

    /// Returns built-in equivalents for Nginx Proxy Manager's snippets and the standard type and
    /// parameter files, which a saved configuration may lack.
    fn builtin_include(&mut self, path: &str, directive: &Directive) -> Option<Vec<Directive>> {
        let name = path.rsplit('/').next().unwrap_or_default();
        let text: &str = match name {
            // The `nginx` service has this table built in.
            "mime.types" => return Some(parse_builtin(&directive.span, "include mime.types;")),
            "fastcgi_params" => &cgi_params("fastcgi", FASTCGI_PARAMS),
            "fastcgi.conf" => &fastcgi_conf(),
            "fastcgi-php.conf" => &format!("{FASTCGI_PHP}{}", fastcgi_conf()),
            "uwsgi_params" => &cgi_params("uwsgi", "PATH_INFO $document_uri"),
            "scgi_params" => "",
            // certbot's file, which matches Ferrovia's defaults.
            "options-ssl-nginx.conf" => "",
            "proxy_params" => PROXY_PARAMS,
            _ if !path.contains("/include/") => return None,
            "proxy.conf" => PROXY_SNIPPET,
            "force-ssl.conf" => "if ($scheme = http) { return 301 https://$host$request_uri; }",
            "letsencrypt-acme-challenge.conf" => ACME_CHALLENGE_SNIPPET,
            "block-exploits.conf" => {
                let reason = "requests that look like exploits are not blocked";
                let hint = "make sure that the application handles them safely";
                self.report.mark_missing(&directive.span, reason, hint);
                ""
            }
            "assets.conf"
            | "ssl-ciphers.conf"
            | "ssl-cache.conf"
            | "ip_ranges.conf"
            | "ssl-cache-stream.conf"
            | "log-proxy.conf" => "",
            _ => return None,
        };
        if !text.is_empty() || path.contains("/include/") {
            let hint = match path.contains("/include/") {
                true => "file not found; assuming the version from Nginx Proxy Manager's container",
                false => "file not found; assuming the version from Debian's package",
            };
            self.report.mark_equivalent_with_hint(&directive.span, &[], hint);
        }
        Some(parse_builtin(&directive.span, text))
    }
}

/// Parses built-in directives and attributes them to a source line.
pub(super) fn parse_builtin(span: &SourceSpan, text: &str) -> Vec<Directive> {
    let mut lines = parse(&span.file, text, &mut Vec::new());
    lines.iter_mut().for_each(|it| set_span(it, span));
    lines
}

fn set_span(directive: &mut Directive, span: &SourceSpan) {
    directive.span = span.clone();
    directive.words.iter_mut().for_each(|word| word.span = span.clone());
    directive.block.iter_mut().flatten().for_each(|inner| set_span(inner, span));
}

fn fastcgi_conf() -> String {
    cgi_params(
        "fastcgi",
        &format!("{FASTCGI_PARAMS}, SCRIPT_FILENAME $document_root$fastcgi_script_name"),
    )
}

fn cgi_params(module: &str, extra: &str) -> String {
    let params = CGI_PARAMS.split(',').chain(extra.split(','));
    params.flat_map(|param| [module, "_param ", param, ";"]).collect()
}

const CGI_PARAMS: &str = "
    QUERY_STRING $query_string, REQUEST_METHOD $request_method, CONTENT_TYPE $content_type,
    CONTENT_LENGTH $content_length, REQUEST_URI $request_uri, DOCUMENT_ROOT $document_root,
    SERVER_PROTOCOL $server_protocol, REQUEST_SCHEME $scheme, HTTPS $https if_not_empty,
    REMOTE_ADDR $remote_addr, REMOTE_PORT $remote_port, SERVER_PORT $server_port,
    SERVER_NAME $server_name";

const FASTCGI_PARAMS: &str = "
    SCRIPT_NAME $fastcgi_script_name, DOCUMENT_URI $document_uri, GATEWAY_INTERFACE CGI/1.1,
    SERVER_SOFTWARE nginx/$nginx_version, SERVER_ADDR $server_addr, REDIRECT_STATUS 200";

const FASTCGI_PHP: &str = r"
    fastcgi_split_path_info ^(.+?\.php)(/.*)$;
    try_files $fastcgi_script_name =404;
    set $path_info $fastcgi_path_info;
    fastcgi_param PATH_INFO $path_info;
    fastcgi_index index.php;";

const PROXY_PARAMS: &str = "
    proxy_set_header Host $http_host;
    proxy_set_header X-Real-IP $remote_addr;
    proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
    proxy_set_header X-Forwarded-Proto $scheme;";

const PROXY_SNIPPET: &str = "
    add_header X-Served-By $host;
    proxy_set_header Host $host;
    proxy_set_header X-Forwarded-Scheme $scheme;
    proxy_set_header X-Forwarded-Proto $scheme;
    proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
    proxy_set_header X-Real-IP $remote_addr;
    proxy_pass $forward_scheme://$server:$port$request_uri;";

const ACME_CHALLENGE_SNIPPET: &str = "
    location ^~ /.well-known/acme-challenge/ { root /data/letsencrypt-acme-challenge; }";
