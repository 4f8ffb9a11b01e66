//! Compares the WAF's CPU time with that of nginx and ModSecurity 3 (`cargo xtask bench waf`).
//!
//! Each proxy has one hostname without a WAF, and one for each paranoia level. A WAF's cost is the
//! difference from the first in the same round.

use std::fmt::Write as _;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use testkit::client::RawClientConnection;
use testkit::ports::ReservedPort;
use testkit::proxy_process::ProxyProcess;

use super::results::median;
use super::{Bench, wrk};
use crate::cli_args::Options;
use crate::compared_proxies::{BenchRequest, InstalledProxy, ProxyKind};
use crate::external_programs::{self, Executable, require};
use crate::seclang_diff::MODSECURITY_MODULE;

pub(crate) const USAGE: &str = "\
usage: cargo xtask bench waf --rules DIR [--ferrovia PATH] [--module PATH] [--rounds N]

  --rules     an unpacked release of the Core Rule Set 4
  --ferrovia  the binary to measure; default: built here with the profile `release`
  --module    nginx's ModSecurity module; default: Debian's libnginx-mod-http-modsecurity
  --rounds    two-second runs per proxy and paranoia level; default 7
";

/// Prints the CPU time that each WAF adds to a browser's small GET.
pub(crate) fn run(mut options: Options) -> Result<()> {
    let rules = options.take_path("--rules")?.context("option --rules is required")?;
    let binary = options.take_path("--ferrovia")?;
    let module =
        options.take_path("--module")?.unwrap_or_else(|| PathBuf::from(MODSECURITY_MODULE));
    let rounds = options.take_number("--rounds", 7, 1000)?;
    options.finish()?;
    require("wrk", "wrk")?;
    let nginx = external_programs::find_on_path("nginx").filter(|_| module.exists());
    let nginx = nginx.context("install libnginx-mod-http-modsecurity, or set --module")?;
    println!("{}\n", InstalledProxy::at_path(ProxyKind::Nginx, &nginx)?);
    let binary = external_programs::find_or_build_ferrovia(binary.as_deref(), "release")?;
    let bench = Bench::prepare()?;
    let proxies = [
        Contender::start(&bench, (&binary, "--configFile=static.yml"), |dir, web| {
            configure_ferrovia(&bench, &rules, dir, web)
        })?,
        Contender::start(&bench, (&nginx, "-p . -e stderr -c nginx.conf"), |dir, web| {
            configure_nginx(&bench, (&rules, &module), dir, web)
        })?,
    ];
    println!("| Paranoia | Ferrovia | nginx with ModSecurity | Ratio |\n|---|--:|--:|--:|");
    for level in PARANOIA_LEVELS {
        let mut added = [Vec::new(), Vec::new()];
        for round in 1..=rounds {
            eprintln!("paranoia {level}: round {round} of {rounds}");
            for (proxy, added) in proxies.iter().zip(&mut added) {
                added.push(
                    proxy.measure_cpu_micros(&bench, level)?
                        - proxy.measure_cpu_micros(&bench, 0)?,
                );
            }
        }
        let [ours, theirs] = added.map(|rounds| median(rounds).unwrap_or(f64::NAN));
        println!("| {level} | {ours:.0} µs | {theirs:.0} µs | {:.3} |", ours / theirs);
    }
    Ok(())
}

struct Contender {
    process: ProxyProcess,
    web_address: SocketAddr,
    _port: ReservedPort,
}

