//! The check target: the proxy's configuration, and input files that replace its provider sources.

use std::collections::BTreeSet;
use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use config::Diagnostic;
use config::load_static::{self, LoadedStaticConfig, StaticConfigSource};
use config::parse::{FileFormat, decode_source};
use config::static_config::{Docker, StaticConfiguration, Swarm, is_docker_provider};
use kubernetes::Manifests;
use provider_api::Provider;
use providers::{
    ComposeProject, ComposeProvider, ConsulDefinitionsProvider, FileProvider, ProxyInvocation,
};
use proxy::entry_point_config;

use crate::candidate_files::{self, CandidateDirectory};
use crate::external_ref_placeholders::UnavailableSources;
use crate::input_files::{self, InputFiles};
use crate::load_config;

/// The configuration and files to check.
pub(crate) struct CheckTarget {
    input_files: InputFiles,
    compose: Option<ComposeProject>,
    manifests: Option<Manifests>,
    /// The parts of the deployment that the check cannot see.
    pub(crate) unavailable_sources: UnavailableSources,
    /// The display name of the configuration's source.
    pub(crate) source_name: String,
    /// A hint in case this is not the intended configuration.
    pub(crate) hint: Option<&'static str>,
    /// Says which file each candidate replaces, and which Ingresses are not checked.
    pub(crate) notes: Vec<String>,
    /// The installed files among which the candidates are checked.
    pub(crate) neighbors: Vec<PathBuf>,
}

impl CheckTarget {
    /// Loads the input files and the static configuration. That comes from `args`, else from the
    /// proxy service in the Compose files, else from the usual startup locations.
    pub(crate) fn load(
        input_files: InputFiles,
        mut args: Vec<String>,
    ) -> (Self, LoadedStaticConfig) {
        let file = input_files.static_configs.last();
        args.extend(file.map(|file| format!("--configFile={}", file.display())));
        let mut compose = (!input_files.compose.is_empty())
            .then(|| ComposeProject::load(&input_files.compose, &load_config::environment()));
        let proxy =
            compose.as_ref().and_then(ComposeProject::proxy_invocation).filter(|_| args.is_empty());
        let mut loaded = match &proxy {
            Some(proxy) => load_static::load_without_search(&proxy.arguments, &proxy.environment),
            None => load_config::load(&args),
        };
        let has_errors = loaded.diagnostics.iter().any(Diagnostic::is_error);
        let is_guess = has_errors && proxy.as_ref().is_some_and(|proxy| proxy.has_unset_variables);
        // A Compose file may be named after its service, such as traefik.yml.
        let is_other = |source: &StaticConfigSource| matches!(source, StaticConfigSource::File(path) if input_files::is_compose(path));
        if is_guess
            || !input_files.compose.is_empty() && args.is_empty() && is_other(&loaded.source)
        {
            loaded = load_static::load_without_search(&[], &[]);
        }
        let is_default = loaded.source == StaticConfigSource::Defaults;
        let mut source = loaded.source.to_string();
        let mut unavailable_sources = UnavailableSources::default();
        let mut hint = None;
        if let Some(proxy) = &proxy {
            let configuration =
                loaded.configuration.as_ref().filter(|_| !proxy.is_config_unavailable);
            let found = compose.as_ref().zip(configuration);
            let found =
                found.map(|(compose, configuration)| compose.check_proxy_container(configuration));
            loaded.diagnostics.extend(found.unwrap_or_default());
            source = "the proxy in the Compose file".to_owned();
            unavailable_sources = map_container_paths(&mut loaded, proxy);
            loaded.detect_combined_file();
            unavailable_sources.lacks_static_config |= is_guess;
            let providers = loaded.configuration.as_ref().map(|it| &it.providers);
            unavailable_sources.reads_other_projects =
                compose.as_ref().is_some_and(ComposeProject::is_proxy_shared)
                    && providers.is_some_and(|it| it.docker.is_some() || it.swarm.is_some());
        } else if is_default && input_files.has_provider_files() {
            unavailable_sources.lacks_static_config = true;
        } else if is_default && let Some(arguments) = container_proxy_args() {
            loaded = load_config::load(&arguments);
            source = format!("the running Ferrovia, configured by {}", loaded.source);
        } else if is_default {
            hint = Some(NO_CONFIG_HINT);
        }
        if let Some(compose) = &compose {
            loaded.diagnostics.extend(compose.diagnostics.iter().cloned());
        }
        let manifests =
            (!input_files.manifests.is_empty()).then(|| read_manifests(&input_files.manifests));
        if let Some(manifests) = &manifests {
            loaded.diagnostics.extend(manifests.diagnostics.iter().cloned());
        }
        // Other containers, files and services are not inspected.
        if input_files.has_provider_files() && proxy.is_none() {
            let others =
                ["docker", "swarm", "rancher", "consulcatalog", "kubernetes", "kubernetescrd"];
            unavailable_sources.providers.extend(others.map(Arc::from));
        }
        if unavailable_sources.lacks_static_config {
            source =
                format!("{}, without the proxy's static configuration", input_files.format_names());
            // Labels name files of the proxy's container.
            unavailable_sources.is_containerized |= compose.is_some();
            compose.iter_mut().for_each(|compose| compose.skips_unlabeled = true);
        }
        (
            Self {
                input_files,
                compose,
                manifests,
                unavailable_sources,
                source_name: source,
                hint,
                notes: Vec::new(),
                neighbors: Vec::new(),
            },
            loaded,
        )
    }

