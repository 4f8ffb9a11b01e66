use std::env;

use super::*;

#[test]
fn same_seed_generates_the_same_configuration() {
    for original in SourceProxy::ALL {
        let text = |seed| GeneratedConfig::new(original, seed, 3).render();
        assert_eq!(text(5), text(5));
        assert_ne!(text(5), text(6));
        assert!(text(5).contains(":8102") || text(5).contains("listen 8102"), "{}", text(5));
    }
}

/// Runs against the real proxies for a few seconds.
#[test]
fn imports_allow_and_deny_what_the_originals_do() {
    // Cargo builds the binary for its own crate's tests, one directory above this test binary.
    let tests = env::current_exe().expect("a path");
    let binary = tests.ancestors().nth(2).expect("a folder").join("ferrovia");
    let options = ["--mount", "--net", "--pid", "--fork", "--mount-proc", "--kill-child"];
    if !testkit::require_condition("the ferrovia binary", external_programs::is_executable(&binary))
        || !testkit::require_namespaces(&options, "true")
    {
        return;
    }
    let mut search = Search::new(ImportVerifier { binary }, 2);
    for original in SourceProxy::ALL {
        match original.is_installed() {
            true => search.run_round(original, 1).expect("a comparison"),
            false => testkit::skip_test(original.name()),
        }
    }
    if SourceProxy::Caddy.is_installed() {
        // Caddy 2.6 also aborts the probe `/staff/keys%20`.
        let lines = ["abort /staff/keys", "reverse_proxy 10.0.0.5:80"].map(directive::line);
        let site = directive::block(format!("http://a.test:{PORT_TEMPLATE}"), lines.to_vec());
        let file = GeneratedConfig::new(SourceProxy::Caddy, 1, 0).with_sites(vec![vec![site]]);
        search.compare(&file, "an exact path").expect("a comparison");
    }
    assert!(search.minimized_configs.is_empty(), "{}", search.summary());
    assert!(search.failures.is_empty(), "{:?}", search.failures);
}
