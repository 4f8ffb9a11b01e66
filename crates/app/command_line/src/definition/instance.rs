//! The commands that operate an instance.

use crate::command::{Action, Command, UnknownFlagPolicy};
use crate::flag::{CONFIG_FILE, Flag, JSON};

pub(super) const STATUS: Command = Command {
    name: "status",
    action: Some(Action::Status),
    summary: "Show the sites, nodes and alerts of a running instance",
    description: &[
        "Shows the sites, nodes, alerts and configuration errors of the local instance that runs \
         with this configuration. A control node reports its whole cluster. Run it as root or as \
         Ferrovia's user: it connects to a Unix socket in dataDir, and needs no API.",
        "With a hostname, a URL or a router, it shows only that site: each server's state, \
         latency, errors and queue, and the slowest paths and busiest clients.",
    ],
    operands: "[site]",
    flags: &[
        Flag::switch(
            "strict",
            "Exit with status 1 on warnings too, such as a certificate that expires soon",
        ),
        JSON,
        CONFIG_FILE,
    ],
    static_flags: Some(UnknownFlagPolicy::Reject),
    sections: &[(
        "Exit status",
        &[
            ("0", "No errors"),
            (
                "1",
                "A site or node is down, an alert is an error, or the configuration has an error",
            ),
            (
                "2",
                "The status is unknown: the instance does not respond, no site has that name, \
                 or the arguments are invalid",
            ),
        ],
    )],
    usage_exit_code: 2,
    ..Command::DEFAULT
};

pub(super) const HEALTHCHECK: Command = Command {
    name: "healthcheck",
    action: Some(Action::Healthcheck),
    summary: "Check the health of a running instance through /ping",
    description: &[
        "Checks the health of a running instance by sending HEAD /ping to the ping entry point in \
         the static configuration. Requires 'ping' to be enabled.",
    ],
    flags: &[
        Flag::value(
            "condition",
            "name",
            "Request /ping?condition=<name>, which ignores ping.terminatingStatusCode",
        )
        .choices(&["serving", "ready"]),
        JSON,
        CONFIG_FILE,
    ],
    static_flags: Some(UnknownFlagPolicy::Warn),
    sections: &[
        (
            "Conditions",
            &[
                ("serving", "The instance serves its routes, even if drained or shutting down"),
                ("ready", "It is serving, and is neither drained nor shutting down"),
            ],
        ),
        (
            "Exit status",
            &[("0", "The response status is 200"), ("1", "Any other response, or an error")],
        ),
    ],
    ..Command::DEFAULT
};

pub(super) const RELOAD: Command = Command {
    name: "reload",
    action: Some(Action::Reload),
    summary: "Reload the configuration of a running instance",
    description: &[
        "Reloads the configuration of the local instance that runs with this configuration. \
         Unlike SIGHUP, it waits for the result.",
        "It also prints the errors in the dynamic configuration, but they change its exit status \
         only with --strict.",
    ],
    flags: &[
        Flag::boolean("strict", "Exit with status 1 if a dynamic file is rejected, even in part"),
        JSON,
        CONFIG_FILE,
    ],
    static_flags: Some(UnknownFlagPolicy::Warn),
    sections: &[(
        "Exit status",
        &[
            ("0", "The static configuration was applied"),
            ("1", "A static change was rejected, or with --strict a dynamic file"),
        ],
    )],
    ..Command::DEFAULT
};

pub(super) const UPGRADE: Command = Command {
    name: "upgrade",
    action: Some(Action::Upgrade),
    summary: "Switch a running instance to a new binary, with zero downtime",
    description: &[
        "Switches the local instance that runs with this configuration to the binary now at its \
         path, with zero downtime. Unlike SIGUSR2, it waits for the result. Run it as root or as \
         Ferrovia's user.",
    ],
    flags: &[
        Flag::switch(
            "force",
            "Switch even if the new process cannot serve everything that the old one serves, or \
             may not fit into memory",
        ),
        Flag::value(
            "pid",
            "number",
            "The process to upgrade, instead of finding it through its dataDir",
        ),
        JSON,
        CONFIG_FILE,
    ],
    static_flags: Some(UnknownFlagPolicy::Reject),
    sections: &[(
        "Exit status",
        &[
            ("0", "The new process serves"),
            ("1", "The upgrade was refused or failed, and the old process keeps serving"),
        ],
    )],
    ..Command::DEFAULT
};

