//! How the program is used.

use config::codes;
use config::decode::schema::{self, OptionKind};
use config::static_config::StaticConfiguration;

use crate::command::Topic;

/// The text for a topic, without its last newline.
pub(crate) fn text(topic: Topic) -> String {
    match topic {
        Topic::Program => PROGRAM.to_owned(),
        Topic::Flags => flags(),
        Topic::Check => CHECK.to_owned(),
        Topic::Diff => DIFF.to_owned(),
        Topic::Explain => EXPLAIN.to_owned(),
        Topic::Import => IMPORT.to_owned(),
        Topic::Finding(code) => finding(code),
        Topic::Proxy => PROXY.to_owned(),
        Topic::Quickstart => QUICKSTART.to_owned(),
        Topic::Healthcheck => HEALTHCHECK.to_owned(),
        Topic::Nodes | Topic::Node | Topic::Cluster => NODES.to_owned(),
        Topic::Reload => RELOAD.to_owned(),
        Topic::HashPassword => HASH_PASSWORD.to_owned(),
        Topic::Logs => LOGS.to_owned(),
        Topic::Version => VERSION.to_owned(),
    }
}

/// What to say of a first word that is no command.
pub(crate) fn unknown(name: &str) -> String {
    let is_file = [".yml", ".yaml", ".toml"].iter().any(|end| name.ends_with(end));
    match is_file {
        true => format!(
            "ferrovia: {name:?} is no command; to start with this file: ferrovia --configFile={name}"
        ),
        false => format!("ferrovia: command not found: {name}\nferrovia help lists the commands"),
    }
}

/// What a finding means, from the page that has all of them.
fn finding(code: &str) -> String {
    let explanation = codes::explanation(code).unwrap_or_default();
    let more = codes::web_page(code).map(|page| format!("\n\nAll findings: {page}"));
    format!("{code}\n\n{explanation}{}", more.unwrap_or_default())
}

