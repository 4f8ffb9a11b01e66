//! `ferrovia ca`.

use crate::command::{Action, Command, UnknownFlagPolicy};
use crate::flag::{CONFIG_FILE, JSON};

pub(super) const CA: Command = Command {
    name: "ca",
    summary: "Export, list and select the roots of the local CA",
    description: &[
        "Exports, lists and selects the root certificates of 'local' certificate resolvers.",
        "These commands connect to the local instance that runs with this configuration, through \
         a Unix socket in its dataDir. They never change a trust store.",
    ],
    subcommands: &[EXPORT, LIST, SELECT],
    ..Command::DEFAULT
};

const EXPORT: Command = Command {
    name: "export",
    action: Some(Action::CaExport),
    summary: "Print the root certificate, for clients to trust",
    description: &[
        "Prints the active root certificate in PEM, without its key. Name the resolver if there \
         are several.",
    ],
    operands: "[resolver]",
    flags: &[JSON, CONFIG_FILE],
    static_flags: Some(UnknownFlagPolicy::Reject),
    ..Command::DEFAULT
};

const LIST: Command = Command {
    name: "list",
    action: Some(Action::CaList),
    summary: "List the roots and their fingerprints",
    flags: &[JSON, CONFIG_FILE],
    static_flags: Some(UnknownFlagPolicy::Reject),
    ..Command::DEFAULT
};

const SELECT: Command = Command {
    name: "select",
    action: Some(Action::CaSelect),
    summary: "Resolve a conflict between exported roots",
    description: &[
        "Makes all nodes issue certificates from this root. The other roots stay stored.",
    ],
    operands: "<fingerprint>",
    flags: &[JSON, CONFIG_FILE],
    static_flags: Some(UnknownFlagPolicy::Reject),
    ..Command::DEFAULT
};
