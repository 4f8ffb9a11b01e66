//! Upstream certificates, verified with the system's trust store.

use testkit::certificates::TestPki;
use testkit::temp_dir::TempDir;
use testkit::upstream::{MockUpstream, RequestLog, UpstreamSpec};

use crate::binary::ferrovia;

#[test]
fn leaf_certificate_in_ssl_cert_file_is_trusted_only_for_its_own_hostname() {
    let directory = TempDir::new("test");
    let mut pki = TestPki::new(&directory);
    let spec = UpstreamSpec { tls: Some("a.test".to_owned()), ..UpstreamSpec::default() };
    let app = MockUpstream::start(spec, &mut pki, &RequestLog::default()).expect("an upstream");
    for (listed, name, status) in
        [("a.test", "a.test", "200"), ("a.test", "b.test", "500"), ("b.test", "a.test", "500")]
    {
        let routes = format!(
            "http: {{routers: {{r: {{rule: 'Path(`/`)', service: s}}}}, \
             serversTransports: {{t: {{serverName: {name}}}}}, services: {{s: {{loadBalancer: \
             {{serversTransport: t, servers: [{{url: 'https://{}'}}]}}}}}}}}",
            app.address()
        );
        let file = &pki.issue(listed).expect("a certificate").certificate_path;
        let proxy = ferrovia().env("SSL_CERT_FILE", file).routes(&routes).start();
        assert_eq!(proxy.get("a.test", "/").0, status, "{listed} for {name}");
    }
}
