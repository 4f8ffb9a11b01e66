//! Help texts for the command line.

use config::decode::schema::{self, OptionKind};
use config::diagnostic_codes;
use config::static_config::StaticConfiguration;

/// Returns the help for a topic that is not a command, without a trailing newline.
pub(crate) fn topic_text(topic: &str) -> Option<String> {
    match topic {
        "flags" => Some(format_flags()),
        code => diagnostic_codes::CODES.contains(&code).then(|| finding_text(code)),
    }
}

/// Returns the error message for an unknown command.
pub(crate) fn unknown_command_message(name: &str, suggestion: Option<&str>) -> String {
    let hint = suggestion.map(|it| format!(" (did you mean {it:?}?)")).unwrap_or_default();
    let is_file = [".yml", ".yaml", ".toml"].iter().any(|end| name.ends_with(end));
    match is_file {
        true => format!(
            "ferrovia: {name:?} is not a command; to start with this file, run: \
             ferrovia --configFile={}",
            util::shell::quote_path(name)
        ),
        false => format!(
            "ferrovia: command not found: {}{hint}\nRun 'ferrovia help' for a list of commands.",
            util::terminal::escape_line(name)
        ),
    }
}

/// Returns the documentation of a finding code.
fn finding_text(code: &str) -> String {
    let explanation = diagnostic_codes::explanation(code).unwrap_or_default();
    let more = diagnostic_codes::docs_url(code).map(|page| format!("\n\nAll findings: {page}"));
    format!("{code}\n\n{explanation}{}", more.unwrap_or_default())
}

/// Lists all flags, grouped by section.
fn format_flags() -> String {
    let mut text = FLAGS.to_owned();
    let mut section = String::new();
    for option in schema::list_options::<StaticConfiguration>() {
        let value = match option.kind {
            OptionKind::Boolean | OptionKind::Switch => "",
            OptionKind::List => "=<value>,…",
            OptionKind::Value => "=<value>",
            // These are set through their nested keys.
            OptionKind::Section | OptionKind::Map => continue,
        };
        let first = option.path.split('.').next().unwrap_or_default();
        if first != section {
            first.clone_into(&mut section);
            text.push('\n');
        }
        text.push_str(&format!("\n  --{}{value}", option.path));
    }
    text
}

pub(crate) const MAIN_USAGE: &str = "\
Ferrovia is a reverse proxy and load balancer for HTTP, TCP and UDP. It discovers routes from files,
containers and service catalogs, and accepts Traefik v3 configuration.

Usage:
  ferrovia [flags]              Run the proxy
  ferrovia <command> [flags]

Commands:
  quickstart      Run a demo proxy with two upstream servers
  proxy           Run a reverse proxy, also for HTTPS, without a configuration file
  check           Validate the configuration without starting the proxy
  diff            Show which requests a new configuration would handle differently
  explain         Trace how a request is routed
  import          Convert an nginx, HAProxy or Caddy configuration, and verify the result
  status          Show the sites, nodes and alerts of a running instance
  healthcheck     Check the health of a running instance through /ping
  reload          Reload the configuration of a running instance
  upgrade         Switch a running instance to a new binary, with zero downtime
  cluster         List, drain and undrain cluster nodes
  backup          Save certificates, users, history and edited files in one file
  restore         Restore a stopped instance from a backup
  reset-password  Set a new password for a user of the dashboard
  hash-password   Hash a password for the basicAuth middleware
  logs            Show, filter and follow the access log
  schema          Print a JSON Schema for configuration files, or the OpenAPI document
  version         Print version and build information
  help            Show help for a command, all flags or a finding code

With --json, a command prints its result as JSON.

Static configuration is loaded from the first source found. Sources are not merged.
  1. A file: --configFile=<path>, or {ferrovia,traefik}.{toml,yaml,yml} in /etc/ferrovia,
     /etc/traefik, $XDG_CONFIG_HOME, $HOME/.config or the working directory
  2. Command-line flags
  3. Environment variables, such as TRAEFIK_ENTRYPOINTS_WEB_ADDRESS=:80 (or the prefix FERROVIA_)

Common flags (run 'ferrovia help flags' for all):
  --configFile=<path>                          Static configuration file
  --entryPoints.<name>.address=<host:port>     Listen address (default: entry point http on :80)
  --providers.file.directory=<path>            Directory of dynamic configuration files
  --providers.file.filename=<path>             Single dynamic configuration file
  --api.insecure                               Serve the API and dashboard without authentication
                                               on entry point traefik (:8080)
  --api.editor                                 Allow editing the configuration in the dashboard
  --ping                                       Serve /ping on entry point traefik
  --log.level=<level>                          TRACE, DEBUG, INFO, WARN or ERROR
  --log.format=json                            Write the log as JSON lines
  -h, --help                                   Show this help