    /// Returns the configured providers, with the input files replacing their sources.
    pub(crate) fn build_providers(
        &mut self,
        configuration: &StaticConfiguration,
    ) -> Result<Vec<Arc<dyn Provider>>, Diagnostic> {
        let mut providers = providers::providers_from_config(configuration);
        if !self.input_files.consul_services.is_empty() {
            providers.retain(|provider| !provider.name().starts_with("consulcatalog"));
            let settings = configuration.providers.consul_catalog.clone().unwrap_or_default();
            providers.push(Arc::new(ConsulDefinitionsProvider::new(
                &self.input_files.consul_services,
                &settings,
            )));
        }
        if let Some(files) = self.build_file_provider(configuration)? {
            providers.retain(|provider| &*provider.name() != "file");
            providers.push(Arc::new(files));
        }
        if let Some(manifests) = &self.manifests {
            providers.retain(|provider| !provider.name().starts_with("kubernetes"));
            providers.extend(manifests.build_providers(configuration));
            let unselected = manifests.describe_unselected(configuration);
            self.notes.extend(unselected.iter().map(|reason| format!("not checked: {reason}")));
        }
        if let Some(compose) = &self.compose {
            providers.retain(|provider| !["swarm", "rancher"].contains(&&*provider.name()));
            providers.retain(|provider| !is_docker_provider(&provider.name()));
            let groups = configuration.providers.docker.iter().flat_map(Docker::host_groups);
            let limited = groups.filter(|group| !group.hostnames.is_empty());
            self.unavailable_sources
                .providers
                .extend(limited.map(|group| Arc::<str>::from(group.provider)));
            providers.push(Arc::new(build_compose_provider(compose.clone(), configuration)));
        }
        Ok(providers)
    }

    /// Returns `None` if the configured file provider reads the input files already.
    fn build_file_provider(
        &mut self,
        configuration: &StaticConfiguration,
    ) -> Result<Option<FileProvider>, Diagnostic> {
        let InputFiles { dynamic, dynamic_directories, replaced, .. } = &self.input_files;
        let settings = configuration.providers.file.as_ref();
        let known = settings.and_then(FileProvider::new).map(|it| it.files()).unwrap_or_default();
        let known = BTreeSet::from_iter(known.iter().filter_map(|file| file.canonicalize().ok()));
        let is_known = |file: &PathBuf| file.canonicalize().is_ok_and(|it| known.contains(&it));
        if replaced.is_none() && dynamic.iter().all(is_known) {
            return Ok(None);
        }
        let directory = CandidateDirectory::open(configuration);
        let is_complete = directory.as_ref().is_some_and(|directory| {
            dynamic_directories.iter().any(|operand| directory.is_replaced_by(operand))
        });
        if let Some(mut directory) = directory.filter(|_| !is_complete) {
            match replaced {
                Some(replaced) => {
                    let path = directory.resolve_target(replaced);
                    let path = path.map_err(|error| Diagnostic::error("unreadable-file", error))?;
                    directory.substitute(path, &dynamic[0]);
                }
                None => directory.place_all(dynamic),
            }
            self.notes.extend(directory.describe());
            self.neighbors = directory.neighbors(dynamic);
            return Ok(Some(directory.into_provider()));
        }
        let has_one_file = settings.is_some_and(|it| it.directory.is_empty());
        if !has_one_file && !is_complete {
            self.unavailable_sources.providers.insert("file".into());
        }
        Ok(Some(candidate_files::read_alone(dynamic, replaced.as_deref())))
    }

    /// Reports entry points whose HTTP/3 port the proxy's container does not publish.
    pub(crate) fn check_http3_ports(&self, configuration: &StaticConfiguration) -> Vec<Diagnostic> {
        let Some(compose) = &self.compose else { return Vec::new() };
        let entry_points = configuration.entry_points.iter();
        let found = entry_points.filter_map(|(name, entry_point)| {
            let settings =
                entry_point_config::build_settings(name, entry_point, &configuration.global)
                    .ok()?;
            settings.http3?;
            compose.check_http3(name, settings.address.port())
        });
        found.collect()
    }

