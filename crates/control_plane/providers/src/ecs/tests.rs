//! Tests with responses from the AWS documentation.

use super::*;

fn task(container: &Value) -> Task {
    serde_json::from_value(json!({
        "taskArn": "arn:task/1", "taskDefinitionArn": "arn:definition/1", "group": "service:shop",
        "lastStatus": "RUNNING", "containers": [container],
    }))
    .expect("a task")
}

fn definition() -> Definition {
    serde_json::from_value(json!({"containerDefinitions": [{
        "name": "web", "dockerLabels": {"traefik.enable": "true"},
        "portMappings": [{"containerPort": 80, "hostPort": 80, "protocol": "tcp"}],
    }]}))
    .expect("a definition")
}

/// Expects the address for the port that labels name.
fn check(container: &Value, machine: Option<&str>, port: Option<u16>, expected: &str) {
    let machine = machine.map(str::to_owned);
    let instances = task(container).into_instances(&definition(), machine.as_ref());
    assert_eq!(instances[0].name, "service-shop-web");
    let found = instances[0].resolve(PortProtocol::Tcp, port).expect("an address");
    assert_eq!(found, [expected]);
}

#[test]
fn task_address_comes_from_interface_or_host_port_binding() {
    let own = json!({"name": "web", "networkInterfaces": [{"privateIpv4Address": "10.0.0.9"}]});
    check(&own, None, None, "10.0.0.9:80");
    check(&own, None, Some(81), "10.0.0.9:81");
    let of_ipv6 = json!({"name": "web", "networkInterfaces": [{"ipv6Address": "2001:db8::9"}]});
    check(&of_ipv6, None, None, "[2001:db8::9]:80");
    let bound = json!({"name": "web", "networkBindings": [
        {"containerPort": 80, "hostPort": 32768, "protocol": "tcp"},
    ]});
    check(&bound, Some("10.0.0.1"), None, "10.0.0.1:32768");
    check(&bound, Some("10.0.0.1"), Some(80), "10.0.0.1:32768");
}

#[test]
fn unhealthy_awsvpc_task_takes_traffic_only_as_a_last_resort() {
    let awsvpc = json!({"name": "web", "networkInterfaces": [{"privateIpv4Address": "10.0.0.9"}]});
    let bridge = json!({"name": "web"});
    let check = |container: &Value, healths: &[&str], healthy_only: bool, expected: &[&str]| {
        let with = |health: &&str| Task { health_status: (*health).to_owned(), ..task(container) };
        let mut tasks: Vec<Task> = healths.iter().map(with).collect();
        retain_serving_tasks(&mut tasks, healthy_only);
        assert_eq!(Vec::from_iter(tasks.iter().map(|it| it.health_status.as_str())), expected);
    };
    let all = ["HEALTHY", "UNKNOWN", "UNHEALTHY"];
    check(&awsvpc, &all, false, &["HEALTHY", "UNKNOWN"]);
    check(&awsvpc, &all, true, &["HEALTHY"]);
    check(&bridge, &all, false, &all);
    check(&awsvpc, &["UNHEALTHY"], false, &["UNHEALTHY"]);
    check(&awsvpc, &["UNHEALTHY"], true, &[]);
}

#[test]
fn ec2_private_ips_are_parsed() {
    let xml = "<item><instanceId>i-1</instanceId><privateIpAddress>10.0.0.1</privateIpAddress>\
               </item><item><instanceId>i-2</instanceId></item>";
    let expected = HashMap::from([("i-1".to_owned(), "10.0.0.1".to_owned())]);
    assert_eq!(parse_private_addresses(xml), expected);
}