impl Contender {
    /// Starts a proxy on the files that `configure` writes, and checks that its WAFs block.
    fn start(
        bench: &Bench,
        (program, arguments): (&Path, &'static str),
        configure: impl Fn(&Path, SocketAddr) -> Result<()>,
    ) -> Result<Self> {
        let port = ReservedPort::reserve()?;
        let web_address = SocketAddr::from(([127, 0, 0, 1], port.number()));
        let dir = bench.dir.0.join(format!("waf-{}", web_address.port()));
        fs::create_dir(&dir)?;
        configure(&dir, web_address)?;
        let core = Some(bench.cores.proxy);
        let mut process = Executable::from_path(program).start((arguments, &[]), &dir, core)?;
        let status = |level, path| {
            Some(
                RawClientConnection::connect(web_address)
                    .ok()?
                    .get(&hostname(level), path)
                    .ok()?
                    .status,
            )
        };
        process.await_ready(START_TIMEOUT, || status(0, ATTACK_PATH) == Some(200))?;
        for level in PARANOIA_LEVELS {
            let blocks = status(level, ATTACK_PATH) == Some(403);
            ensure!(blocks, "{} does not block: {}", program.display(), process.log_tail());
        }
        Ok(Self { process, web_address, _port: port })
    }

    /// Returns the CPU time per request, in microseconds. Level 0 has no WAF.
    fn measure_cpu_micros(&self, bench: &Bench, level: u8) -> Result<f64> {
        let requests = [BenchRequest { host: hostname(level), path: PAGE_PATH.to_owned() }];
        let before = self.process.cpu_time()?;
        let load = wrk::run_with_connections(
            16,
            bench,
            ("http", self.web_address),
            &requests,
            BROWSER_HEADERS,
            2,
        )?;
        let time = self.process.cpu_time()? - before;
        ensure!(load.errors == 0 && load.requests > 0, "a run failed: {load:?}");
        Ok(time.as_secs_f64() * 1e6 / load.requests as f64)
    }
}

fn configure_ferrovia(bench: &Bench, rules: &Path, dir: &Path, web: SocketAddr) -> Result<()> {
    let server = json!({"url": format!("http://127.0.0.1:{}", bench.upstream.ports[0])});
    let mut http = json!({"services": {"pages": {"loadBalancer": {"servers": [server]}}}});
    for level in [0].into_iter().chain(PARANOIA_LEVELS) {
        let (name, rule) = (format!("level-{level}"), format!("Host(`{}`)", hostname(level)));
        http["routers"][&name] = json!({"rule": rule, "service": "pages"});
        if level > 0 {
            http["routers"][&name]["middlewares"] = json!([name]);
            http["middlewares"][&name]["waf"] =
                json!({"rules": rules, "mode": "block", "paranoia": level});
        }
    }
    fs::write(dir.join("dynamic.yml"), json!({"http": http}).to_string())?;
    let settings = json!({
        "entryPoints": {"web": {"address": web.to_string()}},
        "providers": {"file": {"filename": "dynamic.yml"}},
    });
    Ok(fs::write(dir.join("static.yml"), settings.to_string())?)
}

fn configure_nginx(
    bench: &Bench,
    (rules, module): (&Path, &Path),
    dir: &Path,
    web: SocketAddr,
) -> Result<()> {
    let (rules, upstream) = (rules.display(), bench.upstream.ports[0]);
    let mut text = format!("load_module {};\n{NGINX_SETTINGS}", module.display());
    writeln!(text, "upstream pages {{ server 127.0.0.1:{upstream}; keepalive 64; }}")?;
    for level in [0].into_iter().chain(PARANOIA_LEVELS) {
        write!(text, "server {{ listen {web}; server_name {}; ", hostname(level))?;
        if level > 0 {
            let file = dir.join(format!("level-{level}.conf"));
            let directives = format!(
                "SecRuleEngine On\nSecRequestBodyAccess On\nSecResponseBodyAccess On\n\
                 SecResponseBodyMimeType text/plain text/html\n\
                 Include {rules}/crs-setup.conf.example\n\
                 SecAction \"id:1,phase:1,nolog,pass,setvar:tx.blocking_paranoia_level={level}\"\n\
                 Include {rules}/rules/*.conf\n"
            );
            fs::write(&file, directives)?;
            write!(text, "modsecurity on; modsecurity_rules_file {}; ", file.display())?;
        }
        text.push_str("location / { proxy_pass http://pages; } }\n");
    }
    Ok(fs::write(dir.join("nginx.conf"), text + "}\n")?)
}

fn hostname(level: u8) -> String {
    format!("level{level}.test")
}

const PARANOIA_LEVELS: [u8; 2] = [1, 4];
const START_TIMEOUT: Duration = Duration::from_secs(60);
const PAGE_PATH: &str = "/products/list?page=2&sort=name";
const ATTACK_PATH: &str = "/?file=/etc/passwd";
const BROWSER_HEADERS: &str = "\
User-Agent: Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0
Accept: text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8
Accept-Language: en-US,en;q=0.5
Accept-Encoding: gzip, deflate, br, zstd
Cookie: session=8f14e45fceea167a5a36dedd4bea2543; theme=dark
Sec-Fetch-Dest: document
Sec-Fetch-Mode: navigate
Sec-Fetch-Site: none
";
const NGINX_SETTINGS: &str = "\
daemon off; master_process off; pid nginx.pid; events {}
http { access_log off; client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .;
uwsgi_temp_path .; scgi_temp_path .; keepalive_requests 100000000;
proxy_http_version 1.1; proxy_set_header Connection '';
";
