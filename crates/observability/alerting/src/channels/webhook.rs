//! Generic, Slack-compatible and ntfy webhooks.

use clients::{HttpClientOptions, HttpRequestError, OutboundHttpClient, Url};
use config::static_config::{AlertDestination, ClientTls};
use http::Request;
use http::header::CONTENT_TYPE;
use serde_json::{Value, json};

use super::SendError;
use crate::message::{FIRING, MessageView};

type Payload = http::Result<Request<String>>;

pub(super) fn generic(message: &MessageView) -> Payload {
    json_request(&json!(message))
}

/// Mattermost ignores `mrkdwn: false`, so untrusted text goes into a code block that it cannot
/// close. A zero-width space disarms mentions.
pub(super) fn slack(message: &MessageView) -> Payload {
    let mut text = String::new();
    for character in message.text.chars() {
        match character {
            // Slack decodes no other entities.
            '&' | '<' | '>' => text.extend(util::html::entity(character as u8)),
            '`' => text.push('\''),
            '@' => text.push_str("@\u{200b}"),
            _ => text.push(character),
        }
    }
    let text = format!("{}\n```\n{}\n```", message.title, shorten(&text, CHAT_BYTES_MAX));
    json_request(&json!({"text": text, "unfurl_links": false, "unfurl_media": false}))
}

pub(super) fn ntfy(message: &MessageView) -> Payload {
    let (priority, tag) = match message.status {
        FIRING => ("high", "rotating_light"),
        _ => ("default", "white_check_mark"),
    };
    Request::post("/")
        .header(CONTENT_TYPE, "text/plain; charset=utf-8")
        .header("x-title", &message.title)
        .header("x-priority", priority)
        .header("x-tags", tag)
        .body(shorten(&message.text, NTFY_BYTES_MAX))
}

/// Follows no redirect, and never reads the response body.
pub(super) async fn post(
    destination: &AlertDestination,
    payload: Payload,
) -> Result<(), SendError> {
    let url: Url = destination.url.parse().map_err(|_| "the URL is invalid".to_owned())?;
    let (secret, server) = (url.to_string(), url.authority());
    let describe = |error: HttpRequestError| error.to_string().replace(&secret, &server);
    let mut options =
        HttpClientOptions { proxies: Some(clients::proxies_from_env()), ..Default::default() };
    if !destination.token.is_empty() {
        options.authorization = Some(clients::bearer(&destination.token).map_err(describe)?);
    }
    if !destination.ca.is_empty() {
        let tls = ClientTls { ca: destination.ca.clone(), ..ClientTls::default() };
        let loaded = tokio::task::spawn_blocking(move || clients::load_tls_config(&tls)).await;
        options.tls = Some(loaded.map_err(|error| error.to_string())?.map_err(describe)?);
    }
    let request = payload.map_err(|error| error.to_string())?;
    let response = OutboundHttpClient::new(url, options).stream(request).await.map_err(describe)?;
    if response.status.is_success() {
        return Ok(());
    }
    let message = format!("{server} returned {}", response.status);
    Err(SendError { message, retry_after: clients::parse_retry_after(&response.headers) })
}

fn json_request(body: &Value) -> Payload {
    Request::post("/").header(CONTENT_TYPE, "application/json").body(body.to_string())
}

/// Keeps whole lines.
fn shorten(text: &str, bytes_max: usize) -> String {
    if text.len() <= bytes_max {
        return text.to_owned();
    }
    let start = &text[..text.floor_char_boundary(bytes_max)];
    format!("{}\n...", start.rsplit_once('\n').map_or(start, |it| it.0))
}

/// Discord rejects more than 2,000 characters.
const CHAT_BYTES_MAX: usize = 1800;
/// ntfy turns more than 4,096 bytes into an attachment.
const NTFY_BYTES_MAX: usize = 4000;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::{AlertChange, AlertTransition, Message};
    use crate::{AlertKey, AlertKind, Problem};

    #[test]
    fn random_markup_stays_text() {
        let parts =
            ["<!channel>", "@here", "```", "\r\nBcc: x", "=?utf-8?", "[a](b)", "é", "&", "a"];
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..500 {
            let length = if random.bool() { random.usize(..3) } else { random.usize(..200) };
            let text: String = (0..length).map(|_| parts[random.usize(..parts.len())]).collect();
            let AlertKey { kind, subject } = AlertKey::new(AlertKind::Site, &text);
            let Problem { cause, fix, node } = Problem::new(&text, &text);
            let (state, since, firing) =
                (AlertTransition::Firing, String::new(), random.usize(1..9));
            let changes =
                vec![AlertChange { kind, subject, state, since, cause, fix, node }; firing];
            let message = Message { firing, changes, ..Message::default() }.view();
            assert!(message.title.is_ascii() && !message.title.contains(['=', '[', '\n']));
            assert!(!message.text.contains("\nBcc"));
            assert!(ntfy(&message).expect("a request").body().len() < 4096);
            let body = slack(&message).expect("a request").into_body();
            let body: Value = serde_json::from_str(&body).expect("JSON");
            let chat = body["text"].as_str().expect("text");
            assert!(chat.len() < 2000 && !chat.contains('<') && !chat.contains("@here"), "{chat}");
            assert_eq!(chat.matches('`').count(), 6);
        }
    }
}
