//! Helpers shared by several middlewares.

pub(crate) mod client_address;
pub(crate) mod cpu_work_limit;
pub(crate) mod fair_semaphore;
pub(crate) mod fixed_headers;
pub(crate) mod go_path_escaping;
pub(crate) mod htpasswd;
pub(crate) mod implicit_vary;
pub(crate) mod log_throttle;
pub(crate) mod password_hash_lint;
pub(crate) mod path_replacement;
pub(crate) mod redirect;
pub(crate) mod source_criterion;
pub(crate) mod threshold_expression;
pub(crate) mod variable_template;
