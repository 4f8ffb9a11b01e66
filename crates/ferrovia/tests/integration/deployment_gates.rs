//! The commands with which a script gates a change: `check`, `diff` and `reload --strict`.

use std::fs;
use std::path::Path;

use serde_json::json;
use testkit::temp_dir::TempDir;

use crate::binary::{ferrovia, isolated_ferrovia_command};

const STATIC: &str = "entryPoints: {web: {address: ':80'}}\nproviders: {file: {directory: live}}\n";
const COMMON: &str = "http: {middlewares: {staff: {ipAllowList: {sourceRange: [10.0.0.0/8]}}}}";
const WIKI: &str = "\
http:
  routers:
    wiki: {rule: Host(`wiki.test`), service: wiki, middlewares: [staff]}
  services:
    wiki: {loadBalancer: {servers: [{url: 'http://10.0.0.1'}]}}
";

/// Runs a command in a directory, and expects an exit code and parts of the output.
#[track_caller]
fn run(directory: &Path, line: &str, code: i32, texts: &[&str]) {
    let mut command = isolated_ferrovia_command();
    let output = command.args(line.split(' ')).current_dir(directory).output();
    let output = output.expect("the program runs");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(code), "{line}\n{text}");
    for part in texts {
        assert!(text.contains(part), "{line}: no {part:?} in\n{text}");
    }
}

/// Runs a command beside an installation of `WIKI` and `COMMON`, with further files.
#[track_caller]
fn check(files: &[(&str, &str)], line: &str, code: i32, texts: &[&str]) {
    let installed =
        [("ferrovia.yml", STATIC), ("live/common.yml", COMMON), ("live/wiki.yml", WIKI)];
    let directory = TempDir::with_files("gates", &[&installed[..], files].concat());
    run(directory.path(), &format!("{line} --configFile=ferrovia.yml"), code, texts);
}

#[test]
fn candidate_is_checked_among_the_other_files() {
    let (moved, typo) = (WIKI.replace("10.0.0.1", "10.0.0.2"), WIKI.replace("staff", "staf"));
    for name in ["wiki.yml", "new.yml", ".source.yml", "source", "live/wiki.yml.new"] {
        let line = format!("check --strict {name}");
        check(&[(name, &moved)], &line, 0, &["in place of live/wiki.yml", "1 router"]);
        check(&[(name, &typo)], &line, 1, &[&format!("{name}:3:"), "\"staf@file\""]);
    }
}

#[test]
fn candidate_that_breaks_another_file_fails() {
    let renamed = COMMON.replace("staff", "office");
    check(&[("common.yml", &renamed)], "check common.yml", 1, &["live/wiki.yml:3:"]);
    check(&[("x", &renamed)], "check --replaces=live/common.yml x", 1, &["live/wiki.yml:3:"]);
    check(&[("x", "")], "check --replaces=common.yml x", 1, &["live/wiki.yml:3:"]);
}

#[test]
fn copy_for_another_site_is_a_new_file() {
    let copy = WIKI.replace("wiki.test", "blog.test");
    check(&[("blog.yml", &copy)], "check --strict blog.yml", 1, &["a new file", "duplicate-name"]);
    check(&[("x", &copy)], "check --strict --replaces=live/blog.yml x", 1, &["duplicate-name"]);
    check(&[("blog.yml", &copy)], "check --strict --replaces=wiki.yml blog.yml", 0, &[]);
    let blog = WIKI.replace("wiki", "blog");
    check(&[("blog.yml", &blog)], "check --strict blog.yml", 0, &["a new file", "2 routers"]);
}

#[test]
fn replaced_path_must_be_one_that_the_provider_reads() {
    for target in ["/elsewhere/wiki.yml", "live/wiki.txt", "../wiki.yml"] {
        check(&[("x", WIKI)], &format!("check --replaces={target} x"), 1, &["does not read"]);
    }
    check(&[], "check --replaces=wiki.yml", 1, &["exactly one file"]);
    check(&[], "check --replaces=wiki.yml missing", 1, &["No such file"]);
}

#[test]
fn candidate_directory_must_be_complete() {
    check(&[("new/wiki.yml", WIKI)], "check new", 1, &["\"staff@file\" does not exist"]);
    check(&[("new/wiki.yml", WIKI), ("new/all.yml", COMMON)], "check --strict new", 0, &[]);
}

#[test]
fn part_of_the_directory_is_checked_among_the_rest() {
    let blog = WIKI.replace("wiki", "blog");
    let files = [("team/blog.yml", &*blog), ("live/team/blog.yml", &*blog)];
    check(&files[..1], "check --strict team", 0, &["a new file"]);
    check(&files, "check --strict team", 0, &["in place of live/team/blog.yml"]);
    check(&[("team/blog.yml", &blog.replace("staff", "staf"))], "check team", 1, &["staf@file"]);
    let elsewhere = TempDir::with_files("gates", &[("ferrovia.yml", STATIC), files[0]]);
    run(elsewhere.path(), "check --configFile=ferrovia.yml team", 0, &["not checked"]);
}

#[test]
fn namesake_in_another_subdirectory_is_not_replaced() {
    let [blog, shop] = ["blog", "shop"].map(|name| WIKI.replace("wiki", name));
    let files = [("live/blog/site.yml", &*blog), ("shop/site.yml", &*shop), ("site.yml", &*blog)];
    check(&files, "check --strict shop/site.yml", 0, &["a new file", "3 routers"]);
    check(&files, "check --strict site.yml", 0, &["in place of live/blog/site.yml"]);
}

