//! Runs commands in the context of the systemd service that uses the same configuration.
//!
//! Root can read every key and write every log, but the service cannot. So `check` and `explain`
//! run with the service's user, working directory and environment.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use config::Diagnostic;
use config::load_static::StaticConfigSource;
use config::static_config::StaticConfiguration;
use lifecycle::systemd::{SystemdPort, UNUSED_PORT_HINT};
use lifecycle::systemd_environment;
use rustix::fs::{Access, access};
use util::shell;

use crate::load_config;

/// The unit's settings, from `systemctl show`.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct SystemdUnit {
    pub(crate) user: String,
    groups: Vec<String>,
    arguments: Vec<String>,
    environment: Vec<(String, String)>,
    /// The working directory.
    working_dir: PathBuf,
    /// The writable directories, or `None` if only file permissions apply.
    writable_dirs: Option<Vec<PathBuf>>,
}

/// If run by root on the service's configuration, re-executes the command as the service. Otherwise
/// returns. `command_args` is the command name with its own arguments.
pub fn reexec_as_service(command_args: &[String], configuration: &[String]) {
    if !rustix::process::geteuid().is_root() || env::var_os(REEXEC_MARKER_ENV).is_some() {
        return;
    }
    let StaticConfigSource::File(file) = load_config::load(configuration).source else { return };
    let Some(service) = SystemdUnit::find().filter(|it| it.uses_config_file(&file)) else { return };
    let Ok(program) = env::current_exe() else { return };
    let text = fs::read_to_string(&file).unwrap_or_default();
    let command = |arguments: &[String]| {
        let mut command = Command::new("setpriv");
        // The file must not get a variable from root's shell that the service lacks.
        for (name, _) in load_config::environment() {
            if ["}", ":-"].iter().any(|end| text.contains(&format!("${{{name}{end}")))
                && !SYSTEMD_ENV_VARS.contains(&name.as_str())
            {
                command.env_remove(name);
            }
        }
        let ids = [("reuid", &service.user), ("regid", &service.groups[0])];
        command.args(ids.map(|(name, id)| format!("--{name}={id}")));
        command.arg(format!("--groups={}", service.groups.join(","))).arg("--").arg(&program);
        command
            .args(arguments)
            .envs(service.environment.iter().cloned())
            .env(REEXEC_MARKER_ENV, UNIT);
        command.current_dir(&service.working_dir);
        command
    };
    // The service user may be unable to execute this binary, or `setpriv` may be missing.
    let tried = command(&["version".to_owned()]).output();
    if tried.is_ok_and(|output| output.status.success()) {
        let _ = command(&[command_args, service.arguments.as_slice()].concat()).exec();
    }
}

impl SystemdUnit {
    /// Returns the service that this process was re-executed as.
    pub(crate) fn for_current_process() -> Option<Self> {
        env::var_os(REEXEC_MARKER_ENV).and_then(|_| Self::find())
    }

    /// Returns the service if it runs as a non-root user.
    fn find() -> Option<Self> {
        let users = |file: &str| fs::read_to_string(file).unwrap_or_default();
        Self::parse(&systemctl_show(UNIT)?, &users("/etc/passwd"), &users("/etc/group"))
    }

    fn parse(show_output: &str, users: &str, groups: &str) -> Option<Self> {
        let value = |name: &str| {
            let mut lines = show_output.lines().filter_map(|line| line.split_once('='));
            lines.find(|(key, _)| *key == name).map(|(_, value)| value).unwrap_or_default()
        };
        let user = value("User").to_owned();
        if value("LoadState") != "loaded" || user.is_empty() || user == "root" {
            return None;
        }
        // `{ path=… ; argv[]=/usr/bin/ferrovia --configFile=… ; ignore_errors=no ; … }`
        let (_, line) = value("ExecStart").split_once("argv[]=")?;
        let line = line.split(" ; ").next()?;
        let arguments = line.split_whitespace().skip(1).map(str::to_owned).collect();
        let own_group = match value("Group") {
            "" => users.lines().find_map(|line| {
                let fields: Vec<&str> = line.split(':').collect();
                (fields.first() == Some(&&*user)).then(|| fields.get(3).copied())?
            })?,
            group => group,
        };
        // `docker:x:999:ferrovia,ann`
        let joined = groups.lines().filter_map(|line| {
            let fields: Vec<&str> = line.split(':').collect();
            let is_in = fields.get(3)?.split(',').any(|member| member == user);
            is_in.then(|| fields[0])
        });
        let groups = std::iter::once(own_group)
            .chain(joined)
            .chain(value("SupplementaryGroups").split_whitespace());
        let folder = match value("WorkingDirectory").trim_start_matches('!') {
            "" | "~" => "/",
            folder => folder,
        };
        Some(Self {
            groups: groups.map(str::to_owned).collect(),
            arguments,
            environment: systemd_environment::load_variables(show_output),
            working_dir: folder.into(),
            writable_dirs: (value("ProtectSystem") == "strict").then(|| parse_writable_dirs(value)),
            user,
        })
    }

    fn uses_config_file(&self, file: &Path) -> bool {
        let StaticConfigSource::File(its) = load_config::load(&self.arguments).source else {
            return false;
        };
        its.canonicalize().ok().is_some_and(|its| file.canonicalize().is_ok_and(|it| it == its))
    }

