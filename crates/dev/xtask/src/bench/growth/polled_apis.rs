//! Sources that list everything again for each change: HTTP, Swarm, Nomad, Rancher and ECS.

use anyhow::Result;
use serde_json::{Value, json};

use super::sites::{Site, Sites};
use super::sources::RunningSource;
use super::versioned_server::{Request, VersionedServer};
use crate::proxy_fixture::ProxyFixture;

pub(super) fn start_http(_: &ProxyFixture, sites: Sites) -> Result<RunningSource<'_>> {
    let server = VersionedServer::start(|_| true, move |_, version| Some(sites.document(version)))?;
    let settings = json!({"endpoint": server.url(), "pollInterval": "1s", "pollTimeout": "5m"});
    Ok(server.into_source(settings))
}

pub(super) fn start_swarm(_: &ProxyFixture, sites: Sites) -> Result<RunningSource<'_>> {
    let starts_poll = |request: &Request| request.path().ends_with("/services");
    let server = VersionedServer::start(starts_poll, move |request, version| {
        // The path may begin with an API version.
        match request.path().rsplit('/').next()? {
            "services" => Some(sites.all(version).map(swarm_service).collect()),
            "tasks" => Some(sites.all(version).map(swarm_task).collect()),
            _ => None,
        }
    })?;
    let settings = json!({"endpoint": format!("tcp://{}", server.address)});
    Ok(server.into_source(settings))
}

fn swarm_service(site: Site) -> Value {
    let spec = json!({"Name": site.name, "Labels": site.label_object()});
    json!({"ID": site.name, "CreatedAt": "2026-12-01T10:00:00Z", "Spec": spec})
}

fn swarm_task(site: Site) -> Value {
    let addresses = [format!("{}/8", site.upstream.ip())];
    json!({
        "ID": format!("{}-task", site.name),
        "ServiceID": site.name,
        "Status": {"State": "running"},
        "NetworksAttachments": [{"Network": {"Spec": {"Name": "front"}}, "Addresses": addresses}],
    })
}

pub(super) fn start_nomad(_: &ProxyFixture, sites: Sites) -> Result<RunningSource<'_>> {
    let server = VersionedServer::start(Request::has_index, move |request, version| {
        if request.path() == "/v1/services" {
            let summary = |site: Site| json!({"ServiceName": site.name, "Tags": site.tags()});
            return Some(json!([{"Services": Value::from_iter(sites.all(version).map(summary))}]));
        }
        let number = request.path().strip_prefix("/v1/service/site-")?.parse().ok()?;
        let site = sites.site(number, version);
        Some(json!([{
            "ID": site.name, "ServiceName": site.name, "Tags": site.tags(),
            "Address": site.upstream.ip(), "Port": site.upstream.port(),
        }]))
    })?;
    let settings = json!({"endpoint": {"address": server.url()}});
    Ok(server.into_source(settings))
}

pub(super) fn start_rancher(_: &ProxyFixture, sites: Sites) -> Result<RunningSource<'_>> {
    let is_long_poll = |request: &Request| request.target.contains("wait=true");
    let server = VersionedServer::start(is_long_poll, move |request, version| {
        Some(match request.path() {
            "/latest/version" => version.to_string().into(),
            _ => sites.all(version).map(rancher_stack).collect(),
        })
    })?;
    let settings = json!({"endpoint": server.url(), "refreshSeconds": 300});
    Ok(server.into_source(settings))
}

fn rancher_stack(site: Site) -> Value {
    let container =
        json!({"primary_ip": site.upstream.ip(), "state": "running", "health_state": "healthy"});
    let service = json!({"name": "web", "labels": site.label_object(), "containers": [container]});
    json!({"name": site.name, "services": [service]})
}

pub(super) fn start_ecs(_: &ProxyFixture, sites: Sites) -> Result<RunningSource<'_>> {
    let starts_poll = |request: &Request| ecs_operation(request) == Some("ListTasks");
    let server = VersionedServer::start(starts_poll, move |request, version| {
        // An ARN of a task or a definition is `<number>/<version>`.
        let site = |arn: &Value| {
            let (number, version) = arn.as_str()?.split_once('/')?;
            Some(sites.site(number.parse().ok()?, version.parse().ok()?))
        };
        match ecs_operation(request)? {
            "ListTasks" => {
                let unchanged = sites.unchanging().map(|site| format!("{}/0", site.number));
                let arns = Value::from_iter(unchanged.chain([format!("0/{version}")]));
                Some(json!({"taskArns": arns}))
            }
            "DescribeTasks" => {
                let arns = request.body["tasks"].as_array()?.iter();
                let tasks = arns.filter_map(|arn| Some(ecs_task(arn, &site(arn)?)));
                Some(json!({"tasks": Value::from_iter(tasks)}))
            }
            "DescribeTaskDefinition" => {
                let labels = site(&request.body["taskDefinition"])?.label_object();
                let container = json!({"name": "web", "dockerLabels": labels});
                Some(json!({"taskDefinition": {"containerDefinitions": [container]}}))
            }
            _ => None,
        }
    })?;
    let environment = vec![("AWS_ENDPOINT_URL", server.url())];
    let settings = json!({
        "region": "test", "accessKeyID": "test", "secretAccessKey": "test", "refreshSeconds": 1,
    });
    Ok(RunningSource { environment, ..server.into_source(settings) })
}

fn ecs_operation(request: &Request) -> Option<&str> {
    request.head.header("x-amz-target")?.rsplit('.').next()
}

fn ecs_task(arn: &Value, site: &Site) -> Value {
    let interface = json!({"privateIpv4Address": site.upstream.ip()});
    json!({
        "taskArn": arn, "taskDefinitionArn": arn, "group": site.name, "lastStatus": "RUNNING",
        "containers": [{"name": "web", "networkInterfaces": [interface]}],
    })
}
