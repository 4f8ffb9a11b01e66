//! An emptied access list of the static configuration allows nothing, in every source.

use config::load_static::load_without_search;
use config::static_config::StaticConfiguration;
use testkit::temp_dir::TempDir;

#[test]
fn emptied_list_in_a_file_allows_nothing() {
    let yaml = "
api:
  editor:
    folder: .
    viewers: EMPTY
    hosts:
      kim: EMPTY
providers:
  docker:
    hosts:
      lab:
        endpoint: tcp://127.0.0.1:1
        hostnames: EMPTY
";
    let toml = "
api.editor = {folder = '.', viewers = EMPTY, hosts = {kim = EMPTY}}
providers.docker.hosts.lab = {endpoint = 'tcp://127.0.0.1:1', hostnames = EMPTY}
";
    let directory = TempDir::new("emptied-lists");
    let check_file = |name, text: String| {
        directory.write(name, text);
        check(&[format!("--configFile={}", directory.path().join(name).display())], &[]);
    };
    for empty in ["", "~", "[]", "{}", "''", "['']", "\n          -"] {
        check_file("static.yml", yaml.replace("EMPTY", empty));
    }
    for empty in ["[]", "{}", "''", "['']"] {
        check_file("static.toml", toml.replace("EMPTY", empty));
    }
}

#[test]
fn empty_flag_or_variable_allows_nothing() {
    let options = [
        ("api.editor.folder", "."),
        ("api.editor.viewers", ""),
        ("api.editor.hosts.kim", ""),
        ("providers.docker.hosts.lab.endpoint", "tcp://127.0.0.1:1"),
        ("providers.docker.hosts.lab.hostnames", ""),
    ];
    check(&options.map(|(name, value)| format!("--{name}={value}")), &[]);
    let variable = |name: &str| format!("FERROVIA_{}", name.replace('.', "_").to_uppercase());
    check(&[], &options.map(|(name, value)| (variable(name), value.to_owned())));
}

#[test]
fn empty_list_of_namespaces_is_not_unset() {
    let directory = TempDir::new("emptied-lists");
    let (none, shop) = (Vec::new(), vec!["shop".to_owned()]);
    for (list, expected) in
        [("[]", Some(&none)), ("''", Some(&none)), ("[shop]", Some(&shop)), ("~", None)]
    {
        let options = format!("{{crossProviderNamespaces: {list}}}");
        let text = format!(
            "providers: {{kubernetesIngress: {options}, kubernetesCRD: {options}, \
             kubernetesGateway: {options}}}"
        );
        let flag = format!("--configFile={}", directory.write("static.yml", text));
        let loaded = load_without_search(&[flag], &[]);
        let warnings = loaded.diagnostics.iter().filter(|it| it.message.contains("no namespace"));
        assert_eq!(warnings.count(), if expected == Some(&none) { 3 } else { 0 }, "{list}");
        let providers = loaded.configuration.expect("only warnings").providers;
        for decoded in [
            providers.kubernetes_ingress.expect("a provider").cross_provider_namespaces,
            providers.kubernetes_crd.expect("a provider").cross_provider_namespaces,
            providers.kubernetes_gateway.expect("a provider").cross_provider_namespaces,
        ] {
            assert_eq!(decoded.as_ref(), expected, "{list}");
        }
    }
}

#[track_caller]
fn check(flags: &[String], variables: &[(String, String)]) {
    let loaded = load_without_search(flags, variables);
    assert_eq!(loaded.diagnostics.len(), 2, "{:?}", loaded.diagnostics);
    let StaticConfiguration { api, providers, .. } = loaded.configuration.expect("only warnings");
    let editor = api.and_then(|api| api.editor).expect("the editor");
    assert!(editor.viewers.is_empty());
    assert_eq!(editor.hosts.get("kim"), Some(&Vec::new()));
    assert!(providers.docker.expect("the provider").host_groups().is_empty());
}
