//! A handshake with this process's own TLS settings, in memory.

use std::sync::{Arc, LazyLock};

use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, ConnectionCommon, ServerConnection};

use super::{HandshakeRejection, ServerConfigSelection, ServerSettings};
use crate::{ClientSettings, SessionInfo, build_client_config, session_info};

impl ServerSettings {
    /// Connects as a browser would, up to the point where it needs a client certificate. Returns
    /// the name of the options, and the session. [`crate::Certificate::validate_chain`] then has its
    /// result.
    ///
    /// # Errors
    /// The reason why the handshake failed.
    pub fn check_handshake(&self, hostname: &str) -> Result<(Arc<str>, SessionInfo), String> {
        let (name, config) = match self.select(Some(hostname), None) {
            ServerConfigSelection::Options { name, config, .. } => (name, config),
            ServerConfigSelection::Refused(HandshakeRejection::UnrecognizedName) => {
                return Err("`sniStrict` is set, and no certificate matches".to_owned());
            }
            ServerConfigSelection::Refused(_) => {
                return Err("the TLS options are invalid".to_owned());
            }
        };
        if let Some(served) = self.served_certificate(Some(hostname), None) {
            served.certificate.validate_chain();
        }
        let server_name = ServerName::try_from(hostname.to_owned()).map_err(|it| it.to_string())?;
        let mut client =
            ClientConnection::new(CLIENT.clone()?, server_name).map_err(|it| it.to_string())?;
        let mut server = ServerConnection::new(config).map_err(|it| it.to_string())?;
        while server.is_handshaking() && client.wants_write() {
            match transfer(&mut client, &mut server)
                .and_then(|()| transfer(&mut server, &mut client))
            {
                Ok(()) => {}
                Err(rustls::Error::NoCertificatesPresented) => break,
                Err(error) => return Err(error.to_string()),
            }
        }
        Ok((name, session_info(&server)))
    }
}

fn transfer<A, B>(
    from: &mut ConnectionCommon<A>,
    to: &mut ConnectionCommon<B>,
) -> Result<(), rustls::Error> {
    let failed = |error: std::io::Error| rustls::Error::General(error.to_string());
    let mut records = Vec::new();
    while from.wants_write() {
        from.write_tls(&mut records).map_err(failed)?;
    }
    let mut unread = records.as_slice();
    while !unread.is_empty() && to.read_tls(&mut unread).map_err(failed)? > 0 {
        to.process_new_packets()?;
    }
    Ok(())
}

/// Accepts any chain, which is validated once instead of in each handshake.
static CLIENT: LazyLock<Result<Arc<ClientConfig>, String>> = LazyLock::new(|| {
    let settings = ClientSettings { insecure_skip_verify: true, ..ClientSettings::default() };
    let built = build_client_config(&settings.with_alpn(&["h2", "http/1.1"]));
    let (mut config, _) = built.map_err(|error| error.to_string())?;
    Arc::make_mut(&mut config).resumption = Resumption::disabled();
    Ok(config)
});
