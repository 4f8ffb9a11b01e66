//! Compiles configurations for tests, with the entry points `web` and, for UDP, `dns`.

use std::collections::HashMap;

use config::dynamic::{Configuration, ServersTransport, TcpServersTransport};

use crate::compile::{CompileInput, CompileOutput, EntryPointInput, compile};
use crate::rule::RuleSyntax;

pub(crate) fn compile_config(
    configuration: &Configuration,
    previous: Option<&CompileOutput>,
) -> CompileOutput {
    compile_in_zone("", configuration, previous)
}

pub(crate) fn compile_in_zone(
    node_zone: &str,
    configuration: &Configuration,
    previous: Option<&CompileOutput>,
) -> CompileOutput {
    let entry_points =
        [EntryPointInput { name: "web".into(), denied_characters: Default::default() }];
    let input = CompileInput {
        configuration,
        entry_points: &entry_points,
        udp_entry_points: &["dns".into()],
        internal_services: &HashMap::new(),
        factory: &registry::MiddlewareAndServiceFactory,
        provider_precedence: &[],
        default_transport: &ServersTransport::default(),
        default_tcp_transport: &TcpServersTransport::default(),
        strict_tls_options: false,
        node_zone,
        balancer_defaults: Default::default(),
        default_rule_syntax: RuleSyntax::V3,
        declarations: Default::default(),
        fails_closed: &|_, _| false,
        middleware_denial: &|_| None,
    };
    compile(&input, previous, 1)
}

/// Parses a YAML configuration with qualified names, such as `a@x`.
pub(crate) fn parse_config(yaml: &str) -> Configuration {
    let decoded = config::decode_dynamic::decode_text(
        yaml.into(),
        "a.yml",
        config::parse::FileFormat::Yaml,
        None,
    );
    decoded.expect("a configuration").configuration
}
