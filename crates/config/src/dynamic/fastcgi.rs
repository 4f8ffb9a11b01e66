//! How application servers run scripts.

use serde::{Deserialize, Serialize};

use super::Named;
use crate::references::secret_values;

/// Says which scripts the servers run, if they are `fastcgi://`. Not in Traefik.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct FastCgi {
    /// The folder of the application, as the servers have it. Default: the `root` of the `files` whose `scripts` lead
    /// here; without them it is required. Not in Traefik. Example: `/var/www/html`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub root: String,
    /// The script that answers for its folder. One that begins with a slash answers all paths that name no script.
    /// Default: `index.php`. Not in Traefik. Example: `/index.php`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub index: String,
    /// Splits paths into the script and what follows it, `PATH_INFO`: the two groups of an expression. Default: behind the
    /// first name that ends with `.php`, in folders whose names have no dot. Not in Traefik. Example: `^(/app\.php)(/.*)?$`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub split_path: String,
    /// Variables for the scripts, beside the usual ones or in their place. Not in Traefik. Example:
    /// `{APP_ENV: prod}`.
    #[serde(skip_serializing_if = "Named::is_empty")]
    #[serde(deserialize_with = "secret_values")]
    pub params: Named<String>,
}
