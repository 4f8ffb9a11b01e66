//! The source proxies, and the generation and validation of their configurations.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result};
use testkit::certificates::TestPki;

use super::directive::{BlockStyle, Directive, indices_by_line, remove_directives, write};
use super::{caddy, haproxy, nginx, routing};
use crate::compared_proxies::{InstalledProxy, ProxyKind};
use crate::external_programs::find_on_path;
use crate::random::Random;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SourceProxy {
    Nginx,
    Haproxy,
    Caddy,
}

/// What the generated sites do, and so which differences count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Focus {
    /// Many kinds of access control. Bypasses and denials count.
    Access,
    /// Overlapping hosts and paths. Another status, upstream, path or redirect counts too.
    Routing,
}

impl Focus {
    pub(super) const ALL: [Self; 2] = [Self::Access, Self::Routing];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Access => "access",
            Self::Routing => "routing",
        }
    }
}

/// The configuration generated from one seed: global directives and small independent sites.
#[derive(Clone, Debug)]
pub(super) struct GeneratedConfig {
    pub(super) source_proxy: SourceProxy,
    pub(super) focus: Focus,
    pub(super) global_directives: Vec<Directive>,
    pub(super) sites: Vec<Vec<Directive>>,
}

impl SourceProxy {
    pub(super) const ALL: [Self; 3] = [Self::Nginx, Self::Haproxy, Self::Caddy];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Nginx => "nginx",
            Self::Haproxy => "haproxy",
            Self::Caddy => "caddy",
        }
    }

    pub(super) fn is_installed(self) -> bool {
        find_on_path(self.name()).is_some()
    }

    /// Returns the program in PATH, with its version.
    pub(super) fn find_program(self) -> Option<InstalledProxy> {
        let kind = match self {
            Self::Nginx => ProxyKind::Nginx,
            Self::Haproxy => ProxyKind::Haproxy,
            Self::Caddy => ProxyKind::Caddy,
        };
        InstalledProxy::at_path(kind, &find_on_path(self.name())?).ok()
    }

    /// Returns the path of its configuration file.
    pub(super) fn config_path(self) -> &'static str {
        match self {
            Self::Nginx => "/etc/nginx/nginx.conf",
            Self::Haproxy => "/etc/haproxy/haproxy.cfg",
            Self::Caddy => "/etc/caddy/Caddyfile",
        }
    }

    pub(super) fn block_style(self) -> BlockStyle {
        match self {
            Self::Haproxy => BlockStyle::Sections,
            Self::Nginx | Self::Caddy => BlockStyle::Braces,
        }
    }

    /// Returns the number of the first line that the proxy's errors name.
    fn error_line(self, errors: &str) -> Option<usize> {
        let mark = format!("{}:", self.config_path());
        let errors = errors.lines().filter(|it| !it.to_lowercase().contains("warn"));
        errors
            .filter_map(|it| it.split_once(&mark))
            .find_map(|(_, rest)| rest.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok())
    }

    /// Returns the errors of the proxy, or `None` if it accepts the configuration under `root`.
    fn validate_config(self, root: &Path) -> Result<Option<String>> {
        let file = root.join(self.config_path().trim_start_matches('/')).display().to_string();
        // nginx binds its ports even for a configuration test, so use a separate network namespace.
        let mut command = Command::new("unshare");
        if fs::metadata("/proc/self")?.uid() != 0 {
            command.arg("--map-root-user");
        }
        command.args(["--net", self.name()]);
        match self {
            Self::Nginx => command.args(["-t", "-q", "-g", "pid /dev/null;", "-c", &file]),
            Self::Haproxy => command.args(["-c", "-f", &file]),
            Self::Caddy => command
                .args(["adapt", "--adapter", "caddyfile", "--config", &file])
                .env("HOME", root),
        };
        let output = command.stdin(Stdio::null()).output().with_context(|| self.name())?;
        Ok((!output.status.success()).then(|| String::from_utf8_lossy(&output.stderr).into_owned()))
    }
}

impl GeneratedConfig {
    pub(super) fn new(source_proxy: SourceProxy, focus: Focus, seed: u64, sites: usize) -> Self {
        use SourceProxy::{Caddy, Haproxy, Nginx};
        let random = &mut Random::new(seed);
        let (global_directives, site): (_, fn(&mut Random) -> Vec<Directive>) =
            match (focus, source_proxy) {
                (Focus::Access, Nginx) => (nginx::global_directives(random), nginx::random_site),
                (Focus::Access, Haproxy) => {
                    (haproxy::global_directives(random), haproxy::random_site)
                }
                (Focus::Access, Caddy) => (caddy::global_directives(random), caddy::random_site),
                (Focus::Routing, Nginx) => (Vec::new(), routing::nginx::random_site),
                (Focus::Routing, Haproxy) => {
                    (routing::haproxy::global_directives(), routing::haproxy::random_site)
                }
                (Focus::Routing, Caddy) => {
                    (routing::caddy::global_directives(random), routing::caddy::random_site)
                }
            };
        let sites = (0..sites).map(|_| site(random)).collect();
        Self { source_proxy, focus, global_directives, sites }
    }

    /// Returns a copy with the same global directives and different sites.
    pub(super) fn with_sites(&self, sites: Vec<Vec<Directive>>) -> Self {
        Self {
            source_proxy: self.source_proxy,
            focus: self.focus,
            global_directives: self.global_directives.clone(),
            sites,
        }
    }