/// Every flag there is, by section.
fn flags() -> String {
    let mut text = FLAGS.to_owned();
    let mut section = String::new();
    for option in schema::options::<StaticConfiguration>() {
        let value = match option.kind {
            OptionKind::Boolean | OptionKind::Switch => "",
            OptionKind::List => "=<value>,…",
            OptionKind::Value => "=<value>",
            // They are set by the keys below them.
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

const PROGRAM: &str = "\
Ferrovia is an edge proxy and load balancer that configures itself. It reads what Traefik v3 reads.

Usage:
  ferrovia [flags]              start, as a file, the flags or the environment say
  ferrovia <command> [flags]

Commands:
  quickstart    start two small servers and a proxy before them, and say what to try
  proxy         forward one address to some servers, without any file
  check         read the whole configuration, say everything that is wrong, start nothing
  diff          say which requests a new configuration would answer differently
  explain       say what would become of a request, and why
  import        translate a configuration of nginx, HAProxy or Caddy, and prove it
  healthcheck   ask a running Ferrovia's /ping
  reload        make a running Ferrovia read everything again, and say what it refused
  cluster       list the nodes of a cluster, take them out of service, and back
  hash-password make a line for basicAuth out of a name and a password
  logs          show an access log in colour, and only what is asked for
  version       show version, build and system
  help          show this page; `help <command>` and `help flags` say more

Where the static configuration comes from: the first of these that is there, and only that one.
  1. a file: --configFile=<path>, or ferrovia or traefik .toml, .yaml, .yml in /etc/ferrovia,
     /etc/traefik, $XDG_CONFIG_HOME, $HOME/.config or the working directory
  2. the flags
  3. variables: TRAEFIK_ENTRYPOINTS_WEB_ADDRESS=:80, or the same with FERROVIA_

The flags used most (`help flags` lists all of them):
  --configFile=<path>                          the file with the static configuration
  --entryPoints.<name>.address=<host:port>     an address to listen on; without any: http on :80
  --providers.file.directory=<path>            a folder with the dynamic configuration
  --providers.file.filename=<path>             or one file
  --api.insecure                               serve the API on entry point traefik, :8080
  --ping                                       serve /ping there
  --log.level=<level>                          TRACE, DEBUG, INFO, WARN or ERROR
  --log.format=json                            log JSON lines
  -h, --help                                   show this page

Signals:
  SIGHUP             read everything again, the static configuration too
  SIGTERM, SIGINT    finish what is under way, then end; a second one ends at once
  SIGUSR1            open the log and the access log again, after they were rotated
  SIGUSR2            let the program that is now at this one's path take over all connections";

const NODES: &str = "\
Lists the nodes of a cluster, and takes them out of service and back.

Usage:
  ferrovia cluster nodes [--json] [--configFile=<path> | flags]
  ferrovia cluster drain [name] [--configFile=<path> | flags]
  ferrovia cluster undrain [name] [--configFile=<path> | flags]
  ferrovia cluster token --role=data [--configFile=<path> | flags]

The commands speak to the Ferrovia that runs with this configuration on this machine, by a socket
in its dataDir. Without a name they mean this node. `ferrovia nodes` and `ferrovia node drain` mean
the same.

A drained node answers /ping with 503, so that load balancers and keepalived send requests
elsewhere. It serves everything that still comes, and it stays drained over restarts.

`cluster token` prints what goes into the secretFile of data nodes. It needs the configuration of a
control node, and no running Ferrovia.";

const RELOAD: &str = "\
Makes the Ferrovia that runs with this configuration on this machine read everything again, as
SIGHUP does, and waits for the outcome.

Usage:
  ferrovia reload [--configFile=<path> | flags]

The exit code is 0 if everything counts now, and 1 if something was refused and stays as it was.";

const LOGS: &str = "\
Shows an access log, JSON or the common format, in colour; with filters only what meets them all.

Usage:
  ferrovia logs [flags] [file]

The file is the one that the configuration names, unless one is given; - is the standard input.

Flags:
  -f, --follow               show the last lines, then what comes, over rotations
  --configFile=<path>        the configuration that names the file; default: as for a start
  --since=<time>             such as 10m, 2h or 2026-12-22T07:00
  --host=<text>              a part of the host that was asked
  --status=<statuses>        such as 404, 500-599 or 5xx, several with commas
  --router=<text>            a part of the router's name
  --service=<text>           a part of the service's name, or of the server's URL
  --path=<text>              the start of the path; without a slash in front, a part of it
  --reason=<word>            the start of the reason (docs/reasons.md); any: all that have one
  --min-duration=<duration>  such as 250ms or 2s";

const FLAGS: &str = "\
Every flag of the static configuration. Names are read in any case; <name> is yours to choose, and
[n] counts from 0. A flag without a value means true. Traefik v3.7's documentation of each key holds
here too; `ferrovia check` says which of them this version does not serve yet.";

const CHECK: &str = "\
Reads the static and the dynamic configuration as a start would, says everything that is wrong with
it, and starts nothing.

Usage:
  ferrovia check [--format=<format>] [--strict] [--configFile=<path> | flags]
  ferrovia check <file>… [the same flags]

Errors are objects that cannot be used. Warnings are about what works, but not as it can be meant:
routers that get no requests, middlewares that undo each other, certificates near their end, objects
that nothing uses. `ferrovia help <code>` explains a finding: `ferrovia help shadowed-router`.

Files that are named take the place of what the providers would read:

  Compose and stack files       the labels of their containers, as docker and swarm read them
  dynamic files                 as the provider file reads them
  service definitions in JSON   their tags, as consulCatalog reads them

If the proxy is one of the services of a Compose file, its command and volumes say how it is
configured. If its configuration is not here, entry points, certificate resolvers and middlewares
that only it has are taken for granted, and listed at the end.

Flags:
  --format=<format>   text, json, or sarif for code scanning tools; default text
  --strict            exit with 1 for warnings too

The exit code is 0 without errors, warnings or not, and 1 with errors.";

const EXPLAIN: &str = "\
Says what would become of a request, and why: which entry point, certificate and router, what the
middlewares would do to it, which service and servers, or the answer if there is none. Nothing is
sent.

Usage:
  ferrovia explain [method] <url> [flags] [--configFile=<path> | flags of the configuration]

Flags:
  -H, --header <name: value>   a header of the request; may be repeated
  --from <address>             the client's IP address; default 127.0.0.1
  --entryPoint <name>          default: the one that listens on the URL's port
  --running                    ask the Ferrovia that runs with this configuration, by its API
  --url <url>                  ask the running Ferrovia whose API is there: http://host:8080
  -u, --user <name:password>   who asks the API, if it wants to know; the URL may say so too
  --oauth2-bearer <token>      the same, by a token
  --cacert <file>              trust these authorities for an API with https, not the system's
  -k, --insecure               trust whoever answers
  --json                       write JSON, as POST /api/explain answers

Example:
  ferrovia explain GET https://shop.example.com/cart -H 'X-A: b' --from 10.1.2.3";

const DIFF: &str = "\
Says which requests a new configuration would answer differently, with an example of each, and which
routers of TCP and UDP are not the same. Starts nothing.

Usage:
  ferrovia diff [--json] <old> <new>
  ferrovia diff [--json] --configFile=<path> <old> <new>

Alone, the two are files with static configurations, and each is read as if Ferrovia were started in
its folder. After a static configuration, from a file or flags, they are files or folders with
dynamic configurations.

Changed settings of middlewares, services, entry points and TLS on the way of a request count too.
Changed names alone do not.

Flags:
  --json   write every difference for programs; the text shows some of each kind

The exit code is 0 without differences, 1 with some, also if a router has changed and no request was
found that shows it, and 2 if a configuration cannot be read.";

const IMPORT: &str = "\
Translates a configuration of nginx, HAProxy or Caddy, and says for each line what became of it.

Usage:
  ferrovia import <file> [--to <folder>] [flags]

<file> is the main file, such as /etc/nginx/nginx.conf. What it includes is read, too. Nothing is
written without --to, and no file that is there is changed, except an unedited one of the package.

Flags:
  --to <folder>      write ferrovia.yml there, and a file for each site in dynamic/
  --from <program>   nginx, haproxy or caddy; default: as the content looks
  --root <folder>    paths in the files begin here, as in a copied /etc
  --simple           for sites of nginx as Nginx Proxy Manager has them: write what a person would
  --prove            send requests to the other program and to Ferrovia, in a network of their own,
                     show which answers differ, and try to get in where the other keeps people out
  --requests <log>   with --prove: also the requests of an access log
  --login <n:p>      with --prove: also as somebody with this name and password
  --json             write the report for programs

The exit code is 0 if all lines do the same, 1 if some do not or an answer differs, and 2 if a file
cannot be read or has a mistake, or if somebody gets in whom the other program keeps out.

Example:
  ferrovia import /etc/nginx/nginx.conf --to /etc/ferrovia --prove";

const PROXY: &str = "\
Forwards every request that comes to one address to some servers in turn. Needs no file.

Usage:
  ferrovia proxy --from <address> --to <url> [--to <url>…]

Flags:
  --from <address>   where to listen: :8080, 127.0.0.1:8080 or 8080; default :8080
  --to <url>         a server: http://localhost:3000, https://example.org, localhost:3000 or 3000

Example:
  ferrovia proxy --from :8080 --to http://localhost:3000 --to http://localhost:3001";

const QUICKSTART: &str = "\
Starts two small servers on free ports and a proxy before them, writes the routes into the folder
quickstart of the working directory, and says what to try. Ctrl-C ends all of it.

Usage:
  ferrovia quickstart [--port <port>]

Flags:
  --port <port>   where the proxy listens, on 127.0.0.1; 8080 or a free one by default";

const HEALTHCHECK: &str = "\
Asks a running Ferrovia whether it is well: HEAD /ping on ping's entry point, as the same static
configuration names it. Needs `ping` to be on.

Usage:
  ferrovia healthcheck [--configFile=<path> | flags]

The exit code is 0 if the answer is 200, else 1.";

const HASH_PASSWORD: &str = "\
Asks for a password and shows the line that basicAuth wants: name and hash. In a Compose file, write
each $ of it twice. A password has at most 72 bytes.

Usage:
  ferrovia hash-password <name>
  ferrovia hash-password <name> < file-with-the-password";

const VERSION: &str = "\
Shows version, build and system.

Usage:
  ferrovia version";

#[cfg(test)]
mod tests {
    use super::*;

    fn check_flag(line: &str) {
        let text = flags();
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

    #[test]
    fn no_line_of_the_hand_written_pages_is_too_long() {
        for page in [
            PROGRAM,
            FLAGS,
            CHECK,
            DIFF,
            EXPLAIN,
            IMPORT,
            PROXY,
            QUICKSTART,
            HEALTHCHECK,
            VERSION,
            NODES,
            RELOAD,
            LOGS,
        ] {
            assert!(page.lines().all(|line| line.chars().count() <= 100), "{page}");
        }
    }
}
