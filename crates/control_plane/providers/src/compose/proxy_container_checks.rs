//! Checks the proxy's container for published ports, Docker socket access and persistent
//! certificate storage.

use std::path::Path;

use config::Diagnostic;
use config::static_config::StaticConfiguration;

use super::ComposeProject;
use super::service::Service;

impl ComposeProject {
    /// Returns diagnostics for the proxy's container, if it is one of the services.
    pub fn check_proxy_container(&self, configuration: &StaticConfiguration) -> Vec<Diagnostic> {
        let proxy = self.services.iter().find(|(_, service)| service.is_proxy());
        let Some((key, service)) = proxy else { return Vec::new() };
        let mut found = check_redirect_ports(service, configuration);
        found.extend(check_socket_access(service, configuration));
        if !service.has_volumes_from {
            found.extend(check_acme_storage(service, configuration));
        }
        let about = |(message, hint)| {
            let finding = Diagnostic::warning("proxy-container", message).with_hint(hint);
            finding
                .with_object(format!("container of {key}"))
                .with_location(service.location.clone())
        };
        found.into_iter().map(about).collect()
    }
}

type MessageAndHint = (String, String);

/// Finds redirects to a port that is not published.
fn check_redirect_ports(
    service: &Service,
    configuration: &StaticConfiguration,
) -> Vec<MessageAndHint> {
    let port = |name: &str| {
        let entry_point = configuration.entry_points.get(name)?;
        entry_point.listen_address().ok().map(|address| address.port)
    };
    let is_published =
        |port: u16| service.published_ports.iter().any(|it| !it.is_udp && it.ports.contains(&port));
    let redirections = configuration.entry_points.iter().filter_map(|(name, entry_point)| {
        let redirections = entry_point.http.redirections.as_ref()?;
        let to = &redirections.entry_point.as_ref()?.to;
        let (from_port, to_port) = (port(name)?, port(to)?);
        (is_published(from_port) && !is_published(to_port)).then(|| {
            let message = format!(
                "entry point {name:?} redirects to {to:?}, whose port {to_port} is not published"
            );
            (message, format!("add \"{to_port}:{to_port}\" to its ports"))
        })
    });
    redirections.collect()
}

/// Checks access to the Docker socket, which is usually limited to root. The image does not run as
/// root.
fn check_socket_access(
    service: &Service,
    configuration: &StaticConfiguration,
) -> Option<MessageAndHint> {
    let providers = &configuration.providers;
    let asks = providers.docker.is_some() || providers.swarm.is_some();
    let has_socket = service.volumes.keys().any(|path| path.ends_with("docker.sock"));
    let is_own = has_own_image(service);
    (asks && has_socket && is_own && service.user.is_empty() && !service.has_group_add).then(|| {
        let message = "its user cannot access the Docker socket, so no containers are discovered";
        let hint = "add user: \"0\", or group_add with the ID of the socket's group";
        (message.to_owned(), hint.to_owned())
    })
}

/// Finds ACME storage outside a volume. CAs rate-limit repeated orders of the same certificates.
fn check_acme_storage(
    service: &Service,
    configuration: &StaticConfiguration,
) -> Vec<MessageAndHint> {
    let working_directory = Path::new(if has_own_image(service) { STATE_DIRECTORY } else { "/" });
    let resolvers = configuration.certificates_resolvers.iter();
    let lost = resolvers.filter_map(|(name, resolver)| {
        let storage = working_directory.join(&resolver.acme.as_ref()?.storage);
        let lasts = |directory: &Path| {
            service.volumes.contains_key(directory) || directory == Path::new(STATE_DIRECTORY)
        };
        (!storage.ancestors().any(lasts)).then(|| {
            let storage = storage.display();
            let message = format!(
                "{storage} of resolver {name:?} is not in a volume, so each new container orders all certificates again"
            );
            (message, "keep them in a volume, such as ./certificates:/certificates, with storage: /certificates/acme.json".to_owned())
        })
    });
    lost.collect()
}

/// Returns `false` for the drop-in image too, which behaves as Traefik's.
fn has_own_image(service: &Service) -> bool {
    let image = service.image.split(['@', ':']).next().unwrap_or_default();
    image.rsplit('/').next() == Some("ferrovia")
}

/// A volume of the images, and the working directory of the image `ferrovia`.
const STATE_DIRECTORY: &str = "/var/lib/ferrovia";
