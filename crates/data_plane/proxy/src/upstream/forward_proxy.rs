//! Forward proxies between Ferrovia and an upstream (`HTTPS_PROXY`).

use exchange::ProxyError;
use routing::ForwardProxy;
use telemetry::ReasonCode;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::net::DialedStream;

use crate::upstream::connect::connect_failure;

/// Opens a CONNECT tunnel to the server, unless requests go to the proxy itself.
pub(crate) async fn open_tunnel(
    stream: &mut DialedStream,
    proxy: &ForwardProxy,
) -> Result<(), ProxyError> {
    if !proxy.needs_tunnel {
        return Ok(());
    }
    let target = &proxy.authority;
    let login = match &proxy.authorization {
        Some(value) => format!("Proxy-Authorization: {}\r\n", value.to_str().unwrap_or_default()),
        None => String::new(),
    };
    let agent = config::USER_AGENT;
    let request = format!(
        "CONNECT {target} HTTP/1.1\r\nHost: {target}\r\nUser-Agent: {agent}\r\n{login}\r\n"
    );
    stream.write_all(request.as_bytes()).await.map_err(|error| connect_failure(&error))?;
    // Read byte by byte, because the data after the head comes from the server.
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") && head.len() < HEAD_MAX {
        head.push(stream.read_u8().await.map_err(|error| connect_failure(&error))?);
    }
    let line = head.split(|byte| *byte == b'\r').next().unwrap_or_default();
    match line.get(9..12) {
        Some([b'2', _, _]) => Ok(()),
        _ => Err(ProxyError::before_sending(ReasonCode::ConnectFailed).with_detail(format_args!(
            "the forward proxy responded with {}",
            String::from_utf8_lossy(line)
        ))),
    }
}

const HEAD_MAX: usize = 16 << 10;
