//! The commands that check, convert and help to write configuration.

use std::path::Path;

use crate::command::{Action, Command, UnknownFlagPolicy};
use crate::flag::{CONFIG_FILE, Flag, FlagKind, JSON};

pub(super) const CHECK: Command = Command {
    name: "check",
    action: Some(Action::Check),
    summary: "Validate the configuration without starting the proxy",
    description: &[
        "Validates the static and dynamic configuration and reports all errors and warnings, \
         without starting the proxy.",
        "An error means that an object cannot be used. A warning means that a setting is valid \
         but certainly unintended: an unreachable router, conflicting middlewares, an expiring \
         certificate or an unused object. To explain a finding, run 'ferrovia help <code>', as in \
         'ferrovia help shadowed-router'.",
        "A dynamic file is checked among the other files of the configured directory, in place of \
         the one with its name or its routers. The output says which.",
        "If a Compose file defines the proxy itself, its command and volumes supply the static \
         configuration. Without the proxy's configuration, the entry points, certificate \
         resolvers and middlewares that only it could define are assumed to exist, and are listed \
         at the end.",
    ],
    operands: "[<file>…]",
    flags: &[
        Flag::value(
            "format",
            "format",
            "Output format: text, json, or sarif for code scanning tools (default: text)",
        )
        .choices(&["text", "json", "sarif"]),
        Flag { help: "The same as --format=json", ..JSON },
        Flag::boolean("strict", "Exit with status 1 on warnings too").kind(FlagKind::BooleanWord),
        Flag::value("replaces", "path", "The path at which the dynamic <file> will be installed"),
        Flag::value("file", "file", "The same as <file>, as for docker compose")
            .aliases(&["f", "F"])
            .kind(FlagKind::Operand),
        CONFIG_FILE,
    ],
    static_flags: Some(UnknownFlagPolicy::RejectMisspelledOwn),
    sections: &[
        (
            "Files replace the input of the corresponding provider",
            &[
                ("Compose and stack files", "Container labels, for the docker and swarm providers"),
                ("Dynamic configuration files", "For the file provider"),
                ("JSON service definitions", "Service tags, for the consulCatalog provider"),
                ("Kubernetes manifests", "For the Kubernetes providers; - is standard input"),
            ],
        ),
        (
            "Exit status",
            &[
                ("0", "No errors (warnings are allowed unless --strict is set)"),
                ("1", "At least one error"),
            ],
        ),
    ],
    is_operand: Some(is_input_file),
    ..Command::DEFAULT
};

pub(super) const DIFF: Command = Command {
    name: "diff",
    action: Some(Action::Diff),
    summary: "Show which requests a new configuration would handle differently",
    description: &[
        "Shows which requests a new configuration would handle differently, with examples, and \
         which TCP and UDP routers changed. Does not start the proxy.",
        "By default, <old> and <new> are static configuration files, each loaded as if Ferrovia \
         were started in its directory. With a static configuration from --configFile or flags, \
         they are files or directories of dynamic configuration. A file is loaded among the other \
         files of the configured directory.",
        "Changed middleware, service, entry point and TLS settings that affect a request are also \
         reported. Renaming an object is not a difference.",
    ],
    operands: "<old> <new>",
    flags: &[
        Flag {
            help: "Print all differences as JSON; the text output shows a sample of each kind",
            ..JSON
        },
        CONFIG_FILE,
    ],
    static_flags: Some(UnknownFlagPolicy::RejectMisspelled),
    sections: &[(
        "Exit status",
        &[
            ("0", "No differences"),
            ("1", "Differences were found, or a router changed but no affected request was found"),
            ("2", "A configuration failed to load, or errors may hide its differences"),
        ],
    )],
    is_operand: Some(is_among_last_two),
    usage_exit_code: 2,
    ..Command::DEFAULT
};

pub(super) const EXPLAIN: Command = Command {
    name: "explain",
    action: Some(Action::Explain),
    summary: "Trace how a request is routed",
    description: &[
        "Traces how a request is routed: the entry point, certificate and router, the effect of \
         each middleware, and the service and servers, or else the response that Ferrovia returns \
         itself. The request is not sent.",
    ],
    operands: "[method] <url>",
    flags: &[
        Flag::value("header", "name: value", "Add a request header; may be repeated")
            .aliases(&["H"]),
        Flag::value("from", "address", "Client IP address (default: 127.0.0.1)"),
        Flag::value(
            "entryPoint",
            "name",
            "Entry point (default: the one that listens on the URL's port)",
        )
        .aliases(&["entry-point"]),
        Flag::boolean("running", "Query the API of the instance that runs with this configuration"),
        Flag::value("url", "url", "Query the API at this URL, such as http://host:8080"),
        Flag::value(
            "user",
            "name:password",
            "Basic authentication for the API; may also be part of the URL",
        )
        .aliases(&["u"]),
        Flag::value("oauth2-bearer", "token", "Bearer token for the API"),
        Flag::value(
            "cacert",
            "file",
            "Verify the API's certificate with this CA instead of the system roots",
        ),
        Flag::boolean("insecure", "Skip verification of the API's certificate").aliases(&["k"]),
        Flag { help: "Print JSON, in the format of POST /api/explain", ..JSON },
        CONFIG_FILE,
    ],
    static_flags: Some(UnknownFlagPolicy::RejectMisspelled),
    sections: &[(
        "Examples",
        &[("ferrovia explain GET https://shop.example.com/cart -H 'X-A: b' --from 10.1.2.3", "")],
    )],
    is_operand: Some(is_method_or_url),
    ..Command::DEFAULT
};

