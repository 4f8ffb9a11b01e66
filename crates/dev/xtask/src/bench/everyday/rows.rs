//! The definition and goal of each everyday row.

use super::content::{self, DOWNLOAD_BYTES, IMAGE_BYTES, POST_BYTES};
use crate::compared_proxies::ProxyKind;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct EverydayRow {
    pub(crate) name: &'static str,
    pub(crate) path: &'static str,
    pub(crate) protocol: ClientProtocol,
    pub(crate) connections: usize,
    pub(crate) payload: Payload,
    /// The most CPU time that Ferrovia should use, in percent of the best peer's.
    pub(crate) cpu_goal_percent: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientProtocol {
    Http1,
    Http2 { streams: usize },
    WebSocket,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Payload {
    Small,
    /// A small response to a request with a large bearer token.
    Token,
    /// A small response to a request that an authentication server must allow first.
    ForwardAuth,
    /// A small request body.
    Post,
    /// An uncompressed page.
    Page,
    /// A response that the proxy compresses for this `Accept-Encoding`.
    Compressed(&'static str),
    /// A response of this many bytes.
    Download(usize),
    /// A request body of this many bytes.
    Upload(usize),
}

impl EverydayRow {
    /// Returns `true` if the proxy runs this row. Only those that can be the best peer do.
    pub(crate) fn applies_to(&self, proxy: ProxyKind) -> bool {
        let is_compressed = matches!(self.payload, Payload::Compressed(_));
        let is_authenticated = self.payload == Payload::ForwardAuth;
        match proxy {
            ProxyKind::Ferrovia | ProxyKind::Baseline | ProxyKind::Nginx => true,
            // Its gzip is a weaker one, and it has no built-in forward authentication.
            ProxyKind::Haproxy => !is_compressed && !is_authenticated,
            ProxyKind::Traefik => true,
            ProxyKind::Caddy => is_compressed,
            ProxyKind::Envoy => false,
        }
    }

    /// Returns the body size, if moving the body is most of the work.
    pub(crate) fn bulk_bytes(&self) -> Option<usize> {
        match self.payload {
            Payload::Download(bytes) | Payload::Upload(bytes) => Some(bytes),
            _ => None,
        }
    }

    /// Returns the size of the request body, if there is one.
    pub(crate) fn request_body_bytes(&self) -> Option<usize> {
        match self.payload {
            Payload::Post => Some(POST_BYTES),
            Payload::Upload(bytes) => Some(bytes),
            _ => None,
        }
    }

    /// Returns the request headers, as `name: value`.
    pub(crate) fn headers(&self) -> Vec<String> {
        let mut headers = BROWSER_HEADERS.map(str::to_owned).to_vec();
        match self.payload {
            Payload::Compressed(accepted) => headers.push(format!("accept-encoding: {accepted}")),
            Payload::Token => headers.push(format!("authorization: Bearer {}", content::token())),
            _ => {}
        }
        headers
    }
}

pub(crate) static ROWS: [EverydayRow; 19] = [
    API,
    EverydayRow {
        name: "one-at-a-time",
        protocol: ClientProtocol::Http2 { streams: 1 },
        connections: 1,
        cpu_goal_percent: 75,
        ..API
    },
    EverydayRow { name: "api-h1", protocol: ClientProtocol::Http1, cpu_goal_percent: 70, ..API },
    EverydayRow {
        name: "token",
        path: "/token/api.json",
        payload: Payload::Token,
        cpu_goal_percent: 55,
        ..API
    },
    EverydayRow {
        name: "forward-auth",
        path: "/private/api.json",
        payload: Payload::ForwardAuth,
        cpu_goal_percent: 65,
        ..API
    },
    EverydayRow {
        name: "post",
        path: "/post",
        payload: Payload::Post,
        cpu_goal_percent: 65,
        ..API
    },
    EverydayRow { name: "api-tls-upstream", path: "/tls/api.json", cpu_goal_percent: 60, ..API },
    CLOSING_UPSTREAM,
    PLAIN_PAGE,
    EverydayRow { name: "chunked-page", path: "/chunked/page.html", ..PLAIN_PAGE },
    PAGE,
    EverydayRow {
        name: "page-browser",
        payload: Payload::Compressed("gzip, deflate, br, zstd"),
        cpu_goal_percent: 25,
        ..PAGE
    },
    EverydayRow {
        name: "api-gzip",
        path: "/compressed/api.json",
        payload: Payload::Compressed("gzip"),
        cpu_goal_percent: 60,
        ..API
    },
    EverydayRow {
        name: "image",
        path: "/image.jpg",
        connections: 16,
        payload: Payload::Download(IMAGE_BYTES),
        cpu_goal_percent: 60,
        ..API
    },
    DOWNLOAD,
    EverydayRow { name: "download-h1", protocol: ClientProtocol::Http1, ..DOWNLOAD },
    UPLOAD,
    EverydayRow { name: "upload-h1", protocol: ClientProtocol::Http1, ..UPLOAD },
    EverydayRow {
        name: "websocket",
        path: "/websocket",
        protocol: ClientProtocol::WebSocket,
        cpu_goal_percent: 85,
        ..API
    },
];

pub(super) const API: EverydayRow = EverydayRow {
    name: "api",
    path: "/api.json",
    protocol: ClientProtocol::Http2 { streams: 4 },
    connections: 32,
    payload: Payload::Small,
    cpu_goal_percent: 55,
};
pub(crate) const CLOSING_UPSTREAM: EverydayRow = EverydayRow {
    name: "closing-upstream",
    path: "/closing/api.json",
    protocol: ClientProtocol::Http2 { streams: 2 },
    connections: 8,
    cpu_goal_percent: 90,
    ..API
};
const PLAIN_PAGE: EverydayRow = EverydayRow {
    name: "page",
    path: "/page.html",
    payload: Payload::Page,
    cpu_goal_percent: 70,
    ..PAGE
};
const PAGE: EverydayRow = EverydayRow {
    name: "page-gzip",
    path: "/compressed/page.html",
    protocol: ClientProtocol::Http2 { streams: 2 },
    connections: 16,
    payload: Payload::Compressed("gzip"),
    cpu_goal_percent: 45,
};
pub(crate) const DOWNLOAD: EverydayRow = EverydayRow {
    name: "download-h2",
    path: "/download.bin",
    protocol: ClientProtocol::Http2 { streams: 1 },
    connections: 4,
    payload: Payload::Download(DOWNLOAD_BYTES),
    cpu_goal_percent: 60,
};
const UPLOAD: EverydayRow = EverydayRow {
    name: "upload-h2",
    path: "/upload",
    payload: Payload::Upload(1 << 20),
    cpu_goal_percent: 70,
    ..DOWNLOAD
};

const BROWSER_HEADERS: [&str; 8] = [
    "user-agent: Mozilla/5.0 (Windows NT 10.0; Win64; x64; rv:143.0) Gecko/20100101 Firefox/143.0",
    "accept: text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8",
    "accept-language: en-GB,en;q=0.8,it;q=0.5",
    "referer: https://bench.test/catalog?sort=price",
    "sec-fetch-dest: document",
    "sec-fetch-mode: navigate",
    "sec-fetch-site: same-origin",
    "cookie: sid=7c1e9b04d2a85f36e0b7c4a19d58f2e3; currency=EUR; consent=necessary.1767225600",
];
