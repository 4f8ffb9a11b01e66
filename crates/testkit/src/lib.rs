//! Upstreams, clients, certificates and scenarios for tests and `xtask`. Development only.
//!
//! A *scenario* is a file: a configuration, upstreams, requests. [`run`] starts a proxy binary on
//! it, sends the requests one after the other and writes down what the client and the upstreams
//! saw. `cargo xtask record` does so once with the real Traefik and keeps the answers beside the
//! scenario; the tests do it with ferrovia and compare. The format is described in
//! `scenarios/README.md`.
//!
//! This crate knows nothing of the other crates of the workspace: it sees a proxy from outside, as
//! a user does. It uses threads and blocking sockets of `std` only, so that no bug of the proxy's
//! own libraries can hide itself. Upstreams of HTTP/2 alone are the `h2` crate's, which the proxy has
//! too: that the two agree is shown by Traefik's answers, not by them.

mod access_log;
pub mod answer;
pub mod browser;
pub mod certificates;
pub mod client;
pub mod collector;
pub mod compare;
pub mod differs;
pub mod directory;
pub mod exposition;
pub mod frames;
pub mod harness;
pub mod ingresses;
pub mod kubernetes;
pub mod php;
pub mod placeholders;
pub mod ports;
pub mod proxy;
pub mod rawdata;
pub mod redis;
mod requirements;
pub mod rest;
pub mod run;
pub mod scenario;
pub mod upstream;
pub mod wait;
pub mod websocket;
pub mod wire;

pub use requirements::{
    find_program, require, require_namespaces, require_python, require_some, require_that, skip,
    tools,
};