    /// Reports log files and ACME storage that the service cannot write.
    pub(crate) fn check_writable_files(
        &self,
        configuration: &StaticConfiguration,
    ) -> Vec<Diagnostic> {
        let StaticConfiguration { log, access_log, certificates_resolvers, .. } = configuration;
        let mut found = Vec::new();
        let mut look = |option: &str, path: &str, is_fatal: bool| {
            if path.is_empty() || self.can_write(&self.working_dir.join(path)) {
                return;
            }
            let message = format!("{option}: the service cannot write {path:?}");
            let is_data = option.starts_with("certificates");
            let code = if is_data { "acme-storage" } else { "unusable-telemetry" };
            let finding = match is_fatal {
                true => Diagnostic::error(code, message),
                false => Diagnostic::warning(code, message),
            };
            found.push(finding.with_hint(self.permission_hint(Path::new(path), is_data)));
        };
        if let Some(log) = log {
            look("log.filePath", &log.file_path, false);
        }
        if let Some(log) = access_log {
            look("accessLog.filePath", &log.file_path, false);
        }
        for (name, resolver) in certificates_resolvers {
            if let Some(acme) = &resolver.acme {
                let option = format!("certificatesResolvers.{name}.acme.storage");
                look(&option, &acme.storage, true);
            }
        }
        found
    }

    fn can_write(&self, path: &Path) -> bool {
        let open = self.writable_dirs.iter().flatten().find(|dir| path.starts_with(dir));
        if self.writable_dirs.is_some() && open.is_none_or(|dir| !dir.exists()) {
            // systemd creates the service's own directories on start.
            return open.is_some();
        }
        // Ferrovia creates other missing directories.
        let there = path.ancestors().find(|part| part.exists());
        there.is_none_or(|there| access(there, Access::WRITE_OK).is_ok())
    }

    fn permission_hint(&self, path: &Path, is_data: bool) -> String {
        let kind = if is_data { "/var/lib" } else { "/var/log" };
        let name = path.file_name().unwrap_or_default().display();
        let own = self.writable_dirs.iter().flatten().find(|dir| dir.starts_with(kind));
        match own.filter(|own| !path.starts_with(own)) {
            Some(own) => format!("use {}/{name}", own.display()),
            None => format!(
                "run as root: chown {} {}",
                shell::quote(&self.user),
                shell::quote_path(path)
            ),
        }
    }
}

/// Reports ports that systemd holds for the service but that no entry point uses.
pub(crate) fn check_unused_sockets(entry_points: &[(&str, u16)]) -> Vec<Diagnostic> {
    let shown = systemctl_show(SOCKET_UNIT).unwrap_or_default();
    let is_active = shown.lines().any(|line| line == "ActiveState=active");
    let name = shown.lines().find_map(|line| line.strip_prefix("FileDescriptorName="));
    // `Listen=[::]:80 (Stream)`
    let ports = shown.lines().filter_map(|line| {
        let address = line.strip_prefix("Listen=")?.strip_suffix(" (Stream)")?;
        address.rsplit(':').next()?.parse().ok()
    });
    let held = ports
        .filter(|_| is_active)
        .map(|port| SystemdPort { name: name.unwrap_or(SOCKET_UNIT).to_owned(), port });
    let problems = held.filter_map(|held| held.unused_warning(entry_points));
    problems.map(|it| Diagnostic::warning("entry-point", it).with_hint(UNUSED_PORT_HINT)).collect()
}

fn systemctl_show(unit: &str) -> Option<String> {
    let output = Command::new("systemctl").args(["show", unit]).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Returns the directories that stay writable under `ProtectSystem=strict`.
fn parse_writable_dirs<'a>(value: impl Fn(&str) -> &'a str) -> Vec<PathBuf> {
    let own = systemd_environment::SERVICE_DIRECTORIES.iter().flat_map(|(name, _, folder)| {
        value(name).split_whitespace().map(|own| Path::new(folder).join(own)).collect::<Vec<_>>()
    });
    let others = value("ReadWritePaths").split_whitespace();
    let others = others.map(|path| PathBuf::from(path.trim_start_matches(['-', '+'])));
    own.chain(others).chain(["/tmp", "/var/tmp", "/dev", "/proc"].map(PathBuf::from)).collect()
}

const SYSTEMD_ENV_VARS: [&str; 5] = ["HOME", "LOGNAME", "PATH", "SHELL", "USER"];
const UNIT: &str = "ferrovia.service";
const SOCKET_UNIT: &str = "ferrovia.socket";
/// The environment variable that marks a process re-executed as the service.
const REEXEC_MARKER_ENV: &str = "STANDS_IN_FOR";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn systemctl_show_output_is_parsed() {
        let shown = "LoadState=loaded\nUser=ferrovia\nGroup=\nSupplementaryGroups=docker\n\
                     ExecStart={ path=/usr/bin/ferrovia ; argv[]=/usr/bin/ferrovia --configFile=/a.yml ; \
                     ignore_errors=no ; }\nEnvironment=A=b \"C=d e\"\nProtectSystem=strict\n\
                     StateDirectory=ferrovia\nReadWritePaths=-/srv/logs\n";
        let users = "root:x:0:0::/:/bin/sh\nferrovia:x:998:997::/:/bin/false\n";
        let groups = "ssl-cert:x:101:ann,ferrovia\nother:x:1:ann\n";
        let service = SystemdUnit::parse(shown, users, groups).expect("a service");
        assert_eq!(service.groups, ["997", "ssl-cert", "docker"]);
        assert_eq!(service.arguments, ["--configFile=/a.yml"]);
        assert_eq!(service.environment[0].1, "/var/lib/ferrovia");
        assert_eq!(service.environment[2], ("C".to_owned(), "d e".to_owned()));
        let writable = service.writable_dirs.expect("a list");
        assert_eq!(&writable[..2], ["/var/lib/ferrovia", "/srv/logs"].map(PathBuf::from));
        assert_eq!(SystemdUnit::parse("LoadState=not-found\nUser=a\n", users, groups), None);
    }
}
