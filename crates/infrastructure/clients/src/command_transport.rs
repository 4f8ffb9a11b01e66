//! A transport over the standard input and output of a child process.

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream as StdUnixStream;
use std::pin::Pin;
use std::process::{Child, Command, Stdio};
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::UnixStream;

/// A running child process, used as a connection. It inherits standard error.
pub(crate) struct CommandStream {
    stream: UnixStream,
    child: Child,
}

impl CommandStream {
    pub(crate) fn spawn(program: &str, arguments: &[String]) -> io::Result<Self> {
        let (own, childs) = StdUnixStream::pair()?;
        own.set_nonblocking(true)?;
        let output: OwnedFd = childs.try_clone()?.into();
        let mut command = Command::new(program);
        command.args(arguments).stdin(Stdio::from(OwnedFd::from(childs))).stdout(output);
        let child = command.spawn()?;
        Ok(Self { stream: UnixStream::from_std(own)?, child })
    }
}

impl Drop for CommandStream {
    fn drop(&mut self) {
        // Kill and reap the child, so that it does not become a zombie.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl AsyncRead for CommandStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for CommandStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use crate::{HttpClientOptions, OutboundHttpClient};

    #[tokio::test]
    async fn http_request_runs_over_command_stdio() {
        let server = r#"head -n 1 >&2; printf 'HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nhi'"#;
        let transport_command = ["sh", "-c", server].map(str::to_owned).into();
        let options = HttpClientOptions { transport_command, ..HttpClientOptions::default() };
        let client = OutboundHttpClient::new("http://docker".parse().expect("a URL"), options);
        let response = client.get("/_ping").await.expect("a response");
        assert_eq!(response.body, "hi");
    }

    #[tokio::test]
    async fn missing_command_is_named_in_connect_error() {
        let options = HttpClientOptions {
            transport_command: vec!["/no/ssh".to_owned()],
            ..HttpClientOptions::default()
        };
        let client = OutboundHttpClient::new("http://docker".parse().expect("a URL"), options);
        let error = client.get("/").await.expect_err("no program");
        assert!(error.to_string().starts_with("cannot connect to /no/ssh: "), "{error}");
    }
}
