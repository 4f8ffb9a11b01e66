//! A demo HTTP server that echoes its name and the request.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// Serves until the process exits.
pub(crate) async fn serve(name: &'static str, listener: TcpListener) {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                tasks::spawn(async move {
                    // Ignore clients that disconnect.
                    let _ = tokio::time::timeout(TIMEOUT, handle_connection(name, stream)).await;
                });
            }
            Err(error) => {
                tracing::warn!(%error, "demo server failed to accept a connection");
                tokio::time::sleep(ACCEPT_BACKOFF).await;
            }
        }
    }
}

/// Handles one request and closes the connection.
async fn handle_connection(name: &str, mut stream: TcpStream) -> io::Result<()> {
    let mut head = Vec::new();
    while !head.windows(4).any(|window| window == b"\r\n\r\n") {
        if head.len() > HEAD_BYTES_MAX || stream.read_buf(&mut head).await? == 0 {
            return Ok(());
        }
    }
    let body = build_body(name, &String::from_utf8_lossy(&head));
    let response = format!(
        "HTTP/1.1 200 OK\r\nContent-Type: text/plain; charset=utf-8\r\nContent-Length: {}\r\n\
         Connection: close\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(response.as_bytes()).await?;
    stream.shutdown().await?;
    // Drain the request, so that a TCP reset does not discard the response.
    let mut rest = stream.take(BODY_BYTES_MAX);
    tokio::io::copy(&mut rest, &mut tokio::io::sink()).await?;
    Ok(())
}

/// Builds the response body from the request head.
fn build_body(name: &str, head: &str) -> String {
    let mut lines = head.lines();
    let request_line = lines.next().unwrap_or_default();
    let request = request_line.rsplit_once(' ').map_or(request_line, |(request, _)| request);
    let mut text = format!("Hello from server {name}. Request: {request}\n");
    for line in lines {
        if let Some((field, value)) = line.split_once(':')
            && ECHOED_HEADERS.iter().any(|shown| shown.eq_ignore_ascii_case(field))
        {
            text.push_str(&format!("  {field}: {}\n", value.trim()));
        }
    }
    text
}

const ECHOED_HEADERS: [&str; 4] = ["Host", "X-Forwarded-For", "X-Forwarded-Proto", "X-Quickstart"];
const TIMEOUT: Duration = Duration::from_secs(10);
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
const HEAD_BYTES_MAX: usize = 64 * 1024;
const BODY_BYTES_MAX: u64 = 64 * 1024 * 1024;

#[cfg(test)]
mod tests {
    use super::*;

    fn check(head: &str, expected: &str) {
        assert_eq!(build_body("one", head), expected);
    }

    #[test]
    fn response_echoes_request_line_host_and_forwarded_headers() {
        check(
            "GET /a?b HTTP/1.1\r\nHost: x:1\r\nAccept: */*\r\nx-forwarded-for:  1.2.3.4 \r\n\r\n",
            "Hello from server one. Request: GET /a?b\n  Host: x:1\n  x-forwarded-for: 1.2.3.4\n",
        );
        check("\r\n\r\n", "Hello from server one. Request: \n");
    }
}
