//! DokuWiki in a browser, while PHP restarts and Ferrovia upgrades during an edit.

use std::process::Command;

use testkit::browser::Browser;
use testkit::php::PhpFpm;
use testkit::temp_dir::TempDir;
use testkit::wait::eventually;

use crate::binary::start_proxy;

/// Where `scripts/test --all` unpacks it.
fn wiki() -> Option<std::path::PathBuf> {
    let wiki = testkit::tools_dir().join("dokuwiki");
    testkit::require_some("php-fpm", PhpFpm::find_binary())?;
    testkit::require_condition("DokuWiki", wiki.join("doku.php").exists()).then_some(wiki)
}

/// Writes a page of the wiki in the browser, and reads it.
#[track_caller]
fn write(browser: &mut Browser, address: &str, text: &str) {
    browser.navigate(&format!("{address}/doku.php?id=start&do=edit"));
    let field = "document.querySelector('textarea[name=wikitext]')";
    browser.wait_for(&format!("!!{field}"));
    browser.evaluate(&format!("{field}.value += '\\n\\n{text}'; 1"));
    browser.evaluate("document.querySelector('#edbtn__save').click(); 1");
    browser.wait_for(&format!(
        "!{field} && document.readyState == 'complete' && document.body.innerText.includes('{text}')"
    ));
}

#[test]
fn wiki_editing_survives_a_php_restart_and_a_binary_upgrade() {
    let Some(wiki) = wiki() else { return };
    let Some(mut browser) = Browser::start() else { return };
    let folder = TempDir::new("wiki");
    let root = folder.0.join("www");
    let copied = Command::new("cp").arg("-r").args([&wiki, &root]).status().expect("cp runs");
    assert!(copied.success());
    let mut php = PhpFpm::start(&folder.0, "").expect("php-fpm starts");
    let site = start_proxy(&format!(
        "http:
  routers: {{r: {{rule: PathPrefix(`/`), service: wiki, middlewares: [again]}}}}
  middlewares: {{again: {{retry: {{attempts: 20, initialInterval: 100ms}}}}}}
  services:
    wiki: {{files: {{root: \"{}\", scripts: php, hide: [/data, /conf, /bin, /inc, /vendor]}}}}
    php: {{loadBalancer: {{servers: [{{url: \"fastcgi+unix:{}\"}}]}}}}",
        root.display(),
        php.socket.display()
    ));
    let address = format!("http://{}", site.web());
    write(&mut browser, &address, "Written at first.");
    php.restart(|| {}).expect("php-fpm starts again");
    write(&mut browser, &address, "Written after a restart of PHP.");
    if system::HAS_SUBREAPER {
        site.signal("USR2");
        eventually("another process serves", || site.log().contains(" serves now"));
    }
    write(&mut browser, &address, "Written after an update.");
    browser.wait_for_text("Written at first.");
    // Pictures, style sheets and scripts come from the same folder.
    browser.wait_for("[...document.images].every(image => image.naturalWidth > 0)");
    browser.wait_for("getComputedStyle(document.querySelector('#dokuwiki__header')).display != ''");
    assert_eq!(browser.take_page_errors(), Vec::<String>::new());
    let text = std::fs::read_to_string(root.join("data/pages/start.txt")).expect("the page");
    assert!(text.contains("Written after an update."), "{text}");
    for path in ["/data/pages/start.txt", "/conf/local.php", "/conf/dokuwiki.php", "/inc/init.php"]
    {
        let (_, body) = site.get("a.org", path);
        assert!(!body.contains("Written") && !body.contains("<?php"), "{path}: {body}");
    }
}