    /// Maps findings to lines in the input files, and drops those that depend on unavailable parts.
    pub(crate) fn locate_and_filter(&self, diagnostics: &mut Vec<Diagnostic>) {
        self.unavailable_sources.retain_conclusive(diagnostics);
        if let Some(compose) = &self.compose {
            compose.locate_diagnostics(diagnostics);
        }
    }
}

fn read_manifests(files: &[PathBuf]) -> Manifests {
    let mut manifests = Manifests::default();
    for path in files {
        let read = match path.to_str() {
            Some("-") => {
                let mut bytes = Vec::new();
                std::io::stdin().lock().read_to_end(&mut bytes).map(|_| bytes)
            }
            _ => fs::read(path),
        };
        let name = path.display().to_string();
        match read.map(|bytes| decode_source(&bytes, &name, FileFormat::Yaml)) {
            Ok(Ok(text)) => manifests.add_file(&text, &name),
            Ok(Err(error)) => manifests.diagnostics.push(error.into()),
            Err(error) => {
                let found = Diagnostic::error("unreadable-file", format!("{name}: {error}"));
                manifests.diagnostics.push(found);
            }
        }
    }
    manifests
}

fn build_compose_provider(
    compose: ComposeProject,
    configuration: &StaticConfiguration,
) -> ComposeProvider {
    let docker = configuration.providers.docker.clone();
    let rancher = configuration.providers.rancher.clone();
    match &configuration.providers.swarm {
        _ if rancher.is_some() || compose.is_for_rancher() => {
            ComposeProvider::rancher(compose, rancher.unwrap_or_default(), configuration)
        }
        Some(swarm) if docker.is_none() => ComposeProvider::swarm(compose, swarm.clone()),
        None if docker.is_none() && compose.is_swarm_stack() => {
            ComposeProvider::swarm(compose, Swarm::default())
        }
        _ => ComposeProvider::docker(compose, docker.unwrap_or_default()),
    }
}

/// Maps container paths in the proxy's settings to host paths. Returns what is unavailable on this
/// machine.
fn map_container_paths(
    loaded: &mut LoadedStaticConfig,
    proxy: &ProxyInvocation,
) -> UnavailableSources {
    let mut elsewhere = UnavailableSources {
        lacks_static_config: proxy.is_config_unavailable,
        is_containerized: true,
        ..UnavailableSources::default()
    };
    let Some(configuration) = &mut loaded.configuration else { return elsewhere };
    let here = |inside: &str| {
        let here =
            proxy.host_path(Path::new(inside)).filter(|here| !inside.is_empty() && here.exists());
        here.map(|path| path.display().to_string()).unwrap_or_default()
    };
    if let Some(files) = &mut configuration.providers.file {
        files.directory = here(&files.directory);
        files.filename = here(&files.filename);
        if files.directory.is_empty() && files.filename.is_empty() {
            configuration.providers.file = None;
            elsewhere.providers.insert("file".into());
        }
    }
    let resolvers = configuration.certificates_resolvers.values_mut();
    for acme in resolvers.filter_map(|resolver| resolver.acme.as_mut()) {
        acme.storage = here(&acme.storage);
    }
    elsewhere
}

/// Returns the arguments of the Ferrovia that runs as PID 1 of this container, if any.
pub fn container_proxy_args() -> Option<Vec<String>> {
    if std::process::id() == 1 {
        return None;
    }
    proxy_args(&system::pid1_arguments()?).map(crate::load_config::with_image_defaults)
}

/// Returns the arguments if the command line starts the proxy.
fn proxy_args(command_line: &[String]) -> Option<Vec<String>> {
    let (program, arguments) = command_line.split_first()?;
    let (name, arguments) = (Path::new(program).file_name()?, arguments.to_vec());
    (name == "ferrovia" && arguments.iter().all(|it| it.starts_with('-'))).then_some(arguments)
}

const NO_CONFIG_HINT: &str = "\
no configuration file, flags or environment variables found; pass --configFile=<path>, the flags that the proxy is
started with, or a Compose file";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proxy_flags_are_extracted_from_the_container_command() {
        let check = |line: &str, expected: Option<&[&str]>| {
            let expected = expected.map(|words| words.iter().map(ToString::to_string).collect());
            let line: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
            assert_eq!(proxy_args(&line), expected, "{line:?}");
        };
        check("/usr/bin/ferrovia --api --ping", Some(&["--api", "--ping"]));
        check("ferrovia", Some(&[]));
        check("ferrovia check", None);
        check("/sbin/init", None);
        check("", None);
    }
}
