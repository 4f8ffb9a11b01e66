//! Views of configuration diagnostics, with file excerpts.

use std::collections::HashMap;

use config::{Diagnostic, diagnostic_codes};
use config_edit::excerpt::{RenderedDiagnostic, SourceExcerpts};
use serde::{Deserialize, Serialize};
use util::CompactSort;

use crate::cluster_view::{NodeNames, NodeReplies, Report};
use crate::list_query::{ListPage, ListQuery};

/// A finding in `/api/diagnostics`.
#[derive(Serialize)]
pub(crate) struct FindingView<'a> {
    #[serde(flatten)]
    finding: Finding<RenderedDiagnostic<'a>>,
    #[serde(flatten)]
    nodes: Option<NodeNames>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Finding<L> {
    Local(L),
    Remote(Box<RemoteFinding>),
}

/// The fields of another node's [`RenderedDiagnostic`].
#[derive(PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct RemoteFinding {
    severity: RemoteSeverity,
    code: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    object: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    object_ref: Option<RemoteObject>,
    #[serde(skip_serializing_if = "Option::is_none")]
    place: Option<RemotePlace>,
    message: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    hint: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    domains: Option<Vec<String>>,
    text: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    excerpt: Option<String>,
    /// A link, so it does not come from the other node.
    #[serde(skip_deserializing)]
    documentation: String,
}

#[derive(PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum RemoteSeverity {
    Warning,
    Error,
}

#[derive(PartialEq, Eq, Hash, Serialize, Deserialize)]
struct RemoteObject {
    protocol: String,
    kind: String,
    name: String,
}

#[derive(PartialEq, Eq, Hash, Serialize, Deserialize)]
struct RemotePlace {
    file: String,
    line: u32,
    column: u32,
}

/// Returns the findings that match the query: this node's, then those that only others have.
pub(crate) fn list<'a>(
    diagnostics: &'a [Diagnostic],
    query: &ListQuery,
    replies: &NodeReplies,
) -> Result<ListPage<FindingView<'a>>, String> {
    let local = if replies.excludes_local { Vec::new() } else { find(diagnostics, query) };
    // The location is no part of the key, because a data node has no files.
    let key = |it: &Diagnostic| {
        let object = it.object.as_ref().map(ToString::to_string);
        (it.is_error(), it.code.to_owned(), object, it.message.clone())
    };
    let mut shared: HashMap<_, _> = local.iter().map(|it| (key(it), Vec::new())).collect();
    let mut remote = HashMap::new();
    for (position, (node, it)) in replies.items::<Box<RemoteFinding>>().enumerate() {
        if !replies.excludes_local && MUTUAL_CODES.contains(&&*it.code) {
            continue;
        }
        let is_error = it.severity == RemoteSeverity::Error;
        match shared.get_mut(&(is_error, it.code.clone(), it.object.clone(), it.message.clone())) {
            Some(nodes) => nodes.push(node),
            None => remote.entry(it).or_insert((position, Vec::new())).1.push(node),
        }
    }
    let mut remote = Vec::from_iter(remote);
    remote.compact_sort_by_key(|(_, (position, _))| *position);
    let local = local.into_iter().map(|it| (Finding::Local(it), Vec::new()));
    let remote = remote.into_iter().map(|(it, (_, nodes))| (Finding::Remote(it), nodes));
    let ListPage { items, next_page, total } = query.paginate(local.chain(remote).collect())?;
    let mut excerpts = SourceExcerpts::strict();
    let views = items.into_iter().map(|(finding, nodes)| match finding {
        Finding::Local(it) => FindingView {
            finding: Finding::Local(excerpts.render_diagnostic(it)),
            nodes: replies.name_nodes(true, &shared[&key(it)]),
        },
        Finding::Remote(mut it) => {
            it.documentation = diagnostic_codes::docs_reference(&util::percent::encode(&it.code));
            FindingView { finding: Finding::Remote(it), nodes: replies.name_nodes(false, &nodes) }
        }
    });
    Ok(ListPage { items: views.collect(), next_page, total })
}

/// Reports the findings that match the query, errors first.
pub(crate) fn report(
    diagnostics: &[Diagnostic],
    query: &ListQuery,
    bytes_max: usize,
) -> Option<String> {
    let (mut found, mut excerpts) = (find(diagnostics, query), SourceExcerpts::strict());
    found.compact_sort_by_key(|it| !it.is_error());
    Report::encode((), found.into_iter().map(|it| excerpts.render_diagnostic(it)), bytes_max)
}

/// `search` matches a finding's text, `name` its object, and `status` is `error` or `warning`.
fn find<'a>(diagnostics: &'a [Diagnostic], query: &ListQuery) -> Vec<&'a Diagnostic> {
    let found = diagnostics.iter().filter(|diagnostic| {
        let name = diagnostic.dynamic_object().map_or("", |(_, name)| name);
        query.matches_name(name)
            && query.matches_status(if diagnostic.is_error() { "error" } else { "warning" })
            && query.matches_search(&[&diagnostic.to_string()])
    });
    found.collect()
}

/// Documentation of a finding code, from the embedded copy of `docs/reference/findings.md`.
#[derive(Serialize)]
pub(crate) struct FindingHelpView<'a> {
    code: &'a str,
    /// Markdown.
    explanation: &'static str,
}

/// Returns the documentation of a code, if the code exists.
pub(crate) fn explain(code: &str) -> Option<FindingHelpView<'_>> {
    diagnostic_codes::explanation(code).map(|explanation| FindingHelpView { code, explanation })
}

/// Each node has these findings about the others, in its own words. This node's are enough.
const MUTUAL_CODES: [&str; 3] = ["silent-node", "configuration-drift", "clock-skew"];