Signals:
  SIGHUP             Reload the static and dynamic configuration
  SIGTERM, SIGINT    Shut down gracefully; a second signal exits immediately
  SIGUSR1            Reopen the log and the access log after rotation
  SIGUSR2            Upgrade to the binary now at the same path, with zero downtime";

pub(crate) const NODES: &str = "\
Lists, drains, undrains and removes the nodes of a cluster.

Usage:
  ferrovia cluster nodes [--json] [--configFile=<path> | flags]
  ferrovia cluster drain [name] [--json] [--configFile=<path> | flags]
  ferrovia cluster undrain [name] [--json] [--configFile=<path> | flags]
  ferrovia cluster publish [--json] [--configFile=<path> | flags]
  ferrovia cluster remove <name> [--json] [--configFile=<path> | flags]
  ferrovia cluster token --role=data [--json] [--configFile=<path> | flags]

These commands connect to the local instance that runs with this configuration, through a Unix
socket in its dataDir. The name defaults to the local node. 'ferrovia nodes' and
'ferrovia node drain' are aliases.

A drained node returns 503 on /ping, so that load balancers and keepalived send traffic elsewhere.
It still serves any request that reaches it, and stays drained across restarts.

'cluster publish' gives data nodes exactly the local control node's configuration, including what
is held back because it may be outdated.

'cluster remove' deletes another node from the cluster. Stop a data node first. A removed control
node can join again only with an empty dataDir.

'cluster token' prints the token for the secretFile of data nodes. It needs the configuration of a
control node, but no running instance.";

pub(crate) const RELOAD: &str = "\
Reloads the configuration of the local instance that runs with this configuration. Unlike SIGHUP,
it waits for the result.

Usage:
  ferrovia reload [--json] [--configFile=<path> | flags]

Exit status:
  0   The configuration was applied
  1   A change was rejected, and its previous settings stay active";

pub(crate) const UPGRADE: &str = "\
Switches the local instance that runs with this configuration to the binary now at its path, with
zero downtime. Unlike SIGUSR2, it waits for the result. Run it as root or as Ferrovia's user.

Usage:
  ferrovia upgrade [--json] [--force] [--pid=<number> | --configFile=<path> | flags]

Flags:
  --force          Switch even if the new process cannot serve everything that the old one serves,
                   or may not fit into memory
  --pid=<number>   The process to upgrade, instead of finding it through its dataDir

Exit status:
  0   The new process serves
  1   The upgrade was refused or failed, and the old process keeps serving";

pub(crate) const BACKUP: &str = "\
Saves or restores the certificates, users, history, shared state and edited files of the instance
with this configuration. Run it as root or as Ferrovia's user. A backup contains private keys.

Usage:
  ferrovia backup <file> [--json] [--configFile=<path> | flags]
  ferrovia restore <file> [--json] [--owner=<user>] [--configFile=<path> | flags]

The file - is standard output or input. The instance may run during a backup, but not during a
restore. A restore verifies the file first, and saves the state that it replaces in dataDir.

Flags:
  --owner=<user>   Name or UID:GID for the restored files. Default: the owner of dataDir";

pub(crate) const LOGS: &str = "\
Shows an access log in color. Supports JSON and the common format. A line is shown if it matches
all filters.

Usage:
  ferrovia logs [flags] [file]

The default is accessLog.filePath in the configuration, after the files that Ferrovia rotated from
it. A file may be compressed with gzip. Use - for standard input.

Flags:
  -f, --follow               Show the last lines, then follow the file across rotations
  --configFile=<path>        Static configuration file (default: the same as at startup)
  --json                     Print one JSON object per request
  --since=<time>             Show requests since a time, such as 10m, 2h or 2026-12-22T07:00
  --host=<text>              Filter by a substring of the host
  --status=<statuses>        Filter by status, such as 404, 500-599 or 5xx; separate with commas
  --router=<text>            Filter by a substring of the router name
  --service=<text>           Filter by a substring of the service name or server URL
  --path=<text>              Filter by path prefix, or by substring if there is no leading slash
  --reason=<word>            Filter by reason prefix (docs/reasons.md); 'any' matches every reason
  --min-duration=<duration>  Show requests that took at least this long, such as 250ms or 2s
  --request-id=<id>          Show the request with this ID";

const FLAGS: &str = "\
All flags of the static configuration. Names are case-insensitive, <name> is a name of your choice,
and [n] is an index starting at 0. A flag without a value means true. The Traefik v3.7 documentation
applies to each option; 'ferrovia check' reports options that this version does not support yet.";

