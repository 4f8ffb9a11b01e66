//! `HostHeader`: an alias of v2's `Host` that contributes no domains to TLS.

use crate::matchers::{Definition, v2::host};

pub(super) const DEFINITION: Definition =
    Definition { name: "HostHeader", argument_counts: &[], build: host::build };
