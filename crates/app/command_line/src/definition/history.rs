//! `ferrovia history`.

use crate::command::{Action, Command, UnknownFlagPolicy};
use crate::flag::{CONFIG_FILE, Flag, JSON};

pub(super) const HISTORY: Command = Command {
    name: "history",
    summary: "List and undo the changes in the editor's history",
    description: &[
        "Lists and undoes changes to the files that api.editor manages.",
        "These commands connect to the local instance that runs with this configuration, through \
         a Unix socket in its dataDir. Run them as root or as Ferrovia's user.",
    ],
    subcommands: &[LIST, UNDO],
    ..Command::DEFAULT
};

const LIST: Command = Command {
    name: "list",
    action: Some(Action::HistoryList),
    summary: "List the changes, newest first",
    flags: &[JSON, CONFIG_FILE],
    static_flags: Some(UnknownFlagPolicy::Reject),
    ..Command::DEFAULT
};

const UNDO: Command = Command {
    name: "undo",
    action: Some(Action::HistoryUndo),
    summary: "Undo one change",
    description: &[
        "Undoes one change, with the dashboard's checks. It fails if the same value has changed \
         since, or if the result has new errors. If it removes access control, it says so first, and \
         asks on a terminal.",
    ],
    operands: "<number>",
    flags: &[
        Flag::switch(
            "confirm-open-api",
            "Undo it even if that publishes the API without authentication",
        ),
        JSON,
        CONFIG_FILE,
    ],
    static_flags: Some(UnknownFlagPolicy::Reject),
    ..Command::DEFAULT
};
