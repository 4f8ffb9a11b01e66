//! Responses that close the connection instead of being sent.

use config::dynamic::{Middleware, Respond};

use crate::support::raw_http2_client::Frames;
use crate::support::{End, Server, Setup, get};

#[test]
fn respond_close_drops_connection_or_resets_stream() {
    let server = Server::start();
    let respond = Respond { close: true, ..Respond::default() };
    let middleware = Middleware { respond: Some(respond), ..Middleware::default() };
    let setup = Setup { middlewares: vec![("m", middleware)], ..Setup::new(server.address) };
    let rig = setup.start();
    let mut client = rig.client_sending(get("/"));
    let (received, end) = client.rest();
    assert!(received.is_empty() && matches!(end, End::Closed), "{received:?}");
    // Over HTTP/2 others share the connection.
    const CANCEL: u32 = 8;
    let mut client = Frames::connect(rig.address);
    for stream in [1, 3] {
        let streamed = client.get(stream, "/");
        assert_eq!((streamed.statuses.len(), streamed.reset), (0, Some(CANCEL)));
    }
}
