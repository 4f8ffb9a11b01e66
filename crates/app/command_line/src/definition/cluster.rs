//! `ferrovia cluster` and its aliases.

use crate::command::{Action, Command, UnknownFlagPolicy};
use crate::flag::{CONFIG_FILE, Flag, JSON};

pub(super) const CLUSTER: Command = Command {
    name: "cluster",
    summary: "List, drain and undrain cluster nodes",
    description: &[
        "Lists, drains, undrains and removes the nodes of a cluster.",
        "These commands connect to the local instance that runs with this configuration, through \
         a Unix socket in its dataDir. 'ferrovia nodes' and 'ferrovia node drain' are aliases.",
    ],
    subcommands: &[NODES, DRAIN, UNDRAIN, REMOVE, PUBLISH, TOKEN],
    ..Command::DEFAULT
};

pub(super) const NODE: Command = Command {
    name: "node",
    summary: "Drain and undrain cluster nodes",
    is_alias: true,
    subcommands: &[DRAIN, UNDRAIN],
    ..Command::DEFAULT
};

pub(super) const NODES: Command = Command {
    name: "nodes",
    action: Some(Action::ClusterNodes),
    summary: "List the nodes of the cluster",
    flags: &[JSON, CONFIG_FILE],
    static_flags: Some(UnknownFlagPolicy::RejectMisspelled),
    ..Command::DEFAULT
};

const DRAIN: Command = Command {
    name: "drain",
    action: Some(Action::ClusterDrain),
    summary: "Make a node's /ping fail, so that traffic goes elsewhere",
    description: &[
        "Drains a node. The name defaults to the local node.",
        "A drained node returns 503 on /ping, so that load balancers and keepalived send traffic \
         elsewhere. It still serves any request that reaches it, and stays drained across \
         restarts.",
        "For the last ready node of a cluster, it asks on a terminal. In a script, it warns.",
    ],
    operands: "[name]",
    flags: &[JSON, CONFIG_FILE],
    static_flags: Some(UnknownFlagPolicy::Reject),
    ..Command::DEFAULT
};

const UNDRAIN: Command = Command {
    name: "undrain",
    action: Some(Action::ClusterUndrain),
    summary: "Put a drained node back in service",
    description: &["Puts a drained node back in service. The name defaults to the local node."],
    operands: "[name]",
    flags: &[JSON, CONFIG_FILE],
    static_flags: Some(UnknownFlagPolicy::Reject),
    ..Command::DEFAULT
};

const REMOVE: Command = Command {
    name: "remove",
    action: Some(Action::ClusterRemove),
    summary: "Delete another node from the cluster",
    description: &[
        "Deletes another node from the cluster. Stop a data node first. A removed control node \
         can join again only with an empty dataDir.",
    ],
    operands: "<name>",
    flags: &[JSON, CONFIG_FILE],
    static_flags: Some(UnknownFlagPolicy::Reject),
    ..Command::DEFAULT
};

const PUBLISH: Command = Command {
    name: "publish",
    action: Some(Action::ClusterPublish),
    summary: "Give data nodes exactly this control node's configuration",
    description: &[
        "Gives data nodes exactly the local control node's configuration, including what is held \
         back because it may be outdated.",
    ],
    flags: &[JSON, CONFIG_FILE],
    static_flags: Some(UnknownFlagPolicy::Reject),
    ..Command::DEFAULT
};

const TOKEN: Command = Command {
    name: "token",
    action: Some(Action::ClusterToken),
    summary: "Print the token for data nodes, with --role=data",
    description: &[
        "Prints the token for the secretFile of data nodes. It needs the configuration of a \
         control node, but no running instance.",
    ],
    flags: &[
        Flag {
            spellings: &[(&["role=data"], "data")],
            ..Flag::value("role", "role", "Required, and must be data").choices(&["data"])
        },
        JSON,
        CONFIG_FILE,
    ],
    static_flags: Some(UnknownFlagPolicy::Reject),
    ..Command::DEFAULT
};
