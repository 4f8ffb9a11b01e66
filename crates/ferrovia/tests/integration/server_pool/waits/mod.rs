//! Crosses every kind of wait with every kind of edit and route.
//!
//! Each combination is a site of its own, and one reload edits them all. Two rules give the
//! expectations: a request that has waited gets what a new one gets after the edit, and a server
//! that has left gets nothing. The tests use only what operators see, so they run on any build.

mod application;
mod sites;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::Duration;

use serde_json::json;
use testkit::ports::ReservedPort;
use testkit::running_proxy::RunningProxy;
use testkit::wait::eventually_within;

use self::application::Application;
use self::sites::{Addresses, Edit, Shape, Site, Wait};
use crate::binary::ferrovia;

const PATIENCE: Duration = Duration::from_secs(60);

#[test]
fn request_in_a_queue() {
    check(Wait::Queue, Site::all_http(|_| true));
}

#[test]
fn held_request() {
    // An `nginx` service holds no request.
    check(Wait::Hold, Site::all_http(|shape| shape != Shape::Nginx));
}

#[test]
fn request_between_connect_retries() {
    check(Wait::ConnectRetries, Site::all_http(|_| true));
}

#[test]
fn request_in_the_retry_middleware() {
    check(Wait::Retry, Site::all_http(|_| true));
}

#[test]
fn request_in_a_buffer() {
    check(Wait::Buffering, Site::all_http(|_| true));
}

#[test]
fn request_in_forward_auth() {
    check(Wait::ForwardAuth, Site::all_http(|_| true));
}

#[test]
fn tcp_connection_in_a_queue() {
    check(Wait::Queue, Site::all_tcp(|_| true));
}

#[test]
fn tcp_connection_between_connect_retries() {
    // It outlasts a missing router, because that is how a container restarts.
    check(Wait::ConnectRetries, Site::all_tcp(|edit| edit != Edit::RouterRemoved));
}

fn check(wait: Wait, sites: Vec<Site>) {
    let ports = [(); 4].map(|()| ReservedPort::reserve().expect("a free port"));
    let [old, new, other, auth] = ports.each_ref().map(ReservedPort::address);
    let addresses = Addresses { old, new, other, auth };
    let _others = [Application::start("new", new), Application::start("other", other)];
    let auth = Application::start("auth", auth);
    let mut first = (wait != Wait::ConnectRetries).then(|| Application::start("old", old));
    let configuration = |is_edited| sites::configuration(&sites, wait, addresses, is_edited);
    let builder = ferrovia().settings(json!({"log": {"level": "DEBUG"}}));
    let builder = sites.iter().fold(builder, |builder, site| match &site.tcp_port {
        Some(port) => builder.entry_point(&site.name, json!({"address": port.address()})),
        None => builder,
    });
    let proxy = builder.routes(&configuration(false)).start();

    let mut clients = Vec::from_iter(sites.iter().map(|site| Client::new(&proxy, site)));
    let gate = if wait == Wait::ForwardAuth { Some(&auth) } else { first.as_ref() };
    begin_waits(wait, &proxy, &mut clients, gate);
    proxy.apply_file("r.yml", &configuration(true));
    let count = |site: &Site| first.as_ref().map_or(0, |old| old.count(&site.name));
    let mut earlier = Vec::from_iter(sites.iter().map(count));
    if wait == Wait::Hold || wait == Wait::ConnectRetries {
        first = None;
        earlier.fill(0);
    }
    let old = first.unwrap_or_else(|| Application::start("old", old));
    old.open_gate();
    auth.open_gate();
    clients.iter_mut().for_each(Client::finish_upload);

    let mut faults = Vec::new();
    for (client, earlier) in clients.iter().zip(earlier) {
        let (site, found) = (client.site, client.answer());
        if site.replaces_server && old.count(&site.name) > earlier {
            faults.push(format!("{site} reached the server that has left"));
        }
        if site.edit == Edit::Nothing && auth.count(&site.name) > 1 {
            faults.push(format!("{site} passed an unchanged middleware again"));
        }
        let fresh = Client::new(&proxy, site);
        fresh.send("", "x");
        let mut expected = fresh.answer();
        // A connection that a TCP router has taken is not handed to the HTTP routers.
        if site.tcp_port.is_some() && expected == "404" {
            expected = "no response".to_owned();
        }
        if found != expected {
            faults.push(format!("{site} got `{found}`, but a new request gets `{expected}`"));
        }
    }
    assert!(
        faults.is_empty(),
        "{} faults in {} sites:\n{}",
        faults.len(),
        sites.len(),
        faults.join("\n")
    );
}

