//! Certificates for tailnet domains, obtained from the local Tailscale daemon.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use clients::{HttpClientOptions, OutboundHttpClient};
use config::Diagnostic;
use config::decode_dynamic::DecodedConfig;
use config::dynamic::CertificateAndStores;
use config::static_config::{Acme, StaticConfiguration};
use control::ControlPlaneState;
use http::Request;
use http::header::HOST;
use provider_api::{
    ConfigFragment, Provider, ProviderContext, ProviderFuture, ProviderSignal,
    UnmergedProviderConfig,
};
use tokio::sync::watch;

use crate::required_domains;
use crate::x509_and_csr::ChainInfo;

/// Obtains the certificates of all `tailscale` resolvers.
pub struct TailscaleProvider {
    resolvers: Vec<String>,
    socket: PathBuf,
    state: watch::Receiver<Arc<ControlPlaneState>>,
}

impl TailscaleProvider {
    /// Creates the provider, if any resolver uses Tailscale.
    pub fn new(
        configuration: &StaticConfiguration,
        state: watch::Receiver<Arc<ControlPlaneState>>,
    ) -> Option<Self> {
        let resolvers = configuration.certificates_resolvers.iter();
        let resolvers = resolvers.filter(|(_, resolver)| resolver.tailscale.is_some());
        let resolvers: Vec<String> = resolvers.map(|(name, _)| name.clone()).collect();
        let socket = PathBuf::from("/var/run/tailscale/tailscaled.sock");
        (!resolvers.is_empty()).then_some(Self { resolvers, socket, state })
    }
}

impl PartialEq for TailscaleProvider {
    fn eq(&self, other: &Self) -> bool {
        self.resolvers == other.resolvers
    }
}

impl Provider for TailscaleProvider {
    fn name(&self) -> Arc<str> {
        "tailscale".into()
    }

    fn provides_routers(&self) -> bool {
        false
    }

    fn run(&self, mut context: ProviderContext) -> ProviderFuture<'_> {
        Box::pin(async move {
            let mut state = self.state.clone();
            let mut cached = BTreeMap::new();
            loop {
                let current = Arc::clone(&state.borrow_and_update());
                let (names, mut findings) = self.required_domains(&current);
                let problem = refresh_certificates(&self.socket, &names, &mut cached).await;
                let is_away = problem.is_some();
                findings.extend(problem);
                context.publish(build_config(&cached, findings));
                let pause = if is_away { RETRY_DELAY } else { SCAN_INTERVAL };
                tokio::select! {
                    signal = context.next_signal() => if signal == ProviderSignal::Stop { return Ok(()) },
                    changed = state.changed() => if changed.is_err() { return Ok(()) },
                    () = tokio::time::sleep(pause) => {}
                }
            }
        })
    }
}

impl TailscaleProvider {
    /// Returns the domains that routers need, and findings for those that Tailscale cannot provide.
    fn required_domains(&self, state: &ControlPlaneState) -> (BTreeSet<String>, Vec<Diagnostic>) {
        let (mut names, mut findings) = (BTreeSet::new(), Vec::new());
        for resolver in &self.resolvers {
            for wanted in required_domains::for_resolver(&state.runtime, resolver, &Acme::default())
            {
                let (found, by) = match wanted {
                    Ok(wanted) => (wanted.names, wanted.requester),
                    Err(message) => {
                        findings.push(Diagnostic::error("certificate-not-ordered", message));
                        continue;
                    }
                };
                for name in found {
                    if name.ends_with(".ts.net") {
                        names.insert(name);
                        continue;
                    }
                    let message =
                        format!("{by} requests a certificate for {name:?} from Tailscale");
                    let finding = Diagnostic::error("certificate-not-ordered", message);
                    findings.push(finding.with_hint(
                        "Tailscale issues certificates only for domains that end with .ts.net",
                    ));
                }
            }
        }
        (names, findings)
    }
}

/// Fetches missing and expiring certificates, and evicts unneeded ones. Returns the last error.
async fn refresh_certificates(
    socket: &Path,
    names: &BTreeSet<String>,
    cached: &mut BTreeMap<String, (String, SystemTime)>,
) -> Option<Diagnostic> {
    cached.retain(|name, _| names.contains(name));
    let mut problem = None;
    for name in names {
        let is_good = |(_, end): &(String, SystemTime)| *end > SystemTime::now() + RENEW_BEFORE;
        if cached.get(name).is_some_and(is_good) {
            continue;
        }
        match fetch_certificate(socket, name).await {
            Ok((pem, end)) => {
                tracing::info!("obtained the certificate for {name} from Tailscale");
                cached.insert(name.clone(), (pem, end));
            }
            Err(error) => {
                let message = format!("no certificate for {name} from Tailscale: {error}");
                let finding = Diagnostic::error("certificate-not-ordered", message);
                let hint =
                    "give Ferrovia access to the daemon's socket, and enable HTTPS in Tailscale";
                problem = Some(finding.with_hint(hint));
            }
        }
    }
    problem
}

