//! A server that holds the crowd's requests until it is told to finish them. It answers any other
//! request with a page.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};

use anyhow::Result;
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::{oneshot, watch};

use super::case::Traffic;
use super::transport::{ChannelBody, drain, text};

/// The request header with the number of the client.
pub(super) const CLIENT_HEADER: &str = "x-client";

pub(super) struct Upstream {
    pub(super) address: SocketAddr,
    /// Each update also sends an event to all streams.
    pub(super) is_holding: watch::Sender<bool>,
    expected: Mutex<ExpectedRequests>,
}

type ExpectedRequests = HashMap<usize, (Traffic, oneshot::Sender<()>)>;

impl Upstream {
    /// Starts a server on the current runtime.
    pub(super) fn start(is_http2: bool) -> Result<Arc<Self>> {
        let socket = TcpSocket::new_v4()?;
        socket.bind(([127, 0, 0, 1], 0).into())?;
        let listener = socket.listen(4096)?;
        let upstream = Arc::new(Self {
            address: listener.local_addr()?,
            is_holding: watch::Sender::new(true),
            expected: Mutex::default(),
        });
        let server = Arc::clone(&upstream);
        tokio::spawn(async move {
            loop {
                match listener.accept().await {
                    Ok((socket, _)) => {
                        drop(tokio::spawn(Arc::clone(&server).serve(socket, is_http2)))
                    }
                    Err(_) => tokio::task::yield_now().await,
                }
            }
        });
        Ok(upstream)
    }

    /// Announces a client's request. The receiver learns when the server has it.
    pub(super) fn expect_request(&self, client: usize, traffic: Traffic) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        self.expected().insert(client, (traffic, sender));
        receiver
    }

    pub(super) async fn wait_for_release(&self) {
        let _ = self.is_holding.subscribe().wait_for(|is_holding| !is_holding).await;
    }

    async fn serve(self: Arc<Self>, socket: TcpStream, is_http2: bool) -> Result<()> {
        socket.set_nodelay(true)?;
        // Otherwise each stalled download would queue megabytes on this side.
        system::set_unsent_limit(&socket2::SockRef::from(&socket), 128 << 10)?;
        let socket = TokioIo::new(socket);
        let service = service_fn(|request| Arc::clone(&self).respond(request));
        if is_http2 {
            http2::Builder::new(TokioExecutor::new())
                .initial_stream_window_size(64 << 10)
                .initial_connection_window_size(1 << 30)
                .max_send_buf_size(16 << 10)
                .max_pending_accept_reset_streams(10_000)
                .serve_connection(socket, service)
                .await?;
        } else {
            let connection =
                http1::Builder::new().max_buf_size(32 << 10).serve_connection(socket, service);
            connection.with_upgrades().await?;
        }
        Ok(())
    }

    async fn respond(
        self: Arc<Self>,
        mut request: Request<Incoming>,
    ) -> Result<Response<ChannelBody>> {
        let client = request.headers().get(CLIENT_HEADER);
        let client = client.and_then(|value| value.to_str().ok()?.parse::<usize>().ok());
        let expected = client.and_then(|client| self.expected().remove(&client));
        let Some((traffic, arrival)) = expected else { return page(request).await };
        // `buffering` holds a body until the server reads it, and the others until it responds.
        if traffic != Traffic::BufferedUpload {
            drain(request.body_mut()).await?;
        }
        let _ = arrival.send(());
        match traffic {
            Traffic::Events | Traffic::CompressedEvents => self.event_stream(),
            Traffic::Download => Ok(self.download()),
            Traffic::WebSocket => self.websocket(request),
            _ => {
                self.wait_for_release().await;
                page(request).await
            }
        }
    }

    fn event_stream(&self) -> Result<Response<ChannelBody>> {
        let (sender, body) = ChannelBody::open();
        let mut is_holding = self.is_holding.subscribe();
        tokio::spawn(async move {
            while sender.send(text(2)).await.is_ok() && *is_holding.borrow_and_update() {
                let _ = is_holding.changed().await;
            }
        });
        Ok(Response::builder().header("content-type", "text/event-stream").body(body)?)
    }

    fn download(self: Arc<Self>) -> Response<ChannelBody> {
        let (sender, body) = ChannelBody::open();
        tokio::spawn(async move {
            while sender.send(text(16)).await.is_ok() && *self.is_holding.borrow() {}
        });
        Response::new(body)
    }

    fn websocket(self: Arc<Self>, request: Request<Incoming>) -> Result<Response<ChannelBody>> {
        tokio::spawn(async move {
            let mut socket = TokioIo::new(hyper::upgrade::on(request).await?);
            self.wait_for_release().await;
            anyhow::Ok(socket.write_all(&CLOSE_FRAME).await?)
        });
        let response = Response::builder().status(101).header("connection", "upgrade");
        Ok(response.header("upgrade", "websocket").body(ChannelBody::default())?)
    }

    fn expected(&self) -> MutexGuard<'_, ExpectedRequests> {
        self.expected.lock().expect("no task has panicked")
    }
}

async fn page(mut request: Request<Incoming>) -> Result<Response<ChannelBody>> {
    drain(request.body_mut()).await?;
    let (sender, body) = ChannelBody::open();
    sender.try_send(text(2))?;
    Ok(Response::builder().header("content-type", "text/html").body(body)?)
}

const CLOSE_FRAME: [u8; 2] = [0x88, 0];