/// Returns once each client has one request that waits. `gate` is the server that it waits for.
fn begin_waits(
    wait: Wait,
    proxy: &RunningProxy,
    clients: &mut [Client<'_>],
    gate: Option<&Application>,
) {
    let send_all = |headers| clients.iter().for_each(|client| client.send(headers, "x"));
    let await_gate = || {
        let has_arrived =
            |client: &Client<'_>| gate.is_some_and(|it| it.count(&client.site.name) > 0);
        eventually_within("all requests arrive", PATIENCE, || clients.iter().all(has_arrived));
    };
    let await_log = |text| {
        eventually_within(text, PATIENCE, || {
            let log = proxy.log();
            let lines = String::from_iter(log.lines().filter(|line| line.contains(text)));
            clients.iter().all(|client| lines.contains(&format!("{}@file", client.site.name)))
        });
    };
    match wait {
        Wait::Queue => {
            clients.iter().for_each(|it| Client::new(proxy, it.site).send("X-Gate: pass\r\n", "x"));
            await_gate();
            // The queue has one place, so the refusal of one request shows that the other waits.
            send_all("");
            send_all("");
            clients.iter().for_each(|it| assert!(!it.answer().starts_with("200"), "{}", it.site));
        }
        Wait::Hold => {
            send_all("");
            clients.iter().for_each(|it| assert!(it.answer().starts_with("200"), "{}", it.site));
            gate.expect("the old server").stop();
            send_all("");
            await_log("holding its requests");
        }
        Wait::ConnectRetries => {
            send_all("");
            await_log("refused");
        }
        Wait::Retry => {
            send_all("X-Gate: fail\r\n");
            await_gate();
        }
        Wait::ForwardAuth => {
            send_all("X-Gate: pass\r\n");
            await_gate();
        }
        Wait::Buffering => clients.iter_mut().for_each(Client::begin_upload),
    }
}

/// Sends requests to one site, each on its own connection.
struct Client<'a> {
    proxy: &'a RunningProxy,
    site: &'a Site,
    answers: (Sender<String>, Receiver<String>),
    upload: Option<TcpStream>,
}

impl<'a> Client<'a> {
    fn new(proxy: &'a RunningProxy, site: &'a Site) -> Self {
        Self { proxy, site, answers: mpsc::channel(), upload: None }
    }

    fn send(&self, headers: &str, body: &str) {
        self.read_in_background(self.write(headers, body));
    }

    /// Returns when the proxy asks for the body.
    fn begin_upload(&mut self) {
        let mut stream = self.write("Expect: 100-continue\r\n", "");
        stream.read_exact(&mut [0; "HTTP/1.1 100 Continue\r\n\r\n".len()]).expect("100 Continue");
        self.upload = Some(stream);
    }

    fn finish_upload(&mut self) {
        if let Some(mut stream) = self.upload.take() {
            stream.write_all(b"x").expect("an open connection");
            self.read_in_background(stream);
        }
    }

    /// Returns the status of the next response, and the body of a 200.
    fn answer(&self) -> String {
        self.answers.1.recv().expect("a sender")
    }

    fn write(&self, headers: &str, body: &str) -> TcpStream {
        let address = self.site.tcp_port.as_ref().map_or(self.proxy.web(), ReservedPort::address);
        let mut stream = TcpStream::connect(address).expect("a connection");
        stream.set_read_timeout(Some(PATIENCE)).expect("a socket option");
        let host = &self.site.name;
        let request = format!(
            "PUT /order HTTP/1.1\r\nHost: {host}\r\nX-Site: {host}\r\nConnection: close\r\n\
             Content-Length: 1\r\n{headers}\r\n{body}"
        );
        // A TCP router may have closed the connection already.
        let _ = stream.write_all(request.as_bytes());
        stream
    }

    fn read_in_background(&self, mut stream: TcpStream) {
        let answers = self.answers.0.clone();
        std::thread::spawn(move || {
            let mut response = String::new();
            let _ = stream.read_to_string(&mut response);
            answers.send(match response.split(' ').nth(1) {
                Some("200") => {
                    format!("200 {}", response.rsplit("\r\n").next().unwrap_or_default())
                }
                status => status.unwrap_or("no response").to_owned(),
            })
        });
    }
}
