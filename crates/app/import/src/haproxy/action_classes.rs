//! HAProxy's actions, grouped by their effect on a request.

/// Actions that restrict access.
pub(super) const DENY_ACTIONS: &[&str] = &[
    "deny",
    "tarpit",
    "reject",
    "silent-drop",
    "block",
    "auth",
    "reqdeny",
    "reqideny",
    "reqtarpit",
    "reqitarpit",
];

/// Actions that change request headers.
pub(super) const HEADER_ACTIONS: &[&str] = &[
    "set-header",
    "add-header",
    "del-header",
    "reqadd",
    "replace-header",
    "replace-value",
    "reqdel",
    "reqidel",
];

/// Actions that determine which upstream receives a request, and what it receives.
pub(super) const ROUTING_ACTIONS: &[&str] = &[
    "redirect",
    "return",
    "use-service",
    "set-method",
    "set-path",
    "set-pathq",
    "set-uri",
    "replace-path",
    "replace-pathq",
    "replace-uri",
    "reqrep",
    "reqirep",
];

/// Actions that stop the evaluation of their rule set.
pub(super) const ALLOW_ACTIONS: [&str; 6] =
    ["allow", "accept", "reqallow", "reqiallow", "reqpass", "reqipass"];

/// Returns the variable that an action such as `set-var(txn.a)` changes.
pub(super) fn target_variable(action: &str) -> Option<&str> {
    let (name, arguments) = action.split_once('(')?;
    let is_change = ["set-var", "set-var-fmt", "unset-var"].contains(&name);
    arguments.split([',', ')']).next().filter(|_| is_change)
}
