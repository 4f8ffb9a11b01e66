//! Plain-text email over SMTP.

use std::error::Error;
use std::time::Duration;

use clients::{HttpClientOptions, HttpRequestError, OutboundHttpClient, Url};
use config::keyword_enums::SmtpEncryption;
use config::static_config::EmailDestination;
use lettre::Address;
use lettre::message::Mailbox;
use lettre::message::header::{ContentType, HeaderName, HeaderValue};
use lettre::transport::smtp;
use lettre::transport::smtp::authentication::{Credentials, DEFAULT_MECHANISMS};
use lettre::transport::smtp::client::AsyncSmtpConnection;
use lettre::transport::smtp::commands::{Data, Mail, Rcpt, Starttls};
use lettre::transport::smtp::extension::ClientId;
use lettre::transport::smtp::response::Severity;
use tokio::time::timeout;

use super::smtp_stream::SmtpStream;
use super::{Receipt, load_tls};
use crate::message::{MessageView, TEST};

type Failure = Box<dyn Error + Send + Sync>;

pub(super) async fn send(
    destination: &EmailDestination,
    message: &MessageView,
) -> Result<Receipt, String> {
    submit(destination, message).await.map_err(|error| format!("{}: {error}", destination.host))
}

async fn submit(destination: &EmailDestination, message: &MessageView) -> Result<Receipt, Failure> {
    let email = compose(destination, message)?;
    let mut connection = await_reply(connect(destination)).await??;
    let result = transfer(&mut connection, &email, message).await;
    // The server may have the message, so a failure here must not cause a retry.
    tasks::spawn(async move { timeout(QUIT_TIMEOUT, connection.abort()).await });
    result
}

fn compose(
    destination: &EmailDestination,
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

async fn connect(destination: &EmailDestination) -> Result<AsyncSmtpConnection, Failure> {
    let EmailDestination { host, username, password, .. } = destination;
    let encryption = destination.encryption;
    let url: Url = format!("http://{}", util::join_host_port(host, destination.port)).parse()?;
    let describe =
        |error: HttpRequestError| error.to_string().replace(&url.to_string(), &url.authority());
    let options = HttpClientOptions { tls: load_tls(&destination.ca).await?, ..Default::default() };
    let client = OutboundHttpClient::new(url.clone(), options);
    let name = client_id(&rustix::system::uname().nodename().to_string_lossy(), &destination.from);
    let greet =
        |stream: SmtpStream| AsyncSmtpConnection::connect_with_transport(Box::new(stream), &name);

    let mut socket = client.connect_raw().await.map_err(describe)?;
    if encryption == SmtpEncryption::Tls {
        socket = client.start_tls(socket).await.map_err(describe)?;
    }
    let stream = SmtpStream::new(socket);
    let mut connection = greet(stream.clone()).await?;
    if encryption == SmtpEncryption::StartTls {
        if !connection.can_starttls() {
            return Err("STARTTLS is not supported on this server".into());
        }
        connection.command(Starttls).await?;
        // RFC 3207, 4.2: everything that arrived in plaintext is discarded.
        drop(connection);
        let socket = stream.into_socket().ok_or("the connection is still in use")?;
        let socket = client.start_tls(socket).await.map_err(describe)?;
        connection = greet(SmtpStream::after_starttls(socket)).await?;
    }
    if !username.is_empty() {
        let credentials = Credentials::new(username.clone(), password.clone());
        connection.auth(DEFAULT_MECHANISMS, &credentials).await.map_err(describe_auth_error)?;
    }
    Ok(connection)
}

/// RFC 5321, 4.1.4: the client's hostname. Servers reject unqualified names, and their own domain.
fn client_id(hostname: &str, sender: &str) -> ClientId {
    let is_label = |label: &str| {
        !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    let hostname = if hostname.split('.').all(is_label) { hostname } else { "ferrovia" };
    ClientId::Domain(match hostname.contains('.') {
        true => hostname.to_owned(),
        false => format!("{hostname}.{}", sender.rsplit('@').next().unwrap_or_default()),
    })
}

/// Omits the reply's text, which may quote the credentials. RFC 4954, 6 has the codes.
fn describe_auth_error(error: smtp::Error) -> String {
    match error.status().map(u16::from) {
        Some(535) => "the server rejected the username or password (535)".to_owned(),
        Some(code @ ..500) => format!("authentication is temporarily unavailable ({code})"),
        Some(code) => format!("the server does not allow this login with a password ({code})"),
        None => "failed to authenticate with AUTH PLAIN or LOGIN".to_owned(),
    }
}

/// RFC 5321, 3.3: the server accepts, defers or rejects each recipient on its own.
async fn transfer(
    connection: &mut AsyncSmtpConnection,
    email: &lettre::Message,
    message: &MessageView,
) -> Result<Receipt, Failure> {
    let envelope = email.envelope();
    await_reply(connection.command(Mail::new(envelope.from().cloned(), Vec::new()))).await??;
    let mut receipt = Receipt::default();
    let mut refused_count = 0;
    for recipient in envelope.to() {
        let command = Rcpt::new(recipient.clone(), Vec::new());
        let Err(error) = await_reply(connection.command(command)).await? else { continue };
        refused_count += 1;
        if error.status().is_none()
            || message.status == TEST
            || refused_count == envelope.to().len()
        {
            return Err(format!("{recipient}: {error}").into());
        }
        tracing::warn!(%recipient, %error, "failed to deliver an alert");
        if error.is_transient() {
            receipt.deferred.push(recipient.to_string());
        }
    }
    let reply = await_reply(connection.command(Data)).await??;
    if reply.code().severity != Severity::PositiveIntermediate {
        return Err(format!("unexpected reply {} to DATA", reply.code()).into());
    }
    let reply = timeout(CONFIRMATION_TIMEOUT, connection.message(&email.formatted()))
        .await
        .map_err(|_| "no confirmation within 10 minutes")??;
    match reply.code().severity {
        Severity::PositiveCompletion => Ok(receipt),
        _ => Err(format!("unexpected reply {} to the message", reply.code()).into()),
    }
}

async fn await_reply<T>(exchange: impl Future<Output = T>) -> Result<T, &'static str> {
    timeout(REPLY_TIMEOUT, exchange).await.map_err(|_| "no reply within 5 minutes")
}

/// RFC 5321, 4.5.3.2. Giving up earlier on the confirmation would duplicate the message.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5 * 60);
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(10 * 60);
const QUIT_TIMEOUT: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn smtp_ehlo_uses_fully_qualified_hostname() {
        let name = |hostname| client_id(hostname, "proxy@example.org").to_string();
        assert_eq!(name("edge.example.net"), "edge.example.net");
        assert_eq!(name("edge"), "edge.example.org");
        assert_eq!(name("(none)"), "ferrovia.example.org");
    }
}
