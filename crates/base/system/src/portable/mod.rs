//! The portable fallback: all other systems, and Linux with `--cfg portable`.

pub(crate) mod files;
pub(crate) mod memory;
pub(crate) mod packets;
pub(crate) mod processes;
pub(crate) mod streams;
