//! Measures each middleware on the largest inputs that clients may send (`cargo xtask bench inputs`).
//!
//! Every middleware gets every large input, because any of them may read any header.

use std::fmt::Write as _;
use std::io::{self, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread;

use anyhow::{Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use testkit::client::RawClientConnection;
use testkit::http1_reader::{Http1BodyFraming, Http1MessageReader};
use testkit::proxy_process::ProxyProcess;

use super::action_cost::{TIMEOUT, median_cpu_millis, wait_until_idle};
use super::middlewares::cases::{CASES, Case, async_case};
use crate::cli_args::Options;
use crate::external_programs;
use crate::proxy_fixture::ProxyFixture;

pub(crate) const USAGE: &str = "\
usage: cargo xtask bench inputs [--ferrovia PATH] [--only a,b]

Prints the CPU time of one request through each middleware: an ordinary one, the most expensive of
several with 1 MB of URL or headers, and two with bodies. The row `none` has no middleware.

  --only  middlewares to measure, as the table names them; default: all
";

/// A request for `/shop/page`.
#[derive(Default)]
struct Input {
    name: &'static str,
    /// Follows the path.
    target_suffix: String,
    /// Header lines. They precede those of the case, and so take their place.
    headers: String,
    body_bytes: usize,
}

pub(crate) fn run(mut options: Options) -> Result<()> {
    let baseline = Case::baseline("");
    let all = Vec::from_iter([&baseline].into_iter().chain(CASES).chain(OTHER_CASES));
    let cases = options.take_list("--only", "middleware", &all, |case, name| case.name == name)?;
    let binary = options.take_path("--ferrovia")?;
    options.finish()?;
    let binary = external_programs::find_or_build_ferrovia(binary.as_deref(), "dist")?;
    let fixture = ProxyFixture::create("inputs")?;
    fixture.write_static(&format!("  web: {{address: \"{}\"}}\n", fixture.web_address()), "")?;
    fixture.write_dynamic("routes.yml", &dynamic_config(&all, start_upstream()?)?)?;
    let is_ready = || send(&fixture, &baseline, &Input::default()).is_ok_and(|it| it == 200);
    let proxy = fixture.start(&binary, is_ready)?;
    wait_until_idle(&proxy)?;
    println!("| Middleware | Ordinary | Largest head | Worst input | 1 MiB body | 10 MiB body |");
    println!("|---|--:|--:|---|--:|--:|");
    let heads = large_heads();
    cases.into_iter().try_for_each(|case| measure(&fixture, &proxy, case, &heads))
}

fn measure(
    fixture: &ProxyFixture,
    proxy: &ProxyProcess,
    case: &Case,
    heads: &[Input],
) -> Result<()> {
    let cost = |input: &Input| {
        median_cpu_millis(proxy, || {
            let status = send(fixture, case, input)?;
            ensure!(!matches!(status, 404 | 431), "{}, {}: status {status}", case.name, input.name);
            Ok(())
        })
    };
    // A cache compares a request with each variant of its URL.
    for variant in 0..VARIANT_COUNT {
        let headers = format!("Accept-Encoding: e{variant}\r\nAccept-Language: l{variant}\r\n");
        send(fixture, case, &Input { headers, ..Input::default() })?;
    }
    let ordinary = cost(&Input::default())?;
    let costs = heads.iter().map(|input| Ok((cost(input)?, input.name)));
    let costs = costs.collect::<Result<Vec<_>>>()?.into_iter();
    let (worst, name) = costs.max_by(|one, other| one.0.total_cmp(&other.0)).unwrap_or_default();
    let body = |body_bytes| cost(&Input { name: "body", body_bytes, ..Input::default() });
    let (small, large, middleware) = (body(1 << 20)?, body(10 << 20)?, case.name);
    println!(
        "| {middleware} | {ordinary:.2} ms | {worst:.1} ms | {name} | {small:.1} ms | {large:.1} ms |"
    );
    Ok(())
}

/// Sends a request on a new connection, and returns its status.
fn send(fixture: &ProxyFixture, case: &Case, input: &Input) -> Result<u16> {
    let Input { target_suffix, headers, body_bytes, .. } = input;
    let (method, framing) = match body_bytes {
        0 => ("GET", String::new()),
        _ => ("POST", format!("Content-Type: text/plain\r\nContent-Length: {body_bytes}\r\n")),
    };
    let mut connection = RawClientConnection::connect(fixture.web_address())?;
    connection.set_io_timeout(TIMEOUT)?;
    let head = format!(
        "{method} /shop/page{target_suffix} HTTP/1.1\r\nHost: {}.test\r\n{headers}{}{framing}\r\n",
        case.name, case.extra_headers
    );
    connection.send((head + &"a".repeat(*body_bytes)).as_bytes());
    Ok(connection.read_response()?.status)
}

fn large_heads() -> Vec<Input> {
    // Short, distinct elements are the most work for a parser.
    let list = |before: &str, after: &str, bytes: usize| {
        let mut text = String::new();
        for number in 0_u32.. {
            let _ = write!(text, "{before}{number:x}{after}");
            if text.len() >= bytes {
                break;
            }
        }
        text
    };
    let header = |name, value: String| Input {
        name,
        headers: format!("{}: {value}\r\n", name.split(',').next().unwrap_or(name)),
        ..Input::default()
    };
    let target = |name, target_suffix| Input { name, target_suffix, ..Input::default() };
    let basic = |bytes| format!("Basic {}", STANDARD.encode(format!("ann:{}", "x".repeat(bytes))));
    let many = list("X-", &format!(": {}\r\n", "a".repeat(1100)), HEAD_BYTES);
    let mut inputs = vec![
        target("path", list("/", "", HEAD_BYTES)),
        target("query", format!("?{}", list("", "=a&", HEAD_BYTES))),
        Input { name: "900 headers", headers: many, ..Input::default() },
        header("Authorization, Basic", basic(HEAD_BYTES / 4 * 3)),
        header("Authorization, Bearer", format!("Bearer {}", "a".repeat(HEAD_BYTES))),
        header("Authorization, Digest", format!("Digest {}", list("a", "=b,", HEAD_BYTES))),
        header("Authorization, Hmac", format!("Hmac {}", list("a", "=\"b\",", HEAD_BYTES))),
        header("Cookie", list("", "=a;", HEAD_BYTES)),
        header("If-None-Match", list("\"", "\",", HEAD_BYTES)),
        header("Range", format!("bytes={}", "0-1,".repeat(HEAD_BYTES / 4))),
    ];
    inputs.extend(LIST_HEADERS.map(|name| header(name, list("", ",", HEAD_BYTES))));
    inputs
}

fn dynamic_config(cases: &[&Case], upstream: SocketAddr) -> Result<String> {
    let (mut routers, mut middlewares) = (String::new(), String::new());
    for Case { name, settings, .. } in cases {
        let chain = if settings.is_empty() { "" } else { name };
        let rule = format!("Host(`{name}.test`)");
        writeln!(
            routers,
            "    {name}: {{rule: \"{rule}\", service: bench, middlewares: [{chain}]}}"
        )?;
        if !settings.is_empty() {
            // The upstream also stands in for any server that a middleware asks.
            let settings = settings.replace("$UPSTREAM", &upstream.to_string());
            writeln!(middlewares, "    {name}: {settings}")?;
        }
    }
    let service = format!("{{loadBalancer: {{servers: [{{url: \"http://{upstream}\"}}]}}}}");
    Ok(format!(
        "http:\n  routers:\n{routers}  middlewares:\n{middlewares}  services:\n    bench: {service}\n"
    ))
}

/// Starts an upstream that takes a request of any size, and returns a page that may be cached.
fn start_upstream() -> io::Result<SocketAddr> {
    let serve = |stream: TcpStream| -> io::Result<()> {
        let mut reader = Http1MessageReader::new(stream);
        while let Some(head) = reader.read_head()? {
            reader.read_body(head.framing(Http1BodyFraming::None));
            reader.stream.write_all(RESPONSE.as_bytes())?;
        }
        Ok(())
    };
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    thread::spawn(move || {
        listener.incoming().flatten().for_each(|stream| _ = thread::spawn(move || serve(stream)));
    });
    Ok(address)
}

/// Middlewares that `bench middlewares` lacks.
const OTHER_CASES: &[Case] = &[
    async_case("httpCache", "", "{httpCache: {ignoreQueryParameters: ['utm_*']}}"),
    async_case(
        "basicAuth-apr1",
        "",
        "{basicAuth: {users: ['ann:$apr1$H6uskkkW$IgXLP6ewTrSuBkTrqE8wj/']}}",
    ),
    async_case(
        "digestAuth",
        "",
        "{digestAuth: {users: ['ann:traefik:a2688e031edb4be6a3797f3882655c05']}}",
    ),
    async_case(
        "apiKey",
        "",
        "{apiKey: {keySource: {header: Authorization, headerAuthScheme: Bearer}, \
         secretValues: ['$apr1$H6uskkkW$IgXLP6ewTrSuBkTrqE8wj/', '{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=']}}",
    ),
    async_case("hmac", "", "{hmac: {keys: [{id: a, key: 0123456789abcdef0123456789abcdef}]}}"),
    async_case("filterRequest", "", "{filterRequest: {dropAliases: true}}"),
    async_case("replaceText", "", "{replaceText: {rules: [{text: page, replacement: text}]}}"),
    async_case(
        "rewriteLocation",
        "",
        "{rewriteLocation: {rules: [{prefix: /a, replacement: /b}]}}",
    ),
    async_case("forwardAuth", "", "{forwardAuth: {address: 'http://$UPSTREAM/'}}"),
    async_case(
        "oidc",
        "",
        "{oidc: {issuer: 'http://$UPSTREAM', clientId: shop, clientSecret: secret, redirectUrl: /callback}}",
    ),
    async_case(
        "oAuthIntrospection",
        "",
        "{oAuthIntrospection: {tokenSource: {header: Authorization}, clientConfig: {url: 'http://$UPSTREAM/'}}}",
    ),
    async_case("ldap", "", "{ldap: {url: 'ldap://$UPSTREAM', baseDN: dc=test}}"),
    async_case("modsecurity", "", "{modsecurity: {modSecurityUrl: 'http://$UPSTREAM'}}"),
    async_case("requestRedirect", "", "{requestRedirect: {hostname: other.test}}"),
    async_case("respond", "", "{respond: {status: 410}}"),
    async_case("blockpath", "", "{blockpath: {regex: ['^/admin']}}"),
    async_case("denyip", "", "{denyip: {ipDenyList: [192.0.2.1]}}"),
    async_case("fail2ban", "", "{fail2ban: {rules: {maxretry: 3}}}"),
    async_case("cloudflarewarp", "", "{cloudflarewarp: {}}"),
    async_case("realIp", "", "{realIp: {}}"),
    async_case(
        "htransformation",
        "",
        "{htransformation: {rules: [{type: Set, header: X-A, value: b}]}}",
    ),
    async_case(
        "rewriteHeaders",
        "",
        "{rewriteHeaders: {rewrites: [{header: Location, regex: a, replacement: b}]}}",
    ),
    async_case("rewriteBody", "", "{rewriteBody: {rewrites: [{regex: a, replacement: b}]}}"),
    async_case("themepark", "", "{themepark: {app: sonarr}}"),
];

const LIST_HEADERS: [&str; 9] = [
    "Accept",
    "Accept-Encoding",
    "Accept-Language",
    "Cache-Control",
    "Connection",
    "Origin",
    "TE",
    "User-Agent",
    "X-Forwarded-For",
];
/// Just below the default `maxHeaderBytes` of 1 MiB.
const HEAD_BYTES: usize = 1_000_000;
const VARIANT_COUNT: usize = 31;
const RESPONSE: &str = "HTTP/1.1 200 OK\r\nCache-Control: public, max-age=3600\r\n\
    Vary: Accept-Encoding, Accept-Language\r\nContent-Type: text/html\r\nContent-Length: 4\r\n\r\npage";
