//! A site of the file provider as one value, read from the objects that the site form writes.
//!
//! The API, the status, the edit history and the form use it. Protection does not: it depends only
//! on the role of each router, so that a site which is not understood loses none.

mod address;
mod changes;
mod reader;
mod references;
pub(crate) mod roles;

use std::collections::BTreeMap;

pub use config::dynamic::SiteFeature;
use serde::Serialize;

pub use self::address::SiteAddress;
pub use self::changes::{SiteEdit, compare, explained_objects};
pub use self::reader::{SiteReader, trial_start};
pub use self::roles::{description_marks, is_marked_monitored, is_staging_router};

/// A site. Objects are named as in a file, without `@file`.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct SiteDefinition {
    /// The router with the site's rule.
    pub router: String,
    /// `null` for a custom rule.
    pub address: Option<SiteAddress>,
    pub routers: SiteRouters,
    /// The service of the requests that no path takes. With staging, that of production.
    pub service: String,
    pub paths: Vec<SitePath>,
    /// The middlewares of the requests that no path takes, in order.
    pub middlewares: Vec<String>,
    /// The middleware behind each of the site's access controls, limits, pages and other features.
    pub features: BTreeMap<SiteFeature, String>,
    pub staging: Option<SiteStaging>,
}

/// The other routers of a site, apart from its paths.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct SiteRouters {
    /// Redirects HTTP to HTTPS.
    pub redirect: Option<String>,
    /// For requests that need the login. Set together with `exempt`.
    pub login: Option<String>,
    pub exempt: Option<String>,
    /// For requests with the rate limit. Set together with `unlimited`.
    pub limited: Option<String>,
    pub unlimited: Option<String>,
    /// For the client addresses that get staging.
    pub staging: Option<String>,
    /// For the requests that no other child takes.
    pub fallback: Option<String>,
    /// Children that the form does not write.
    pub custom: Vec<String>,
}

/// A path with its own upstream.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct SitePath {
    pub path: String,
    pub router: String,
    pub service: String,
}

/// A release that some of a site's users get.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct SiteStaging {
    pub service: String,
    /// Whether the form has created that service.
    pub has_own_service: bool,
    /// The service that returns the users to production while staging is down.
    pub failover: Option<String>,
    /// The service that divides the users.
    pub split: Option<String>,
    /// The weights of production and staging in it, or else empty.
    pub weights: Vec<i64>,
    /// The client addresses that get staging, without a split.
    pub addresses: Vec<String>,
    /// When the trial began.
    pub since: Option<String>,
}

impl SiteDefinition {
    /// Returns the routers that the form writes.
    fn known_routers(&self) -> impl Iterator<Item = &str> {
        let SiteRouters { redirect, login, exempt, limited, unlimited, staging, fallback, .. } =
            &self.routers;
        let roles = [redirect, login, exempt, limited, unlimited, staging, fallback];
        let paths = self.paths.iter().map(|path| &path.router);
        [&self.router].into_iter().chain(roles.into_iter().flatten()).chain(paths).map(|it| &**it)
    }
}
