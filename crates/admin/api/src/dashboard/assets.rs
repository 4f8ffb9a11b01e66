//! Embedded dashboard assets, compressed once.

use std::borrow::Cow;
use std::io::Write;
use std::sync::LazyLock;

use aws_lc_rs::digest::{SHA256, digest};
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::HeaderValue;
use util::hex;

/// An asset in plain and gzip form.
#[derive(Debug)]
pub(super) struct Asset {
    /// Path, with a leading slash.
    path: &'static str,
    pub(super) content_type: &'static str,
    pub(super) etag: HeaderValue,
    pub(super) uncompressed: Bytes,
    pub(super) gzip: Bytes,
}

/// All assets. Initialization takes a few milliseconds.
static ASSETS: LazyLock<Vec<Asset>> = LazyLock::new(|| {
    let index = build_index_page();
    let outside = index.replace("\"./", "\"dashboard/");
    let pages = [("/index.html", index), ("/index.html?outside", outside)];
    let pages = pages.map(|(name, text)| Asset::new(name, Cow::Owned(text)));
    let sources = SOURCES.iter().map(|(name, text)| Asset::new(name, Cow::Borrowed(text)));
    sources.chain(pages).collect()
});

/// Initializes the assets if that has not happened yet.
pub(super) fn init() {
    LazyLock::force(&ASSETS);
}

/// Looks up an asset by path, with or without the `/dashboard` prefix.
pub(super) fn find(path: &str) -> Option<&'static Asset> {
    let name = path.strip_prefix("/dashboard").unwrap_or(path);
    ASSETS.iter().find(|file| file.path == name)
}

/// Returns `true` if the path is an editor asset. These are served only with `api.editor`.
pub(super) fn is_editor_asset(path: &str) -> bool {
    path.strip_prefix("/dashboard").unwrap_or(path).starts_with(EDITOR_PATH_PREFIX)
}

impl Asset {
    fn new(path: &'static str, text: Cow<'static, str>) -> Self {
        let content_type = match path.rsplit('.').next() {
            Some("css") => "text/css; charset=utf-8",
            Some("js") => "text/javascript; charset=utf-8",
            Some("svg") => "image/svg+xml",
            _ => "text/html; charset=utf-8",
        };
        let uncompressed = match text {
            Cow::Borrowed(text) => Bytes::from_static(text.as_bytes()),
            Cow::Owned(text) => Bytes::from(text),
        };
        let hash = digest(&SHA256, &uncompressed);
        let hash: String = hex::encode(&hash.as_ref()[..8]);
        // The ETag is weak because it also covers the compressed form (RFC 9110 section 8.8.1).
        let etag = HeaderValue::from_str(&format!("W/\"{hash}\""))
            .expect("hex digits are a valid header value");
        let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
        encoder.write_all(&uncompressed).expect("writing to memory cannot fail");
        let gzip = encoder.finish().expect("writing to memory cannot fail").into();
        Self { path, content_type, etag, uncompressed, gzip }
    }
}

/// Builds the index page with a preload link for every module, so that browsers do not discover
/// imports one by one.
fn build_index_page() -> String {
    let is_module =
        |name: &str| name.ends_with(".js") && name != "/theme.js" && !is_editor_asset(name);
    let modules = SOURCES.iter().filter(|(name, _)| is_module(name));
    let links = modules.map(|(name, _)| format!("<link rel=\"modulepreload\" href=\".{name}\">"));
    INDEX_HTML.replace("<!-- modules -->", &links.collect::<String>())
}

const INDEX_HTML: &str = include_str!("../../dashboard/index.html");

macro_rules! sources {
    ($($name:literal)*) => {
        [$((concat!("/", $name), include_str!(concat!("../../dashboard/", $name)))),*]
    };
}

