//! The web application firewall.

use serde::{Deserialize, Serialize};

use crate::dynamic::is_zero;
use crate::secret_resource_refs::RulesFolder;

/// Web application firewall (WAF) with the OWASP Core Rule Set or other ModSecurity rules. Also
/// accepts the options of Traefik Hub's `coraza`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Waf {
    /// Directory of a Core Rule Set 4 release, with `crs-setup.conf` and `rules/*.conf`. Reloaded
    /// on change. Empty: only `directives` apply. If the default directory does not exist, the
    /// rules of the package or image apply. Default: `/etc/ferrovia/crs`.
    pub rules: RulesFolder,
    /// `detect` only writes matches to the access log; `block` also denies the request. Default:
    /// what `SecRuleEngine` says, or else `detect`. Example: `block`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub mode: String,
    /// Paranoia level, 1 to 4. Default: what `crs-setup.conf` says, or else 1. Example: `2`.
    #[serde(skip_serializing_if = "is_zero")]
    pub paranoia: i64,
    /// Anomaly score at which a request is blocked. Default: what `crs-setup.conf` says, or else 5.
    /// Example: `10`.
    #[serde(skip_serializing_if = "is_zero")]
    pub threshold: i64,
    /// Applications whose Core Rule Set exclusion plugins to load from beside the rules. Example:
    /// `[nextcloud]`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub applications: Vec<String>,
    /// Rule exclusions for false positives.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub allow: Vec<WafExclusion>,
    /// Request body limits by path. The most specific path applies.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub body_limits: Vec<WafBodyLimit>,
    /// ModSecurity directives, added to the other rules. If one is an `Include`, they replace the
    /// other rules. Example: `['SecRuleRemoveById 920350']`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub directives: Vec<String>,
    /// Internal: a tenant's own values in the persistent collections.
    #[doc(hidden)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub collection_scope: Option<WafCollectionScope>,
}

/// Values in the persistent collections that only one tenant's WAFs see. They hide shared values.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct WafCollectionScope {
    /// The tenant, such as a Kubernetes namespace.
    pub name: String,
    /// Whether this WAF writes the tenant's values instead of the shared ones.
    pub confines_writes: bool,
}

impl Default for Waf {
    fn default() -> Self {
        Self {
            rules: "/etc/ferrovia/crs".into(),
            mode: String::new(),
            paranoia: 0,
            threshold: 0,
            applications: Vec::new(),
            allow: Vec::new(),
            body_limits: Vec::new(),
            directives: Vec::new(),
            collection_scope: None,
        }
    }
}

/// A request body limit for a path.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct WafBodyLimit {
    /// The limit applies to this path and its subpaths. In a segment, `*` is any text and `{id}` a
    /// number, version or hash. Empty: all requests. Example: `/*/*/git-receive-pack`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path: String,
    /// Maximum body size to inspect, in bytes. Default: what `SecRequestBodyLimit` says, or else
    /// 13107200. Example: `1048576`.
    #[serde(skip_serializing_if = "is_zero")]
    pub max_bytes: i64,
    /// What happens to a larger body: `reject` responds with 413; `pass` inspects the first
    /// `maxBytes` and forwards all of it. Default: what `SecRequestBodyLimitAction` says, or else
    /// `reject`. Example: `pass`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub action: String,
}

/// A rule exclusion. Accepts an entry of the access log's `Firewall` field.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct WafExclusion {
    /// Rule ID. Example: `942100`.
    #[serde(skip_serializing_if = "is_zero")]
    pub id: i64,
    /// Selects all rules with this tag, instead of `id`. Requires `in`. Example: `OWASP_CRS`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub tag: String,
    /// Target to exclude. Empty: disables the whole rule. Example: `ARGS:query`.
    #[serde(rename = "in", skip_serializing_if = "String::is_empty")]
    pub place: String,
    /// Limits the exclusion to this path and its subpaths. Empty: all requests. Example: `/search`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path: String,
    /// Limits the exclusion to paths that match as a whole, instead of `path`. In a segment, `*`
    /// is any text and `{id}` a number, version or hash. A final `/**` adds all subpaths, and
    /// `/**/*.sql` those with such a last segment. Example: `"/posts/{id}/comments"`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path_pattern: String,
    /// Limits the exclusion to this request method. Example: `PUT`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub method: String,
    /// Limits the exclusion to requests of this media type, without parameters. Example:
    /// `text/plain`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub content_type: String,
}