#[test]
fn errors_that_other_files_already_have_do_not_block_a_candidate() {
    let moved = WIKI.replace("10.0.0.1", "10.0.0.2");
    let misspelled = WIKI.replace("wiki", "blog").replace("staff", "staf");
    for broken in ["http: [", &misspelled] {
        let files = [("live/blog.yml", broken), ("wiki.yml", &moved)];
        check(&files, "check --strict wiki.yml", 0, &["left out 1 finding"]);
        check(&files, "check wiki.yml live/blog.yml", 1, &["live/blog.yml:"]);
        check(&files, "diff live/wiki.yml wiki.yml", 1, &["loadBalancer.servers"]);
        check(&[files[0], ("blog.yml", broken)], "check blog.yml", 1, &["error: blog.yml:"]);
    }
}

#[test]
fn repair_of_a_file_must_keep_what_other_files_use() {
    let repair = |text: &str, code: i32, expected: &str| {
        let installed = [("ferrovia.yml", STATIC), ("live/wiki.yml", WIKI)];
        let broken = [("live/common.yml", "http: ["), ("live/blog.yml", "http: [")];
        let files = [&installed[..], &broken, &[("common.yml", text)]].concat();
        let directory = TempDir::with_files("gates", &files);
        run(directory.path(), "check --configFile=ferrovia.yml common.yml", code, &[expected]);
    };
    repair(COMMON, 0, "left out 1 finding");
    repair(&COMMON.replace("staff", "office"), 1, "live/wiki.yml:3:");
}

#[test]
fn unreachable_provider_hides_nothing_if_nothing_has_changed() {
    let docker = STATIC.replace("{file:", "{docker: {endpoint: 'unix://absent.sock'}, file:");
    let wider = COMMON.replace("10.0.0.0/8", "0.0.0.0/0");
    let files = [("ferrovia.yml", &*docker), ("live/common.yml", COMMON), ("new.yml", &*wider)];
    let directory = TempDir::with_files("gates", &[&files[..], &[("same.yml", COMMON)]].concat());
    let diff = |operands: &str, code: i32| {
        run(directory.path(), &format!("diff {operands}"), code, &["absent.sock"]);
    };
    diff("ferrovia.yml ferrovia.yml", 0);
    diff("--configFile=ferrovia.yml live/common.yml same.yml", 0);
    // A container may use the middleware.
    diff("--configFile=ferrovia.yml live/common.yml new.yml", 2);
}

#[test]
fn diff_compares_files_among_the_others() {
    let moved = WIKI.replace("10.0.0.1", "10.0.0.2");
    let files = [("old.yml", WIKI), ("new.yml", &*moved)];
    check(&files, "diff live/wiki.yml new.yml", 1, &["loadBalancer.servers"]);
    check(&files, "diff new.yml live/wiki.yml", 1, &["loadBalancer.servers"]);
    check(&files, "diff old.yml new.yml", 1, &["loadBalancer.servers"]);
    check(&files, "diff live/wiki.yml old.yml", 0, &["no requests are affected"]);
    let wider = COMMON.replace("10.0.0.0/8", "0.0.0.0/0");
    check(&[("new.yml", &wider)], "diff live/common.yml new.yml", 1, &["wiki.test"]);
    let blog = WIKI.replace("wiki", "blog");
    check(&[("blog.yml", &blog)], "diff /dev/null blog.yml", 1, &["Newly served", "blog.test"]);
}

#[test]
fn diff_does_not_call_equal_what_it_could_not_build() {
    let broken = WIKI.replace("staff", "staf");
    let moved = broken.replace("10.0.0.1", "10.0.0.2");
    let files = [("old.yml", &*broken), ("new.yml", &*moved)];
    check(&files, "diff old.yml new.yml", 2, &["cannot compare", "staf@file"]);
    check(&files, "diff --json old.yml old.yml", 2, &["cannot compare"]);
    // An error in another site does not matter, unless the change may concern that site.
    let blog = broken.replace("wiki", "blog");
    check(&[("live/blog.yml", &blog), ("new.yml", WIKI)], "diff live/wiki.yml new.yml", 0, &[]);
}

#[test]
fn strict_reload_fails_while_a_file_is_rejected() {
    let good = "http: {routers: {r: {rule: Host(`a.test`), service: noop@internal}}}";
    let settings = json!({"providers": {"file": {"watch": false}}});
    let proxy = ferrovia().with_data_dir().settings(settings).routes(good).start();
    let reload = |text: &str, flag: &str, code: i32| {
        fs::write(proxy.dynamic_dir().join("r.yml"), text).expect("a file");
        let line = format!("reload{flag} --configFile={}", proxy.static_file().display());
        run(proxy.directory().path(), &line, code, &[]);
    };
    reload("http: [", " --strict", 1);
    reload("http: [", "", 0);
    reload("", " --strict", 1);
    reload(&good.replace("noop@internal", "nope"), " --strict", 1);
    reload(&good.replace("a.test", "b.test"), " --strict", 0);
    assert_eq!(proxy.get("b.test", "/").0, "418");
}

#[test]
fn keys_of_other_proxies_name_their_equivalent() {
    let hint = |key: &str, option: &str| {
        let file = WIKI.replace("loadBalancer: {", &format!("loadBalancer: {{{key}: 3, "));
        check(&[("wiki.yml", &file)], "check --strict wiki.yml", 1, &[option]);
    };
    hint("timeout", "forwardingTimeouts");
    hint("retries", "loadBalancer.connectRetries");
    hint("balance", "loadBalancer.strategy");
}
