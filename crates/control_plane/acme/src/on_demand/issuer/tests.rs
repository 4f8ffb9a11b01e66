use std::net::Ipv4Addr;

use testkit::temp_dir::TempDir;
use testkit::upstream::{MockReply, MockUpstream, RequestLog, UpstreamSpec};
use util::unix_seconds;

use super::*;
use crate::storage::AcmeStorage;

const HOUR: Duration = Duration::from_secs(3600);

fn issuer(folder: &TempDir) -> OnDemandIssuer {
    let storage = AcmeStorage::open(&format!("{}/", folder.0.display()));
    let settings = OnDemand { names: vec!["*.example.org".to_owned()], ..OnDemand::default() };
    let disk = storage.files().expect("a folder");
    OnDemandIssuer::new("le", &settings, disk, None, None, &Rc::default()).expect("valid settings")
}

fn certificate(name: &str) -> IssuedCertificate {
    let key = rcgen::KeyPair::generate().expect("a key");
    let params = rcgen::CertificateParams::new([name.to_owned()]).expect("a name");
    let chain = params.self_signed(&key).expect("a certificate").pem();
    let info = crate::x509_and_csr::ChainInfo::from_pem(chain.as_bytes()).expect("a chain");
    IssuedCertificate { chain, key: String::new(), info, ca_host: String::new() }
}

#[tokio::test]
async fn order_delayed_beyond_handshake_wait_is_abandoned() {
    let folder = TempDir::create("acme-abandon").expect("a folder");
    let (issuer, now) = (issuer(&folder), SystemTime::now());
    let names = ["a.example.org".to_owned()];
    let _handshake = issuer.on_demand_cache.find(&names[0], Ipv4Addr::LOCALHOST.into());
    issuer.serve_waiters(&Arc::from(names[0].as_str())).await;
    assert!(!issuer.abandon_if_late(&names, now, None) && issuer.is_on_demand(&names));
    let delay = OrderDelay::rate_limited("rate limited".to_owned());
    assert!(
        issuer.abandon_if_late(&names, now + HOUR, Some(&delay)) && !issuer.is_on_demand(&names)
    );
    let refusal = issuer.on_demand_cache.denial(&names[0]).expect("a cached failure");
    let (start, end) = (unix_seconds(now), unix_seconds(now + HOUR));
    assert_eq!([start - 1, end - 1, end].map(|time| refusal.is_active(time)), [false, true, false]);
    assert!(!issuer.on_demand_cache.has_waiters(&names[0]));
}

#[tokio::test]
async fn delayed_order_stays_queued_if_an_operator_requested_it() {
    let folder = TempDir::create("acme-operator").expect("a folder");
    let issuer = issuer(&folder);
    let names = vec!["a.example.org".to_owned()];
    issuer.queue_order(names.clone(), None);
    issuer.serve_waiters(&Arc::from(names[0].as_str())).await;
    assert!(
        !issuer.abandon_if_late(&names, SystemTime::now() + HOUR, None)
            && issuer.is_on_demand(&names)
    );
}

#[tokio::test]
async fn delayed_renewals_leave_room_for_others_and_for_new_hostnames() {
    let folder = TempDir::new("acme-delayed");
    let issuer = issuer(&folder);
    let old = certificate("a.example.org");
    let room = issuer.orders.renewal_room();
    for number in 0..2000 {
        let names = vec![format!("gone{number}.example.org")];
        issuer.queue_order(names.clone(), Some(old.clone()));
        assert_eq!(issuer.orders.renewal_room(), room - 1);
        assert_eq!(issuer.delay_renewal(&names), number < room);
    }
    assert!(!issuer.orders.is_full());
}

/// Starts a DNS resolver that knows no addresses, and returns a `resolv.conf` file for it.
async fn start_empty_resolver(folder: &TempDir) -> String {
    let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await.expect("a socket");
    let address = socket.local_addr().expect("an address");
    tasks::spawn(async move {
        let mut message = [0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut message).await {
            // This flag turns a query into a response.
            message[2] |= 0x80;
            let _ = socket.send_to(&message[..length], client).await;
        }
    });
    folder.write("resolv.conf", format!("nameserver {address}\n"))
}

#[tokio::test]
async fn renewal_adds_no_hostname_that_does_not_point_here() {
    let folder = TempDir::new("acme-renewed-names");
    let reply = vec![MockReply {
        headers: vec!["Content-Type: application/json".to_owned()],
        body: Some(r#"{"names": ["shop.example", "www.shop.example"]}"#.to_owned()),
        ..MockReply::default()
    }];
    let spec = UpstreamSpec { reply, ..UpstreamSpec::default() };
    let ask = MockUpstream::start_plaintext(spec, &RequestLog::default()).expect("an endpoint");
    let mut issuer = issuer(&folder);
    let url = format!("http://{}/ask", ask.address());
    issuer.permission_client = Some(PermissionClient::new(&url).expect("a URL"));
    let resolv_conf = start_empty_resolver(&folder).await;
    let state = tokio::sync::watch::Sender::default().subscribe();
    issuer.preflight = Some(DomainPreflight::new(std::path::Path::new(&resolv_conf), state));

    issuer.renew(DomainHash::from_domain("shop.example"), certificate("shop.example")).await;
    let (orders, replaced) = issuer.orders.pending_orders();
    assert_eq!(orders[0].names, ["shop.example"]);
    assert_eq!((ask.request_count(), replaced.len()), (1, 1));
}

#[tokio::test]
async fn renewal_drops_hostnames_only_if_the_ask_endpoint_sends_a_list() {
    for (body, expected) in [
        (r#"{"names": ["shop.example"]}"#, &["shop.example"][..]),
        ("{}", &["shop.example", "gone.example"][..]),
    ] {
        let folder = TempDir::new("acme-dropped-names");
        let reply = vec![MockReply {
            headers: vec!["Content-Type: application/json".to_owned()],
            body: Some(body.to_owned()),
            ..MockReply::default()
        }];
        let spec = UpstreamSpec { reply, ..UpstreamSpec::default() };
        let ask = MockUpstream::start_plaintext(spec, &RequestLog::default()).expect("an endpoint");
        let mut issuer = issuer(&folder);
        let url = format!("http://{}/ask", ask.address());
        issuer.permission_client = Some(PermissionClient::new(&url).expect("a URL"));
        let mut old = certificate("shop.example");
        old.info.names.push("gone.example".to_owned());

        issuer.renew(DomainHash::from_domain("shop.example"), old).await;
        assert_eq!(issuer.orders.pending_orders().0[0].names, expected, "{body}");
    }
}
