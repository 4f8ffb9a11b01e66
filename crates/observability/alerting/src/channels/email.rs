//! Plain-text email over SMTP.

use std::error::Error;
use std::time::Duration;

use config::keyword_enums::SmtpEncryption;
use config::static_config::AlertDestination;
use lettre::Address;
use lettre::address::Envelope;
use lettre::message::Mailbox;
use lettre::message::header::{ContentType, HeaderName, HeaderValue};
use lettre::transport::smtp;
use lettre::transport::smtp::authentication::{Credentials, DEFAULT_MECHANISMS};
use lettre::transport::smtp::client::{
    AsyncSmtpConnection, Certificate, CertificateStore, TlsParameters,
};
use lettre::transport::smtp::extension::ClientId;

use crate::message::{MessageView, TEST};

type Failure = Box<dyn Error + Send + Sync>;

pub(super) async fn send(
    destination: &AlertDestination,
    message: &MessageView,
) -> Result<(), String> {
    submit(destination, message).await.map_err(|error| format!("{}: {error}", destination.host))
}

pub(crate) fn is_certificate_pem(text: &str) -> bool {
    text.contains(PEM_MARKER)
        && !text.contains("PRIVATE KEY")
        && Certificate::from_pem(text.as_bytes()).is_ok()
}

async fn submit(destination: &AlertDestination, message: &MessageView) -> Result<(), Failure> {
    let email = compose(destination, message)?;
    let (envelope, content) = (email.envelope(), email.formatted());
    let Err(error) = transfer(connect(destination).await?, envelope, &content).await else {
        return Ok(());
    };
    // One closed mailbox must not silence the others. A test reports it instead.
    let is_rejection = error.is_permanent() && envelope.to().len() > 1 && message.status != TEST;
    let mut result = Err(error.into());
    for recipient in if is_rejection { envelope.to() } else { &[] } {
        let envelope = Envelope::new(envelope.from().cloned(), vec![recipient.clone()])?;
        match transfer(connect(destination).await?, &envelope, &content).await {
            Ok(()) => result = Ok(()),
            Err(error) => tracing::warn!(%recipient, %error, "failed to deliver an alert"),
        }
    }
    result
}

fn compose(
    destination: &AlertDestination,
    message: &MessageView,
) -> Result<lettre::Message, Failure> {
    let from: Address = destination.from.parse()?;
    // RFC 3834: prevents automatic replies.
    let automatic = HeaderName::new_from_ascii_str("Auto-Submitted");
    let mut builder = lettre::Message::builder()
        .message_id(Some(format!("<ferrovia.{}@{}>", message.id, from.domain())))
        .from(Mailbox::new(Some("Ferrovia".to_owned()), from))
        .subject(&message.title)
        .raw_header(HeaderValue::new(automatic, "auto-generated".to_owned()))
        .header(ContentType::TEXT_PLAIN);
    for recipient in &destination.to {
        builder = builder.to(Mailbox::new(None, recipient.parse()?));
    }
    Ok(builder.body(message.text.clone())?)
}

async fn connect(destination: &AlertDestination) -> Result<AsyncSmtpConnection, Failure> {
    let AlertDestination { host, port, encryption, username, password, from, .. } = destination;
    let (default_port, implicit_tls, starttls) = match SmtpEncryption::from_any_case(encryption) {
        Some(SmtpEncryption::None) => (25, None, None),
        Some(SmtpEncryption::Tls) => (465, Some(load_tls(destination).await?), None),
        Some(SmtpEncryption::StartTls) | None => (587, None, Some(load_tls(destination).await?)),
    };
    let server = (host.clone(), if *port == 0 { default_port } else { *port });
    let name = ClientId::Domain(from.rsplit('@').next().unwrap_or_default().to_owned());
    let timeout = Some(CONNECT_TIMEOUT);
    let mut connection =
        AsyncSmtpConnection::connect_tokio1(server, timeout, &name, implicit_tls, None).await?;
    if let Some(tls) = starttls {
        connection.starttls(tls, &name).await?;
    }
    if !username.is_empty() {
        let credentials = Credentials::new(username.clone(), password.clone());
        // The reply may quote the credentials.
        connection.auth(DEFAULT_MECHANISMS, &credentials).await.map_err(|error| {
            match error.status() {
                Some(code) => format!("the server rejected the username or password ({code})"),
                None => "failed to authenticate with AUTH PLAIN or LOGIN".to_owned(),
            }
        })?;
    }
    Ok(connection)
}

async fn transfer(
    mut connection: AsyncSmtpConnection,
    envelope: &Envelope,
    content: &[u8],
) -> Result<(), smtp::Error> {
    connection.send(envelope, content).await?;
    // The server has the message, so a failure here must not cause a retry.
    tokio::spawn(async move { tokio::time::timeout(CONNECT_TIMEOUT, connection.abort()).await });
    Ok(())
}

async fn load_tls(destination: &AlertDestination) -> Result<TlsParameters, Failure> {
    let (builder, ca) = (TlsParameters::builder(destination.host.clone()), destination.ca.clone());
    let load = move || -> Result<TlsParameters, Failure> {
        let pem = match &*ca {
            "" => return Ok(builder.build()?),
            pem if pem.contains(PEM_MARKER) => pem.as_bytes().to_vec(),
            path => std::fs::read(path).map_err(|error| format!("failed to read ca: {error}"))?,
        };
        let builder = builder.certificate_store(CertificateStore::None);
        Ok(builder.add_root_certificate(Certificate::from_pem(&pem)?).build()?)
    };
    tokio::task::spawn_blocking(load).await?
}

const PEM_MARKER: &str = "-----BEGIN";
/// For each address of the server.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