/// Fetches key and chain, which arrive in one PEM text with the key first.
async fn fetch_certificate(socket: &Path, name: &str) -> Result<(String, SystemTime), String> {
    let answer = async {
        let url = format!("unix://{}", socket.display()).parse()?;
        // The daemon may have to order the certificate first.
        let client = OutboundHttpClient::new(
            url,
            HttpClientOptions { timeout: ORDER_TIMEOUT, ..HttpClientOptions::default() },
        );
        let request = Request::get(format!("/localapi/v0/cert/{name}?type=pair"));
        let request = request.header(HOST, "local-tailscaled.sock").body("")?;
        client.send(request).await?.error_for_status()
    };
    let response = answer.await.map_err(|error: clients::HttpRequestError| error.to_string())?;
    let pem = String::from_utf8_lossy(&response.body).into_owned();
    let info = ChainInfo::from_pem(pem.as_bytes()).ok_or("the response has no certificate")?;
    Ok((pem, info.not_after))
}

fn build_config(
    cached: &BTreeMap<String, (String, SystemTime)>,
    diagnostics: Vec<Diagnostic>,
) -> UnmergedProviderConfig {
    let certificate = |(pem, _): &(String, SystemTime)| CertificateAndStores {
        cert_file: pem.clone(),
        key_file: pem.clone(),
        stores: Vec::new(),
    };
    let mut content = DecodedConfig::default();
    content.configuration.tls.certificates = cached.values().map(certificate).collect();
    let source = ConfigFragment { name: "tailscale".into(), content: Ok(Arc::new(content)) };
    UnmergedProviderConfig {
        sources: vec![source],
        diagnostics,
        ..UnmergedProviderConfig::default()
    }
}

const RETRY_DELAY: Duration = Duration::from_secs(60);
const SCAN_INTERVAL: Duration = Duration::from_secs(60 * 60);
const ORDER_TIMEOUT: Duration = Duration::from_secs(120);
/// Tailscale renews certificates when a third of their lifetime is left.
const RENEW_BEFORE: Duration = Duration::from_secs(14 * 24 * 60 * 60);

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::os::unix::net::UnixListener;

    use rcgen::{CertificateParams, KeyPair, date_time_ymd};
    use testkit::temp_dir::TempDir;

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn certificate_is_fetched_once_per_domain_and_cached() {
        let directory = TempDir::create("tailscale").expect("a folder");
        let socket = directory.0.join("sock");
        let listener = UnixListener::bind(&socket).expect("a socket");
        let key = KeyPair::generate().expect("a key");
        let mut params = CertificateParams::new(["a.b.ts.net".to_owned()]).expect("a name");
        params.not_after = date_time_ymd(2099, 1, 1);
        let pem = key.serialize_pem() + &params.self_signed(&key).expect("a certificate").pem();
        let body = pem.clone();
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().expect("a connection");
            let mut head = vec![0; 1000];
            let length = stream.read(&mut head).expect("a request");
            write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len())
                .expect("an answer");
            String::from_utf8_lossy(&head[..length]).into_owned()
        });
        let names = BTreeSet::from(["a.b.ts.net".to_owned()]);
        let mut cached = BTreeMap::new();
        assert_eq!(refresh_certificates(&socket, &names, &mut cached).await, None);
        let request = server.join().expect("no panic").to_lowercase();
        assert!(request.starts_with("get /localapi/v0/cert/a.b.ts.net?type=pair "), "{request}");
        assert!(request.contains("host: local-tailscaled.sock"), "{request}");
        assert_eq!(cached["a.b.ts.net"].0, pem);
        // Nobody answers any more, and nobody is asked.
        assert_eq!(refresh_certificates(&socket, &names, &mut cached).await, None);
        let other = BTreeSet::from(["c.b.ts.net".to_owned()]);
        assert!(
            refresh_certificates(&directory.0.join("none"), &other, &mut cached).await.is_some()
        );
        assert!(cached.is_empty());
    }
}
