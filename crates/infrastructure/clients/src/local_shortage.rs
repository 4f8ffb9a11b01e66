//! Tells a lack of local ports or file descriptors from a failure of the server.

use std::cell::Cell;
use std::io;
use std::net::SocketAddr;

use tokio::net::TcpStream;

/// Runs a check of a server. Returns `None` if it failed for want of a local resource.
pub async fn unless_local_shortage<T, E>(
    check: impl Future<Output = Result<T, E>>,
) -> Option<Result<T, E>> {
    let watched = async {
        let result = check.await;
        let is_inconclusive =
            result.is_err() && (HAD_SHORTAGE.with(Cell::get) || has_no_descriptor());
        (!is_inconclusive).then_some(result)
    };
    HAD_SHORTAGE.scope(Cell::new(false), watched).await
}

/// Connects to the first address that accepts. A shortage shows in [`unless_local_shortage`].
pub async fn connect_first(addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    let mut error = io::Error::new(io::ErrorKind::NotFound, "the hostname resolves to no address");
    for &address in addresses {
        error = match TcpStream::connect(address).await {
            Ok(stream) => return Ok(stream),
            Err(error) => system::identify_port_shortage(error, address),
        };
        if error.kind() == io::ErrorKind::AddrInUse || system::is_resource_exhaustion(&error) {
            let _ = HAD_SHORTAGE.try_with(|had_shortage| had_shortage.set(true));
        }
    }
    Err(error)
}

/// Covers DNS and Unix sockets.
fn has_no_descriptor() -> bool {
    std::fs::File::open("/dev/null").is_err_and(|error| system::is_resource_exhaustion(&error))
}

tokio::task_local! {
    static HAD_SHORTAGE: Cell<bool>;
}