const SOURCES: &[(&str, &str)] = &sources![
    "style.css" "icon.svg" "theme.js" "main.js"
    "session.js" "pages/edit/acme-contact.js" "pages/edit/code-editor.js" "pages/edit/file-text.js"
    "pages/edit/row-form.js" "pages/edit/two-factor.js" "pages/edit/vendor/codemirror.js"
    "pages/edit/vendor/qr.js" "account-menu.js" "pages/help.js" "pages/edit/settings/backup.js"
    "pages/edit/settings/certificates.js" "pages/edit/settings/confirm.js"
    "pages/edit/settings/entry-form.js" "pages/edit/settings/entry-list.js"
    "pages/edit/settings/notifications.js" "pages/edit/settings/page.js"
    "permissions.js" "example-url.js" "pages/router-site.js" "pages/edit/user-form.js"
    "pages/edit/user-changes.js"
    "machine-drain.js" "pages/edit/site/drain-note.js"
    "api.js" "browse.js" "dom.js" "format.js" "line.js" "objects.js" "parts.js" "plot.js" "search.js"
    "series.js" "actions.js" "confirm-dialog.js" "status.js" "pages/certificates.js"
    "traffic-charts.js" "loading.js" "requests.css" "node-bar.js" "pages/local-ca.js"
    "pages/site-traffic.js" "pages/requests/export.js" "pages/requests/in-flight.js"
    "pages/requests/details.js" "pages/requests/filters.js" "pages/requests/page.js"
    "pages/requests/table.js" "pages/requests/top-lists.js" "pages/requests/types.js"
    "pages/attention.js" "pages/changes.js" "pages/explain.js" "pages/finding.js" "pages/lists.js"
    "pages/middleware.js" "pages/nodes.js" "pages/overview.js" "pages/router.js" "pages/service.js"
    "pages/waf.js" "pages/waf-allow.js" "pages/edit/waf-allow.js"
    "pages/site-monitoring.js"
    "pages/sites.js" "pages/site-checks.js" "pages/edit/certificate-upload.js"
    "pages/edit/emptied-options.js" "pages/edit/lost-guards.js"
    "pages/edit/open-api.js" "pages/edit/site/catalog.js" "pages/edit/site/conflicts.js"
    "pages/edit/site/container-labels.js" "pages/edit/site/draft.js" "pages/edit/site/features.js"
    "pages/edit/site/hostnames.js" "pages/edit/site/page.js" "pages/edit/site/plan-middlewares.js"
    "pages/edit/site/plan-service.js" "pages/edit/site/plan.js" "pages/edit/site/removal.js"
    "pages/edit/site/saved.js" "pages/edit/site/sections.js" "pages/edit/site/stored.js"
    "pages/edit/site/switches.js" "pages/edit/site/rows.js"
    "pages/edit/site/plan-destination.js" "pages/edit/site/plan-paths.js" "pages/edit/site/plan-tls.js"
    "pages/edit/site/plan-upstreams.js" "pages/edit/site/visitor-page.js"
    "pages/edit/site/exemption-fields.js" "pages/edit/site/exemption-rule.js"
    "pages/edit/site/header-lines.js" "pages/edit/site/pin-field.js" "pages/edit/site/plan-clone.js"
    "pages/edit/site/plan-exemptions.js" "pages/edit/site/plan-pin.js"
    "pages/edit/site/plan-rate-limit.js" "pages/edit/site/rate-limit-fields.js"
    "pages/edit/site/plan-staging.js" "pages/edit/site/staging-end.js"
    "pages/edit/site/staging-fields.js" "pages/site-staging.js"
    "latency.js" "pages/site-services.js" "pages/site-timings.js"
    "pages/edit/option-labels.js" "pages/edit/pending-save.js"
    "pages/edit/calls.js" "pages/edit/certificates.js" "pages/edit/create.js" "pages/edit/edit.css"
    "pages/edit/editor.js" "pages/edit/elsewhere.js" "pages/edit/fields.js" "pages/edit/files.js"
    "pages/edit/form.js" "pages/edit/history.js" "pages/edit/keep.js" "pages/edit/labels.js"
    "pages/edit/lines.js" "pages/edit/link.js" "pages/edit/login.js" "pages/edit/object.js"
    "pages/edit/panel.js" "pages/edit/users.js" "pages/edit/yaml.js"
    "pages/edit/cluster.js" "pages/edit/missing.js" "pages/edit/undo.js"
    "pages/edit/site/field-errors.js" "pages/edit/site/ip-ranges.js" "pages/edit/site/option-values.js"
    "pages/edit/file-hashes.js" "pages/edit/login-again.js" "pages/edit/lost-response.js"
    "pages/edit/merge-conflicts.js" "pages/edit/outage-warnings.js" "pages/edit/unsaved-input.js"
    "pages/edit/site/latest.js" "pages/edit/site/merge-values.js"
    "pages/edit/site/folds.js" "pages/address-lists.js"
];
/// Path prefix of the editor's assets.
const EDITOR_PATH_PREFIX: &str = "/pages/edit/";

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;

    fn names(folder: &Path, prefix: &str, names: &mut Vec<String>) {
        for entry in fs::read_dir(folder).expect("a folder") {
            let entry = entry.expect("an entry");
            let name = format!("{prefix}/{}", entry.file_name().to_string_lossy());
            match entry.file_type().expect("a type").is_dir() {
                true => self::names(&entry.path(), &name, names),
                false => names.push(name),
            }
        }
    }

    #[test]
    fn every_dashboard_file_is_embedded() {
        let mut expected = Vec::new();
        names(Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/dashboard")), "", &mut expected);
        expected.sort();
        let mut found: Vec<&str> = SOURCES.iter().map(|(name, _)| *name).collect();
        found.push("/index.html");
        found.sort_unstable();
        assert_eq!(found, expected);
    }
}