pub(super) const BACKUP: Command = Command {
    name: "backup",
    action: Some(Action::Backup),
    summary: "Save certificates, users, history and edited files in one file",
    description: &[
        "Saves the certificates, users, history, shared state and edited files of the instance \
         with this configuration. Run it as root or as Ferrovia's user. A backup contains private \
         keys.",
        "The file - is standard output. The instance may run during a backup.",
    ],
    operands: "<file>",
    flags: &[JSON, CONFIG_FILE],
    static_flags: Some(UnknownFlagPolicy::RejectMisspelled),
    ..Command::DEFAULT
};

pub(super) const RESTORE: Command = Command {
    name: "restore",
    action: Some(Action::Restore),
    summary: "Restore a stopped instance from a backup",
    description: &[
        "Restores the certificates, users, history, shared state and edited files of the instance \
         with this configuration. Run it as root or as Ferrovia's user.",
        "The file - is standard input. The instance must be stopped. A restore verifies the file \
         first, and saves the state that it replaces in dataDir.",
    ],
    operands: "<file>",
    flags: &[
        Flag::value(
            "owner",
            "user",
            "Name or UID:GID for the restored files. Default: the owner of dataDir",
        ),
        JSON,
        CONFIG_FILE,
    ],
    static_flags: Some(UnknownFlagPolicy::Reject),
    ..Command::DEFAULT
};

pub(super) const RESET_PASSWORD: Command = Command {
    name: "reset-password",
    action: Some(Action::ResetPassword),
    summary: "Set a new password for a user of the dashboard",
    description: &[
        "Sets a new password for a user of the dashboard, and ends that user's sessions. It \
         prompts for the password, or reads it from standard input. The node may be running or \
         stopped. Run it as root or as Ferrovia's user; in a cluster, on one control node.",
    ],
    operands: "<name>",
    flags: &[
        Flag::switch("disable-2fa", "Also disable the user's two-factor authentication"),
        JSON,
        CONFIG_FILE,
    ],
    static_flags: Some(UnknownFlagPolicy::Reject),
    ..Command::DEFAULT
};

pub(super) const LOGS: Command = Command {
    name: "logs",
    action: Some(Action::Logs),
    summary: "Show, filter and follow the access log",
    description: &[
        "Shows an access log in color. Supports JSON and the common format. A line is shown if it \
         matches all filters.",
        "The default is accessLog.filePath in the configuration, after the files that Ferrovia \
         rotated from it. A file may be compressed with gzip. Use - for standard input.",
    ],
    operands: "[file]",
    flags: &[
        Flag::switch("follow", "Show the last lines, then follow the file across rotations")
            .aliases(&["f"]),
        Flag { help: "Print one JSON object per request", ..JSON },
        Flag::value(
            "since",
            "time",
            "Show requests since a time, such as 10m, 2h or 2026-12-22T07:00",
        ),
        Flag::value("host", "text", "Filter by a substring of the host"),
        Flag::value(
            "status",
            "statuses",
            "Filter by status, such as 404, 500-599 or 5xx; separate with commas",
        ),
        Flag::value("router", "text", "Filter by a substring of the router name"),
        Flag::value("service", "text", "Filter by a substring of the service name or server URL"),
        Flag::value(
            "path",
            "text",
            "Filter by path prefix, or by substring if there is no leading slash",
        ),
        Flag::value(
            "reason",
            "word",
            "Filter by reason prefix (docs/reasons.md); 'any' matches every reason",
        ),
        Flag::value(
            "min-duration",
            "duration",
            "Show requests that took at least this long, such as 250ms or 2s",
        ),
        Flag::value("request-id", "id", "Show the request with this ID"),
        CONFIG_FILE,
    ],
    ..Command::DEFAULT
};
