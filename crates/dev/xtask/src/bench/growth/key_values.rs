//! Key-value stores: the real Redis, and mocks of Consul, etcd and ZooKeeper.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};

use anyhow::{Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use testkit::ports::ReservedPort;
use testkit::redis::RedisProcess;

use super::sites::Sites;
use super::sources::RunningSource;
use super::versioned_server::{Request, VersionedServer, Versions, listen};
use super::zookeeper_mock;
use crate::proxy_fixture::ProxyFixture;

pub(super) fn start_consul(_: &ProxyFixture, sites: Sites) -> Result<RunningSource<'_>> {
    let server = VersionedServer::start(Request::has_index, move |request, version| {
        let entry = |(key, value)| json!({"Key": key, "Value": STANDARD.encode(value)});
        let is_tree = request.target.contains("recurse");
        is_tree.then(|| all_pairs(sites, version).map(entry).collect())
    })?;
    let settings = json!({"endpoints": [server.address]});
    Ok(server.into_source(settings))
}

/// The mock refuses the watch, so the provider polls.
pub(super) fn start_etcd(_: &ProxyFixture, sites: Sites) -> Result<RunningSource<'_>> {
    let reads_tree = |request: &Request| request.body["range_end"].is_string();
    let server = VersionedServer::start(reads_tree, move |request, version| {
        if !reads_tree(request) {
            return Some(json!({}));
        }
        let entry =
            |(key, value)| json!({"key": STANDARD.encode(key), "value": STANDARD.encode(value)});
        Some(json!({"kvs": Value::from_iter(all_pairs(sites, version).map(entry))}))
    })?;
    let settings = json!({"endpoints": [server.address]});
    Ok(server.into_source(settings))
}

pub(super) fn start_zookeeper(_: &ProxyFixture, sites: Sites) -> Result<RunningSource<'_>> {
    let versions = Versions::default();
    let shared = versions.clone();
    let address = listen(move |stream| zookeeper_mock::serve(stream, sites, &shared))?;
    Ok(versions.into_source(json!({"endpoints": [address]})))
}

pub(super) fn start_redis(_: &ProxyFixture, sites: Sites) -> Result<RunningSource<'_>> {
    let options = ["--notify-keyspace-events", "KEA"];
    let redis = RedisProcess::start(ReservedPort::reserve()?.leak(), &options)?;
    set_in_redis(redis.address, &Vec::from_iter(all_pairs(sites, 0)))?;
    Ok(RunningSource::new(json!({"endpoints": [redis.address]}), move |version| {
        // The closure must own the process, not only its address.
        let redis = &redis;
        let [rule, ..] = sites.site(0, version).pairs();
        set_in_redis(redis.address, &[rule])
    }))
}

fn set_in_redis(address: SocketAddr, pairs: &[(String, String)]) -> Result<()> {
    let mut command = format!("*{}\r\n$4\r\nMSET\r\n", 1 + 2 * pairs.len());
    for word in pairs.iter().flat_map(|(key, value)| [key, value]) {
        command.push_str(&format!("${}\r\n{word}\r\n", word.len()));
    }
    let mut stream = TcpStream::connect(address)?;
    stream.write_all(command.as_bytes())?;
    let mut reply = String::new();
    BufReader::new(stream).read_line(&mut reply)?;
    ensure!(reply == "+OK\r\n", "Redis replied {reply:?}");
    Ok(())
}

fn all_pairs(sites: Sites, version: u64) -> impl Iterator<Item = (String, String)> {
    sites.all(version).flat_map(|site| site.pairs())
}