pub(super) const IMPORT: Command = Command {
    name: "import",
    action: Some(Action::Import),
    summary: "Convert an nginx, HAProxy or Caddy configuration, and verify the result",
    description: &[
        "Converts an nginx, HAProxy or Caddy configuration, and reports the outcome for each line.",
        "<file> is the main configuration file, such as /etc/nginx/nginx.conf. Included files are \
         read too. For HAProxy, pass all the files and directories of its -f flags, in order. \
         Nothing is written without --to. Existing files are never overwritten, except the \
         package's unmodified default configuration.",
    ],
    operands: "<file>…",
    flags: &[
        Flag::value(
            "to",
            "directory",
            "Write ferrovia.yml there, and one file per site in dynamic/",
        ),
        Flag::value(
            "from",
            "server",
            "Source format: nginx, haproxy or caddy (default: detected from the content)",
        )
        .choices(&["nginx", "haproxy", "caddy"]),
        Flag::value(
            "root",
            "directory",
            "Resolve paths below this directory, as for a copy of /etc",
        ),
        Flag::boolean(
            "simple",
            "Generate a minimal configuration for Nginx Proxy Manager style sites",
        ),
        Flag::boolean(
            "prove",
            "Send the same requests to the original server and to Ferrovia in an isolated \
             network, report different responses, and probe for access control bypasses",
        ),
        Flag::value("requests", "log", "With --prove, also replay the requests in an access log"),
        Flag::value(
            "login",
            "n:p",
            "With --prove, also send requests with this username and password",
        ),
        Flag { help: "Print the report as JSON", ..JSON },
        Flag::value("file", "file", "The same as <file>, as for HAProxy")
            .aliases(&["f"])
            .kind(FlagKind::Operand),
        // `--prove` starts its child processes with these.
        Flag::value("inside-of-the-proof", "directory", ""),
        Flag::switch("servers-of-the-proof", ""),
    ],
    sections: &[
        (
            "Exit status",
            &[
                ("0", "All lines are equivalent"),
                ("1", "Some lines are not equivalent, or a response differs"),
                (
                    "2",
                    "A file is unreadable or invalid, or Ferrovia allows a request that the \
                     original denies",
                ),
            ],
        ),
        ("Examples", &[("ferrovia import /etc/nginx/nginx.conf --to /etc/ferrovia --prove", "")]),
    ],
    usage_exit_code: 2,
    ..Command::DEFAULT
};

pub(super) const HASH_PASSWORD: Command = Command {
    name: "hash-password",
    action: Some(Action::HashPassword),
    summary: "Hash a password for the basicAuth middleware",
    description: &[
        "Prompts for a password and prints a name:hash entry for the basicAuth middleware, using \
         bcrypt. The password may be at most 72 bytes long. In a Compose file, escape each $ as \
         $$.",
    ],
    operands: "<name>",
    flags: &[JSON],
    sections: &[("Examples", &[("ferrovia hash-password ann < password-file", "")])],
    is_operand: Some(|words| !words[0].starts_with("--")),
    ..Command::DEFAULT
};

pub(super) const SCHEMA: Command = Command {
    name: "schema",
    summary: "Print a JSON Schema for configuration files, or the OpenAPI document",
    description: &[
        "Prints a schema of this version, for editors, validators and client generators.",
    ],
    subcommands: &[
        schema("static", Action::SchemaStatic, "JSON Schema of the static configuration file"),
        schema("dynamic", Action::SchemaDynamic, "JSON Schema of dynamic configuration files"),
        schema("openapi", Action::SchemaOpenApi, "OpenAPI document of the API"),
    ],
    ..Command::DEFAULT
};

const fn schema(name: &'static str, action: Action, summary: &'static str) -> Command {
    Command { name, action: Some(action), summary, flags: &[JSON], ..Command::DEFAULT }
}

fn is_input_file(words: &[String]) -> bool {
    let name = words[0].to_lowercase();
    let has_extension = [".yml", ".yaml", ".toml", ".json"].iter().any(|end| name.ends_with(end));
    has_extension || name == "-" || Path::new(&words[0]).exists()
}

fn is_among_last_two(words: &[String]) -> bool {
    // `json` is the value of `-o`.
    words.iter().filter(|word| !word.starts_with('-') && *word != "json").count() <= 2
}

fn is_method_or_url(words: &[String]) -> bool {
    let word = &words[0];
    word.contains("://") || !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_uppercase())
}
