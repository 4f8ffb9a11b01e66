//! `/api/status/{kind}`: the status of HTTP objects. It is separate from their own endpoints, whose
//! JSON is Traefik's.

use std::sync::Arc;

use serde::Serialize;
use site_status::{ObjectKind, StatusEvaluator, Verdict};

use crate::list_query::{ListPage, ListQuery};

/// The status of a router, service or middleware.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ObjectStatusView<'a> {
    name: &'a str,
    status: Arc<Verdict>,
    /// Unlike Traefik's `usedBy`, includes use through chains and other services.
    used_by: Vec<&'a str>,
    used_by_count: usize,
}

/// Returns the statuses that match the query, sorted by name.
pub(crate) fn list<'a>(
    status: &StatusEvaluator<'a>,
    kind: ObjectKind,
    query: &ListQuery,
) -> Result<ListPage<ObjectStatusView<'a>>, String> {
    let ListPage { items, next_page, total } = names(status, kind, query)?;
    let users = status.index.routers_by_object(kind);
    let view = |name: &'a String| {
        let users = users.get(name.as_str()).map_or(&[][..], Vec::as_slice);
        ObjectStatusView {
            name,
            status: status.object_verdict(kind, name),
            used_by: users.iter().take(USED_BY_MAX).map(|router| router.name.as_str()).collect(),
            used_by_count: users.len(),
        }
    };
    Ok(ListPage { items: items.into_iter().map(view).collect(), next_page, total })
}

/// Returns the names on the requested page.
pub(crate) fn names<'a>(
    status: &StatusEvaluator<'a>,
    kind: ObjectKind,
    query: &ListQuery,
) -> Result<ListPage<&'a String>, String> {
    let mut names = status.object_names(kind);
    names.retain(|name| {
        query.matches_name(name)
            && query.matches_search(&[name])
            && (!query.has_status_filter()
                || query.matches_status(status.object_verdict(kind, name).state.as_str()))
    });
    query.paginate(names)
}

const USED_BY_MAX: usize = 50;
