//! Tests with responses from Nomad's documentation.

use serde_json::json;

use super::*;

#[test]
fn registration_converts_to_service_instance() {
    let registration: Registration = serde_json::from_value(json!({
        "ID": "_nomad-task-1", "ServiceName": "web", "Namespace": "default", "Tags": ["a"],
        "Address": "10.0.0.1", "Port": 29702, "CreateIndex": 26, "JobID": "shop",
    }))
    .expect("a registration");
    let server = HostAndPort { host: "10.0.0.1".to_owned(), port: 29702 };
    let expected = ServiceInstance {
        id: "_nomad-task-1".to_owned(),
        service: "web".to_owned(),
        tags: vec!["a".to_owned()],
        server: Some(server),
    };
    assert_eq!(registration.into_instance(), expected);
}

#[test]
fn each_namespace_gets_its_own_provider() {
    let namespaces = ["default", "qa"].map(str::to_owned).into();
    let settings = Settings { namespaces, ..Settings::default() };
    let names: Vec<_> =
        NomadProvider::per_namespace(&settings).iter().map(Provider::name).collect();
    assert_eq!(names, [Arc::from("nomad-default"), Arc::from("nomad-qa")]);
}

#[test]
fn wildcard_namespace_is_rejected() {
    let settings = Settings::default();
    let refusal = NomadWatcher::new(&settings, Some("*")).err().expect("a refusal");
    assert!(refusal.message.contains("one namespace at a time"), "{}", refusal.message);
}