pub(crate) const CHECK: &str = "\
Validates the static and dynamic configuration and reports all errors and warnings, without
starting the proxy.

Usage:
  ferrovia check [--format=<format>] [--strict] [--configFile=<path> | flags]
  ferrovia check <file>… [the same flags]

An error means that an object cannot be used. A warning means that a setting is valid but certainly
unintended: an unreachable router, conflicting middlewares, an expiring certificate or an unused
object. To explain a finding, run 'ferrovia help <code>', as in 'ferrovia help shadowed-router'.

File arguments replace the input of the corresponding provider:

  Compose and stack files       Container labels, for the docker and swarm providers
  Dynamic configuration files   For the file provider
  JSON service definitions      Service tags, for the consulCatalog provider
  Kubernetes manifests          For the Kubernetes providers; - is standard input

If a Compose file defines the proxy itself, its command and volumes supply the static configuration.
Without the proxy's configuration, the entry points, certificate resolvers and middlewares that only
it could define are assumed to exist, and are listed at the end.

Flags:
  --format=<format>   Output format: text, json, or sarif for code scanning tools (default: text)
  --json              The same as --format=json
  --strict            Exit with status 1 on warnings too

Exit status:
  0   No errors (warnings are allowed unless --strict is set)
  1   At least one error";

pub(crate) const EXPLAIN: &str = "\
Traces how a request is routed: the entry point, certificate and router, the effect of each
middleware, and the service and servers, or else the response that Ferrovia returns itself. The
request is not sent.

Usage:
  ferrovia explain [method] <url> [flags] [--configFile=<path> | configuration flags]

