//! Adapts the sandbox's copy of an HAProxy configuration. Every line keeps its number.

use std::collections::HashMap;

use crate::CheckMode;
use crate::source_config_scan::HAPROXY_SECTIONS;

/// The name under which HAProxy is the only member of each `peers` section.
pub(crate) const LOCAL_PEER: &str = "proof";

/// Returns each file with quick health checks or none, and without other peers.
pub(crate) fn adapt_files(texts: &[&str], checks: CheckMode) -> Vec<String> {
    let code = || texts.iter().flat_map(|it| it.lines()).map(strip_comment);
    let mut mentions: HashMap<&str, usize> = HashMap::new();
    for word in code().flat_map(|it| it.split([' ', '\t', '/', '(', ')', '"'])) {
        *mentions.entry(word).or_default() += 1;
    }
    let computes_backends = code().any(|it| it.contains("_backend") && it.contains(['%', '$']));
    let adapt = |text: &&str| {
        let (mut kind, mut name, mut has_peer) = ("", "", false);
        let lines = text.lines().map(|line| {
            let code = strip_comment(line);
            let mut words = code.split_whitespace();
            match (kind, words.next().unwrap_or_default()) {
                (_, keyword) if HAPROXY_SECTIONS.contains(&keyword) => {
                    (kind, name, has_peer) = (keyword, words.next().unwrap_or_default(), false);
                    format!("{line}\n")
                }
                ("peers", "peer" | "server") if !std::mem::replace(&mut has_peer, true) => {
                    format!(" peer {LOCAL_PEER} abns@peers-{name}\n")
                }
                ("peers", "peer" | "server" | "bind" | "default-bind" | "default-server") => {
                    "\n".to_owned()
                }
                ("backend" | "listen", "server" | "server-template")
                    if !words.any(|it| it == "track") =>
                {
                    // Ferrovia has no service for an unused backend, and so no checks.
                    let is_unused =
                        kind == "backend" && !computes_backends && mentions.get(name) == Some(&1);
                    let options = match checks {
                        CheckMode::Quick if !is_unused => "inter 1s fastinter 100ms fall 2",
                        _ if mentions.contains_key("track") => "inter 1h",
                        _ => "no-check",
                    };
                    format!("{code} {options}\n")
                }
                _ => format!("{line}\n"),
            }
        });
        lines.collect()
    };
    texts.iter().map(adapt).collect()
}

fn strip_comment(line: &str) -> &str {
    let mut quote = None;
    let mut characters = line.char_indices();
    while let Some((at, character)) = characters.next() {
        match (character, quote) {
            ('#', None) => return &line[..at],
            ('\\', None | Some('"')) => _ = characters.next(),
            ('"' | '\'', None) => quote = Some(character),
            _ if quote == Some(character) => quote = None,
            _ => {}
        }
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn haproxy_config_rewrite_replaces_peers_adds_no_check_and_keeps_line_numbers() {
        let text = "peers p\n bind :1\n server a\n server b b:1\nbackend u\n server s s:1 cookie '#' # c\n";
        let expected = "peers p\n\n peer proof abns@peers-p\n\nbackend u\n server s s:1 cookie '#'  no-check\n";
        assert_eq!(adapt_files(&[text], CheckMode::Quick), [expected]);
    }
}
