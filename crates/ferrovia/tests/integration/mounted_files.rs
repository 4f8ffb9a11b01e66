//! Files that are mounted one by one into the file provider's directory.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::process::Command;

use testkit::wait::eventually;

use crate::binary::start_proxy;
use crate::namespaces;

#[test]
fn mounted_file_gets_its_own_watch() {
    namespaces::run_test(module_path!(), "edit_mounted_file");
}

#[test]
#[ignore = "runs in its own namespaces"]
fn edit_mounted_file() {
    let routes = |name: &str| {
        format!("http:\n  routers:\n    {name}: {{rule: Host(`{name}`), service: noop@internal}}\n")
    };
    run(Command::new("ip").args(["link", "set", "lo", "up"]));
    let proxy = start_proxy(&routes("r"));
    let outside = proxy.directory().write("outside.yml", routes("old"));
    let inside = proxy.dynamic_dir().join("mounted.yml");
    fs::write(&inside, "").expect("a mount point");
    run(Command::new("mount").args(["--bind", &outside]).arg(&inside));
    // Mounting causes no event.
    proxy.replace_file("second.yml", &routes("second"));

    // Polling finds the edit too, so only the watch proves that it applies at once.
    let watch = format!(" ino:{:x} ", fs::metadata(&outside).expect("a file").ino());
    eventually("the file is watched", || {
        let descriptors = fs::read_dir(format!("/proc/{}/fdinfo", proxy.id())).expect("a process");
        descriptors
            .flatten()
            .flat_map(|it| fs::read_to_string(it.path()))
            .any(|it| it.contains(&watch))
    });
    fs::write(&outside, routes("new")).expect("an edit");
    proxy.wait_for_response("new", "418");
    run(Command::new("umount").arg("--lazy").arg(&inside));
}

fn run(command: &mut Command) {
    assert!(command.status().is_ok_and(|status| status.success()), "{command:?}");
}
