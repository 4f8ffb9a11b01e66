//! The verification result, as text and as JSON.

use std::collections::BTreeMap;
use std::fmt::Write;

use serde::{Deserialize, Serialize};
use util::terminal::push_line;

/// The result of the comparison.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct VerificationReport {
    pub asked: usize,
    /// The number of requests that were bypass probes.
    pub(crate) tried: usize,
    /// The number of probes that got a different response but bypassed nothing.
    pub(crate) oddities: usize,
    /// The number of servers whose health checks were compared.
    pub(crate) checked_servers: usize,
    /// The number of times that a pool's traffic was compared after a failure.
    pub(crate) failovers: usize,
    /// The differences, bypasses first.
    pub differences: Vec<ResponseDifference>,
}

/// A request to which the two proxies respond differently.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ResponseDifference {
    pub(crate) request: String,
    /// The requested host and port.
    pub(crate) authority: String,
    /// The port of the listener.
    pub(crate) port: u16,
    /// The request target. Empty for protocols other than HTTP.
    pub(crate) target: String,
    pub(crate) what: Vec<String>,
    /// Whether a client gets something that the original denied.
    pub(crate) opens: bool,
    /// Whether other servers get the traffic, or a server gets other health checks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub selection: bool,
    /// Ferrovia's status, if it no longer serves the request. 0 stands for a closed connection.
    #[serde(rename = "deniedWith", skip_serializing_if = "Option::is_none")]
    pub(crate) denied_with: Option<u16>,
    /// The reported line that explains it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) reported: Option<String>,
}

impl VerificationReport {
    /// Returns `true` if any request bypasses the original's access control.
    pub fn has_bypass(&self) -> bool {
        self.differences.iter().any(|difference| difference.opens)
    }

    /// Returns `true` if a request that the original served now gets a server error.
    pub fn has_new_error(&self) -> bool {
        self.differences.iter().any(|difference| difference.denied_with >= Some(500))
    }

    /// Formats the number of identical responses and lists the differences.
    pub fn format_text(&self) -> String {
        let Self { asked, tried, oddities, checked_servers, failovers, differences } = self;
        let selection: Vec<_> = differences.iter().filter(|it| it.selection).collect();
        let alike = asked + selection.len() - oddities - differences.len();
        let mut text = String::new();
        let open: Vec<&ResponseDifference> = differences.iter().filter(|it| it.opens).collect();
        if !open.is_empty() {
            let _ = writeln!(
                text,
                "{:4} ALLOWED NOW, but denied before: do not use this configuration",
                open.len()
            );
            write_condensed(&mut text, &open);
        }
        if checked_servers + failovers + selection.len() > 0 {
            let compared = format!("failovers: {failovers}, checked servers: {checked_servers}");
            let _ =
                writeln!(text, "{:4} different in server selection ({compared})", selection.len());
            selection.iter().for_each(|difference| difference.write(&mut text));
        }
        let _ = writeln!(text, "{alike:4} identical responses");
        let closed = || differences.iter().filter(|it| !it.opens && !it.selection);
        let reported: Vec<&ResponseDifference> =
            closed().filter(|it| it.reported.is_some()).collect();
        let silent: Vec<&ResponseDifference> =
            closed().filter(|it| it.reported.is_none()).collect();
        for (differences, words) in
            [(reported, "different as reported"), (silent, "different, unexplained")]
        {
            if !differences.is_empty() {
                let _ = writeln!(text, "{:4} {words}", differences.len());
                differences.iter().for_each(|difference| difference.write(&mut text));
            }
        }
        if *oddities > 0 {
            let _ = writeln!(
                text,
                "{oddities:4} of {tried} bypass probes: different, but no access gained"
            );
        }
        text
    }
}

impl ResponseDifference {
    pub(crate) fn in_selection(request: String, what: Vec<String>) -> Self {
        Self { request, what, selection: true, ..Self::default() }
    }

    fn write(&self, text: &mut String) {
        let place = self.reported.as_ref().map_or(String::new(), |place| format!("  ({place})"));
        push_line(text, format_args!("     {}{place}", self.request));
        self.what.iter().for_each(|what| push_line(text, format_args!("       {what}")));
    }
}

/// Lists a few differences per host, because several spellings of a path often share one cause.
fn write_condensed(text: &mut String, differences: &[&ResponseDifference]) {
    let mut hosts: BTreeMap<&str, Vec<&ResponseDifference>> = BTreeMap::new();
    for difference in differences {
        hosts.entry(&difference.authority).or_default().push(difference);
    }
    for (host, all) in hosts {
        all.iter().take(DIFFERENCES_PER_HOST_MAX).for_each(|difference| difference.write(text));
        if all.len() > DIFFERENCES_PER_HOST_MAX {
            let _ = writeln!(
                text,
                "     and {} more for {host}; use --json to list all",
                all.len() - DIFFERENCES_PER_HOST_MAX
            );
        }
    }
}

const DIFFERENCES_PER_HOST_MAX: usize = 4;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bypasses_are_listed_first() {
        let difference = |request: &str, opens| ResponseDifference {
            request: request.to_owned(),
            authority: "a.org".to_owned(),
            port: 80,
            target: String::new(),
            what: vec!["403, now 200".to_owned()],
            opens,
            ..ResponseDifference::default()
        };
        let differences = vec![
            difference("GET http://a.org/x%2Fy", true),
            difference("GET http://a.org/", false),
        ];
        let proof = VerificationReport {
            asked: 9,
            tried: 5,
            oddities: 1,
            differences,
            ..Default::default()
        };
        assert!(proof.has_bypass());
        let expected = "   1 ALLOWED NOW, but denied before: do not use this configuration
     GET http://a.org/x%2Fy
       403, now 200
   6 identical responses
   1 different, unexplained
     GET http://a.org/
       403, now 200
   1 of 5 bypass probes: different, but no access gained
";
        assert_eq!(proof.format_text(), expected);
    }
}
