//! Enables all features that the workspace needs from its dependencies. It has no code.
//!
//! Cargo resolves features only for the selected packages. So the tests of one crate would compile
//! Tokio, rustls and all their users again, with fewer features. `scripts/test -p` therefore selects
//! this package too. `crates/dev/xtask/src/shared_build.rs` tests that it lacks no feature.
