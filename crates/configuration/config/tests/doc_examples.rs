//! Checks that every configuration example under docs/ decodes without findings.

use std::fs;
use std::path::Path;

use config::decode::decode;
use config::decode_dynamic::decode_dynamic;
use config::diagnostic::Diagnostic;
use config::parse::{FileFormat, parse};
use config::static_config::StaticConfiguration;

#[test]
fn yaml_examples_in_docs_decode_without_diagnostics() {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs");
    let mut count = 0;
    let folders = [docs.join("reference"), docs];
    for entry in folders.iter().flat_map(|it| fs::read_dir(it).expect("a folder of pages")) {
        let path = entry.expect("a page").path();
        // The reference has its own tests: its examples are values.
        if path.extension().is_none_or(|it| it != "md") || path.ends_with("reference.md") {
            continue;
        }
        // The tests of the chart render its values, and a playbook is no configuration.
        if ["helm.md", "helm-values.md", "ansible.md"].iter().any(|it| path.ends_with(it)) {
            continue;
        }
        let page = fs::read_to_string(&path).expect("a page is text");
        for example in page.split("```yaml\n").skip(1) {
            let (example, _) = example.split_once("```").expect("an example ends");
            let findings = findings(example);
            assert!(findings.is_empty(), "{}:\n{example}\n{findings:#?}", path.display());
            count += 1;
        }
    }
    assert!(count > 20, "only {count} examples were found");
}

fn findings(example: &str) -> Vec<Diagnostic> {
    let root = match parse(example, "example.yml", FileFormat::Yaml) {
        Ok(root) => root,
        Err(error) => return vec![error.into()],
    };
    // The steps of a workflow, Compose files and manifests are no configuration.
    let is_other = |key: &str| root.child(key).is_some();
    if example.contains("\n- ") || ["services", "apiVersion", "metadata"].into_iter().any(is_other)
    {
        return Vec::new();
    }
    if ["http", "tcp", "udp", "tls"].iter().any(|section| root.child(section).is_some()) {
        return decode_dynamic(root).diagnostics;
    }
    decode::<StaticConfiguration>(&root, None, "").diagnostics
}