Flags:
  -H, --header <name: value>   Add a request header; may be repeated
  --from <address>             Client IP address (default: 127.0.0.1)
  --entryPoint <name>          Entry point (default: the one that listens on the URL's port)
  --running                    Query the API of the instance that runs with this configuration
  --url <url>                  Query the API at this URL, such as http://host:8080
  -u, --user <name:password>   Basic authentication for the API; may also be part of the URL
  --oauth2-bearer <token>      Bearer token for the API
  --cacert <file>              Verify the API's certificate with this CA instead of the system roots
  -k, --insecure               Skip verification of the API's certificate
  --json                       Print JSON, in the format of POST /api/explain

Example:
  ferrovia explain GET https://shop.example.com/cart -H 'X-A: b' --from 10.1.2.3";

pub(crate) const DIFF: &str = "\
Shows which requests a new configuration would handle differently, with examples, and which TCP and
UDP routers changed. Does not start the proxy.

Usage:
  ferrovia diff [--json] <old> <new>
  ferrovia diff [--json] --configFile=<path> <old> <new>

In the first form, <old> and <new> are static configuration files, each loaded as if Ferrovia were
started in its directory. With a static configuration from --configFile or flags, they are files or
directories of dynamic configuration.

Changed middleware, service, entry point and TLS settings that affect a request are also reported.
Renaming an object is not a difference.

Flags:
  --json   Print all differences as JSON; the text output shows a sample of each kind

Exit status:
  0   No differences
  1   Differences were found, or a router changed but no affected request was found
  2   A configuration failed to load";

pub(crate) const IMPORT: &str = "\
Converts an nginx, HAProxy or Caddy configuration, and reports the outcome for each line.

Usage:
  ferrovia import <file> [--to <directory>] [flags]

<file> is the main configuration file, such as /etc/nginx/nginx.conf. Included files are read too.
For HAProxy, pass all the files and directories of its -f flags, in order.
Nothing is written without --to. Existing files are never overwritten, except the package's
unmodified default configuration.

Flags:
  --to <directory>     Write ferrovia.yml there, and one file per site in dynamic/
  --from <server>      Source format: nginx, haproxy or caddy (default: detected from the content)
  --root <directory>   Resolve paths below this directory, as for a copy of /etc
  --simple             Generate a minimal configuration for Nginx Proxy Manager style sites
  --prove              Send the same requests to the original server and to Ferrovia in an isolated
                       network, report different responses, and probe for access control bypasses
  --requests <log>     With --prove, also replay the requests in an access log
  --login <n:p>        With --prove, also send requests with this username and password
  --json               Print the report as JSON

Exit status:
  0   All lines are equivalent
  1   Some lines are not equivalent, or a response differs
  2   A file is unreadable or invalid, or Ferrovia allows a request that the original denies

Example:
  ferrovia import /etc/nginx/nginx.conf --to /etc/ferrovia --prove";

pub(crate) const PROXY: &str = "\
Runs a reverse proxy that balances all requests across the given upstreams, round robin. Needs no
configuration file. For a hostname, it serves HTTPS on port 443 with a certificate from Let's
Encrypt, and redirects port 80. IP addresses and local names get a self-signed certificate.

Usage:
  ferrovia proxy --from <hostname or address> --to <url> [--to <url>…] [flags]

Flags:
  --from <hostname>     example.org, https://example.org:8443 or http://example.org; may be repeated
  --from <address>      Plain HTTP for all hostnames: :8080, 127.0.0.1:8080 or 8080 (default: :8080)
  --to <url>            Upstream: http://localhost:3000, https://example.org, app:3000 or :3000
  --bind <ip>           Listen address for hostnames (default: all)
  --dataDir <path>      Directory for certificates (default: ~/.local/share/ferrovia)
  --change-host-header  Send the upstream's own hostname as Host
  --insecure            Do not verify the certificates of upstreams
  --access-log          Log each request to standard output

Flags for HTTPS:
  --internal-certs      Use a self-signed certificate, also for a public hostname
  --email <address>     Contact address for the CA
  --ca-server <url>     ACME directory of another CA
  --cacert <file>       Verify that CA's server with this certificate instead of the system roots
  --http-port <port>    Port for redirects and HTTP-01 (default: 80), or off to use TLS-ALPN-01

Examples:
  ferrovia proxy --from example.org --to :9000
  ferrovia proxy --from :8080 --to http://localhost:3000 --to http://localhost:3001";

pub(crate) const STATUS: &str = "\
Shows the sites, nodes, alerts and configuration errors of the local instance that runs with this
configuration. A control node reports its whole cluster. Run it as root or as Ferrovia's user: it
connects to a Unix socket in dataDir, and needs no API.

Usage:
  ferrovia status [--json] [--strict] [--configFile=<path> | flags]

Flags:
  --strict   Exit with status 1 on warnings too, such as a certificate that expires soon

Exit status:
  0   No errors
  1   A site or node is down, an alert is an error, or the configuration has an error
  2   The status is unknown: the instance does not respond, or the arguments are invalid";

pub(crate) const SCHEMA: &str = "\
Prints a schema of this version, for editors, validators and client generators.

Usage:
  ferrovia schema static    JSON Schema of the static configuration file
  ferrovia schema dynamic   JSON Schema of dynamic configuration files
  ferrovia schema openapi   OpenAPI document of the API";

pub(crate) const QUICKSTART: &str = "\
Runs two demo servers on free ports with a proxy in front of them, writes the routes to
quickstart/routes.yml in the working directory, and prints a short tutorial. Press Ctrl-C to stop.

Usage:
  ferrovia quickstart [--port <port>]

Flags:
  --port <port>   Port for the proxy on 127.0.0.1 (default: 8080, or a free port if that is taken)";

pub(crate) const HEALTHCHECK: &str = "\
Checks the health of a running instance by sending HEAD /ping to the ping entry point in the static
configuration. Requires 'ping' to be enabled.

Usage:
  ferrovia healthcheck [--json] [--condition=<name>] [--configFile=<path> | flags]

Flags:
  --condition=<name>   Request /ping?condition=<name>, which ignores ping.terminatingStatusCode:
                       serving   The instance serves its routes, even if drained or shutting down
                       ready     It is serving, and is neither drained nor shutting down

Exit status:
  0   The response status is 200
  1   Any other response, or an error";

pub(crate) const RESET_PASSWORD: &str = "\
Sets a new password for a user of the dashboard, and ends that user's sessions. It prompts for the
password, or reads it from standard input. The node may be running or stopped. Run it as root or as
Ferrovia's user; in a cluster, on one control node.

Usage:
  ferrovia reset-password <name> [--configFile=<file>] [--json]

Flags:
  --disable-2fa  Also disable the user's two-factor authentication";

pub(crate) const HASH_PASSWORD: &str = "\
Prompts for a password and prints a name:hash entry for the basicAuth middleware, using bcrypt. The
password may be at most 72 bytes long. In a Compose file, escape each $ as $$.

Usage:
  ferrovia hash-password <name> [--json]
  ferrovia hash-password <name> < password-file";

pub(crate) const VERSION: &str = "\
Prints version, build and platform information.

Usage:
  ferrovia version [--json]";

#[cfg(test)]
mod tests {
    use super::*;

    fn check_flag(line: &str) {
        let text = format_flags();
        assert!(text.lines().any(|found| found == format!("  {line}")), "no flag {line}");
    }

    #[test]
    fn flags_are_listed_with_what_they_take() {
        check_flag("--api");
        check_flag("--api.insecure");
        check_flag("--entryPoints.<name>.address=<value>");
        check_flag("--entryPoints.<name>.forwardedHeaders.trustedIPs=<value>,…");
        check_flag("--providers.file.directory=<value>");
    }
}