    pub(super) fn render(&self) -> String {
        let is_nginx = self.source_proxy == SourceProxy::Nginx;
        let mut text = String::new();
        if is_nginx {
            text.push_str("events {}\nhttp {\n");
        }
        let blocks = self.source_proxy.block_style();
        let depth = usize::from(is_nginx);
        write(&mut text, &self.global_directives, blocks, depth, 0);
        for (number, site) in (FIRST_SITE..).zip(&self.sites) {
            write(&mut text, site, blocks, depth, number);
        }
        if is_nginx {
            text.push_str("}\n");
        }
        text
    }

    /// Returns the first line number of each site.
    pub(super) fn site_start_lines(&self) -> Vec<usize> {
        let length = |sites| self.with_sites(sites).render().lines().count();
        let empty = length(Vec::new());
        // nginx's last line closes `http`.
        let mut next = empty + usize::from(self.source_proxy != SourceProxy::Nginx);
        let first = |site: &Vec<Directive>| {
            let first = next;
            next += length(vec![site.clone()]) - empty;
            first
        };
        self.sites.iter().map(first).collect()
    }

    /// Writes all files under `root`, at the paths that the proxy expects.
    pub(super) fn write(&self, root: &Path) -> Result<()> {
        let file = root.join(self.source_proxy.config_path().trim_start_matches('/'));
        let folder = file.parent().context("configuration file has no parent directory")?;
        fs::create_dir_all(folder)?;
        fs::write(folder.join("users"), HTPASSWD)?;
        if self.source_proxy == SourceProxy::Nginx && !folder.join("ca.pem").exists() {
            let mut certificates = TestPki::new(folder);
            let issued = certificates.issue("*.test")?;
            fs::copy(&issued.certificate_path, folder.join("site.pem"))?;
            fs::copy(&issued.key_path, folder.join("site.key"))?;
            fs::copy(certificates.ca_path("ca")?, folder.join("ca.pem"))?;
        }
        let pages = ["index.html", "staff/index.html", "staff/keys", "open/x", "file.php"];
        let mut pages = pages.map(|page| format!("/srv/www/{page}")).to_vec();
        for directory in routing::ROOTS {
            pages.extend(routing::PAGES.map(|page| format!("{directory}/{page}")));
        }
        for page in pages {
            let page = root.join(page.trim_start_matches('/'));
            fs::create_dir_all(page.parent().context("page has no parent directory")?)?;
            fs::write(&page, format!("the page {}\n", page.strip_prefix(root)?.display()))?;
        }
        // Mask the directory of nginx's welcome page with a file. The page is unprotected and is
        // never imported.
        fs::create_dir_all(root.join("usr/share/nginx"))?;
        fs::write(root.join("usr/share/nginx/html"), "")?;
        Ok(fs::write(file, self.render())?)
    }

    /// Removes the sites that the proxy rejects, and returns their count too.
    pub(super) fn without_invalid_sites(&self, root: &Path) -> Result<(Self, usize)> {
        let valid = self.with_sites(self.valid_sites(root)?);
        if valid.sites.is_empty()
            && let Some(reduced) = self.without_rejected_global_directive(root)?
        {
            return reduced.without_invalid_sites(root);
        }
        let refused = self.sites.len() - valid.sites.len();
        Ok((valid, refused))
    }

    /// Removes a global option that the installed Caddy is too old for, if its error names one.
    fn without_rejected_global_directive(&self, root: &Path) -> Result<Option<Self>> {
        if self.source_proxy != SourceProxy::Caddy {
            return Ok(None);
        }
        self.with_sites(Vec::new()).write(root)?;
        let errors = self.source_proxy.validate_config(root)?;
        let line = errors.and_then(|errors| self.source_proxy.error_line(&errors));
        let indices = indices_by_line(&self.global_directives, BlockStyle::Braces);
        Ok(line.and_then(|line| indices.get(line.checked_sub(1)?)).map(|&index| Self {
            global_directives: remove_directives(&self.global_directives, &[index]),
            ..self.with_sites(self.sites.clone())
        }))
    }

    /// Splits the sites at the line that an error names, or else in the middle, until the proxy
    /// accepts each part.
    fn valid_sites(&self, root: &Path) -> Result<Vec<Vec<Directive>>> {
        self.write(root)?;
        let Some(errors) = self.source_proxy.validate_config(root)? else {
            return Ok(self.sites.clone());
        };
        if self.sites.len() <= 1 {
            return Ok(Vec::new());
        }
        let (before, after) = match (self.source_proxy.error_line(&errors))
            .and_then(|line| self.site_start_lines().iter().rposition(|first| *first <= line))
        {
            Some(invalid) => (&self.sites[..invalid], &self.sites[invalid + 1..]),
            None => self.sites.split_at(self.sites.len() / 2),
        };
        let valid = |sites: &[Vec<Directive>]| self.with_sites(sites.to_vec()).valid_sites(root);
        Ok([valid(before)?, valid(after)?].concat())
    }
}

/// Starting here gives every site a four-digit port.
pub(super) const FIRST_SITE: usize = 100;
/// A site's number is also a byte of its upstreams' addresses.
pub(super) const SITES_MAX: u64 = 150;
/// `ann:secret`, as `openssl passwd` and others write it.
const HTPASSWD: &str = "ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=\n";
