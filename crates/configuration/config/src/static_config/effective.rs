//! Implicit settings of the static configuration.

use std::path::{Path, PathBuf};

use super::{EntryPoint, StaticConfiguration};

/// The name of the entry point for the API, ping and metrics.
pub const INTERNAL_ENTRY_POINT: &str = "traefik";
/// The data directory if neither the user nor systemd sets one.
const DATA_DIR: &str = "/var/lib/ferrovia";

impl StaticConfiguration {
    /// Adds the implicit entry points: `http` on `:80` if there is none, and `traefik` on `:8080`
    /// if an enabled feature uses it.
    pub fn apply_implicit_settings(&mut self) {
        if self.entry_points.is_empty() {
            self.entry_points.insert("http".to_owned(), new_entry_point(":80"));
        }
        if self.needs_internal_entry_point() {
            let internal = INTERNAL_ENTRY_POINT.to_owned();
            self.entry_points.entry(internal).or_insert_with(|| new_entry_point(":8080"));
        }
        self.watch_editor_dir();
    }

    /// Makes the file provider read and watch the directory that the editor writes to.
    fn watch_editor_dir(&mut self) {
        let Some(editor) = self.api.as_mut().and_then(|api| api.editor.as_mut()) else { return };
        if editor.folder.is_empty() && self.providers.file.is_none() {
            return;
        }
        let provider = self.providers.file.get_or_insert_default();
        provider.watch = true;
        if provider.directory.is_empty() && provider.filename.is_empty() {
            provider.directory.clone_from(&editor.folder);
        }
        if editor.folder.is_empty() {
            editor.folder = match provider.directory.is_empty() {
                false => provider.directory.clone(),
                true => {
                    let folder = Path::new(&provider.filename).parent();
                    folder.map(|folder| folder.display().to_string()).unwrap_or_default()
                }
            };
            if editor.folder.is_empty() && !provider.filename.is_empty() {
                editor.folder = ".".to_owned();
            }
        }
    }

    fn needs_internal_entry_point(&self) -> bool {
        let api = self.api.as_ref().is_some_and(|api| api.insecure);
        let ping = self
            .ping
            .as_ref()
            .is_some_and(|ping| !ping.manual_routing && ping.entry_point == INTERNAL_ENTRY_POINT);
        let prometheus = self.metrics.as_ref().and_then(|metrics| metrics.prometheus.as_ref());
        let prometheus = prometheus
            .is_some_and(|page| !page.manual_routing && page.entry_point == INTERNAL_ENTRY_POINT);
        let rest = self.providers.rest.as_ref().is_some_and(|rest| rest.insecure);
        api || ping || prometheus || rest
    }

    /// Returns `true` if an API may show this node's traffic: its own, or a control node's.
    pub fn records_traffic(&self) -> bool {
        self.api.is_some() || self.cluster.is_some()
    }

    /// Returns `true` if reading the API needs authentication.
    pub fn api_requires_login(&self) -> bool {
        self.api.as_ref().and_then(|api| api.editor.as_ref()).is_some_and(|it| it.require_login)
    }

    /// Returns the data directory. `state_directory` is systemd's `STATE_DIRECTORY`, a
    /// colon-separated list.
    pub fn effective_data_dir(&self, state_directory: Option<&str>) -> PathBuf {
        let from_systemd = state_directory.and_then(|list| list.split(':').next());
        let choices = [Some(self.data_dir.as_str()), from_systemd];
        let chosen = choices.into_iter().flatten().find(|folder| !folder.is_empty());
        PathBuf::from(chosen.unwrap_or(DATA_DIR))
    }

    /// Returns the entry points for routers that name none: those marked `asDefault`, or else all
    /// TCP entry points except `traefik`.
    pub fn default_entry_points(&self) -> Vec<&str> {
        let tcp = || self.entry_points.iter().filter(|(_, entry_point)| !entry_point.is_udp());
        let marked: Vec<_> = tcp()
            .filter(|(_, entry_point)| entry_point.as_default)
            .map(|(name, _)| name.as_str())
            .collect();
        if !marked.is_empty() {
            return marked;
        }
        tcp().map(|(name, _)| name.as_str()).filter(|name| *name != INTERNAL_ENTRY_POINT).collect()
    }
}

