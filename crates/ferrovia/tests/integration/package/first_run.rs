//! From the installed package to a site with HTTPS, a login and the WAF, in the browser only.

use std::path::Path;
use std::process::Command;

use serde_json::json;
use testkit::browser::Browser;
use testkit::certificates::TestPki;
use testkit::temp_dir::TempDir;

use super::{BEGIN, package, read};

/// Installs the package `$1`, and starts it with an upstream and a CA. `$2` is the CA's own
/// issuer. Pebble in place of Let's Encrypt is the only change to the configuration.
const INSTALL: &str = r#"
package --install "$1"
install -m 644 "$2" "$root/etc/pebble.pem"
printf '      caServer: https://127.0.0.1:14000/dir\n      caCertificates: [/etc/pebble.pem]\n' \
    >> "$root/etc/ferrovia/ferrovia.yml"
echo 'nameserver 127.0.0.1' > "$root/etc/resolv.conf"
ip address add 192.0.2.1/32 dev lo
mkdir app && echo 'my notes' > app/index.html
{
    python3 -m http.server --bind 127.0.0.1 --directory app 3000 &
    pebble-challtestsrv -defaultIPv4 192.0.2.1 -defaultIPv6 '' \
        -http01 '' -https01 '' -tlsalpn01 '' -dns01 127.0.0.1:53 &
    PEBBLE_VA_NOSLEEP=1 pebble -config pebble.json -dnsserver 127.0.0.1:53 &
} > peers.log 2>&1
curl -sk --retry 60 --retry-delay 1 --retry-connrefused -o issuer.pem https://127.0.0.1:15000/roots/0 \
    -o /dev/null http://127.0.0.1:3000/ -o /dev/null http://127.0.0.1:8055/
start
"#;

/// Everything that the user does after opening the link: a field and its text, or a click.
const ACTIONS: [(&str, Option<&str>); 11] = [
    ("[name=name]", Some("ann")),
    ("[name=password]", Some("correct horse")),
    ("[name=email]", Some("ann@example.org")),
    ("button.main", None),
    ("[name=address]", Some("notes.example.org")),
    ("[name=server]", Some("127.0.0.1:3000")),
    ("[aria-label='Access control'] summary", None),
    ("[name=login]", None),
    ("[name=user]", Some("tom")),
    ("[name=password]", Some("battery staple")),
    (".panel button.main", None),
];

#[test]
fn fresh_package_install_can_set_up_an_https_site_with_basic_auth() {
    let programs = ["dpkg-deb", "pebble", "chromium", "curl", "python3"];
    let rules = std::env::var("CORE_RULE_SET").ok();
    if programs.into_iter().all(|name| testkit::require_program(name).is_some())
        && testkit::require_some("OWASP CRS (CORE_RULE_SET)", rules).is_some()
    {
        crate::namespaces::run_test(
            module_path!(),
            "browser_setup_creates_an_https_site_with_basic_auth",
        );
    }
}

#[test]
#[ignore = "needs namespaces, which another test makes"]
fn browser_setup_creates_an_https_site_with_basic_auth() {
    let directory = TempDir::new("first-run");
    install(&directory);
    let link = read(&directory, "root/var/lib/ferrovia/setup-link");
    assert!(link.starts_with("http://127.0.0.1:8080/"), "{}", read(&directory, "ferrovia.log"));

    let mut browser = Browser::start().expect("a browser");
    browser.navigate(link.trim());
    for (selector, text) in ACTIONS {
        click(&mut browser, selector);
        text.inspect(|text| browser.type_text(text));
    }
    browser.wait_for("document.querySelectorAll('.checks [data-check] .mark.good').length === 4");

    let site = "https://notes.example.org/";
    assert_eq!(curl(&directory.0, &[site]), "401 Unauthorized\n");
    assert_eq!(curl(&directory.0, &["-u", "tom:battery staple", site]), "my notes\n");
    assert!(curl(&directory.0, &["-i", "http://notes.example.org/"]).contains(site));
    assert!(read(&directory, "root/var/lib/ferrovia/acme.json").contains("mailto:ann@example.org"));
    assert_eq!(read(&directory, "root/var/lib/ferrovia/setup-link"), "");
    check_waf_switch(&mut browser, &directory);
}

fn check_waf_switch(browser: &mut Browser, directory: &TempDir) {
    // The query loads a new document. The current page has such a link too, until it is replaced.
    browser.navigate("http://127.0.0.1:8080/dashboard/?list#/sites");
    click(browser, "a[href*='editor/sites/']");
    click(browser, "[aria-label=Features] summary");
    click(browser, "[name=waf]");
    browser.evaluate("document.querySelector('[name=waf-mode]').focus()");
    browser.press_key("ArrowDown");
    click(browser, ".panel button.main");
    browser.wait_for_text("saved.");
    let get = |query: &str| {
        let url = format!("https://notes.example.org/?q={query}");
        curl(&directory.0, &["-u", "tom:battery staple", "-o", "body", "-w", "%{http_code}", &url])
    };
    assert_eq!([get("notes"), get("%3Cscript%3Ealert(1)%3C/script%3E")], ["200", "403"]);

    std::fs::remove_dir_all(directory.join("root/usr/share/ferrovia/crs")).expect("the rules");
    browser.navigate("http://127.0.0.1:8080/dashboard/?reload#/editor");
    click(browser, "[aria-label=Features] summary");
    click(browser, "[name=waf]");
    browser.wait_for_text("The OWASP rules are not installed.");
}

fn click(browser: &mut Browser, selector: &str) {
    let element = format!("document.querySelector({})", json!(format!("main {selector}")));
    let is_ready = format!("{element}?.checkVisibility() && !{element}.disabled");
    browser.wait_for(&format!("{is_ready} && ({element}.focus(), {element}.click(), true)"));
}

fn install(directory: &TempDir) {
    let mut pki = TestPki::new(&directory.0);
    let certificate = pki.issue("127.0.0.1").expect("a certificate");
    let settings = json!({"pebble": {
        "listenAddress": "127.0.0.1:14000",
        "managementListenAddress": "127.0.0.1:15000",
        "certificate": certificate.certificate_path,
        "privateKey": certificate.key_path,
        "httpPort": 80,
        "tlsPort": 443,
    }});
    directory.write("pebble.json", settings.to_string());
    let mut shell = Command::new("bash");
    shell.args(["-ec", &format!("{BEGIN}{INSTALL}"), "bash"]).current_dir(&directory.0);
    shell.arg(package(directory)).arg(pki.ca_path("ca").expect("a CA"));
    let logs = || ["dpkg.log", "peers.log"].map(|name| read(directory, name)).concat();
    assert!(shell.status().expect("a shell").success(), "{}", logs());
}

/// Sends a request that trusts only Pebble's certificates.
fn curl(directory: &Path, arguments: &[&str]) -> String {
    let mut curl = Command::new("curl");
    curl.args(["-sS", "--stderr", "-", "--cacert", "issuer.pem", "--connect-to", "::127.0.0.1"]);
    let output = curl.args(arguments).current_dir(directory).output().expect("curl runs");
    String::from_utf8_lossy(&output.stdout).into_owned()
}