fn new_entry_point(address: &str) -> EntryPoint {
    EntryPoint { address: address.to_owned(), ..EntryPoint::default() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decode::decode;
    use crate::parse::{FileFormat, parse};

    /// Expects these entry points with their addresses, and these defaults.
    fn check(text: &str, entry_points: &[(&str, &str)], defaults: &[&str]) {
        let node = parse(text, "f", FileFormat::Yaml).expect("well-formed YAML");
        let mut configuration: StaticConfiguration =
            decode(&node, None, "").into_valid().unwrap_or_else(|| panic!("bad sample: {text}"));
        configuration.apply_implicit_settings();
        let found: Vec<_> = configuration
            .entry_points
            .iter()
            .map(|(name, entry_point)| (name.as_str(), entry_point.address.as_str()))
            .collect();
        assert_eq!(found, entry_points, "text: {text}");
        assert_eq!(configuration.default_entry_points(), defaults, "text: {text}");
    }

    #[test]
    fn implicit_http_and_traefik_entry_points_are_added() {
        check("", &[("http", ":80")], &["http"]);
        check("ping: {}", &[("http", ":80"), ("traefik", ":8080")], &["http"]);
        check("ping: {manualRouting: true}", &[("http", ":80")], &["http"]);
        check("ping: {entryPoint: http}", &[("http", ":80")], &["http"]);
        check("api: {}", &[("http", ":80")], &["http"]);
        check("api: {insecure: true}", &[("http", ":80"), ("traefik", ":8080")], &["http"]);
        check("metrics: {prometheus: {}}", &[("http", ":80"), ("traefik", ":8080")], &["http"]);
        check(
            "providers: {rest: {insecure: true}}",
            &[("http", ":80"), ("traefik", ":8080")],
            &["http"],
        );
        check(
            "{entryPoints: {a: {address: ':1'}, traefik: {address: ':2'}}, ping: {}}",
            &[("a", ":1"), ("traefik", ":2")],
            &["a"],
        );
    }

    #[test]
    fn enabling_the_editor_makes_the_file_provider_watch_the_edited_files() {
        let check = |text: &str, folder: &str, directory: &str| {
            let node = parse(text, "f", FileFormat::Yaml).expect("well-formed YAML");
            let mut configuration: StaticConfiguration = decode(&node, None, "")
                .into_valid()
                .unwrap_or_else(|| panic!("bad sample: {text}"));
            configuration.apply_implicit_settings();
            let editor = configuration.api.and_then(|api| api.editor).expect("an editor");
            let provider = configuration.providers.file.expect("a provider");
            assert_eq!((&*editor.folder, &*provider.directory), (folder, directory), "{text}");
            assert!(provider.watch);
        };
        check("api: {editor: {folder: /a}}", "/a", "/a");
        check("{api: {editor: {}}, providers: {file: {directory: /b, watch: false}}}", "/b", "/b");
        check("{api: {editor: {}}, providers: {file: {filename: /b/c.yml}}}", "/b", "");
        check("{api: {editor: {}}, providers: {file: {filename: c.yml}}}", ".", "");
        check("{api: {editor: {folder: /b/d}}, providers: {file: {directory: /b}}}", "/b/d", "/b");
    }

    #[test]
    fn as_default_selects_the_default_entry_points() {
        check(
            "entryPoints: {a: {address: ':1'}, b: {address: ':2', asDefault: true}}",
            &[("a", ":1"), ("b", ":2")],
            &["b"],
        );
        check(
            "entryPoints: {a: {address: ':1'}, u: {address: ':2/UDP'}}",
            &[("a", ":1"), ("u", ":2/UDP")],
            &["a"],
        );
    }

    #[test]
    fn data_dir_option_overrides_systemd_state_directory() {
        let check = |written: &str, state_directory, expected: &str| {
            let configuration =
                StaticConfiguration { data_dir: written.to_owned(), ..Default::default() };
            assert_eq!(configuration.effective_data_dir(state_directory), PathBuf::from(expected));
        };
        check("", None, "/var/lib/ferrovia");
        check("", Some(""), "/var/lib/ferrovia");
        check("", Some("/var/lib/proxy:/var/lib/other"), "/var/lib/proxy");
        check("/srv/ferrovia", Some("/var/lib/proxy"), "/srv/ferrovia");
    }
}
