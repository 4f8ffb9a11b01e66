//! Responses for lists, single objects and explanations.

use api_http::response::ApiResponse;
use http::StatusCode;
use serde::Serialize;

use crate::list_query::ListPage;

/// Responds with one page of a list. Views are built only for that page.
pub(super) fn page_response<T, V: Serialize>(
    page: Result<ListPage<T>, String>,
    view: impl Fn(T) -> V,
) -> ApiResponse {
    match page {
        Ok(ListPage { items, next_page, total }) => {
            let views: Vec<V> = items.into_iter().map(view).collect();
            ApiResponse::page(&views, next_page, total)
        }
        Err(message) => ApiResponse::error(StatusCode::BAD_REQUEST, &message),
    }
}

/// Responds with one object, or 404.
pub(super) fn object_response<'a, T, V: Serialize>(
    kind: &str,
    name: &str,
    entry: Option<(&'a String, &'a T)>,
    view: impl Fn(&'a str, &'a T) -> V,
) -> ApiResponse {
    match entry {
        Some((name, entry)) => ApiResponse::json(&view(name, entry)),
        None => not_found_response(kind, name),
    }
}

pub(super) fn not_found_response(kind: &str, name: &str) -> ApiResponse {
    ApiResponse::error(StatusCode::NOT_FOUND, &format!("{kind} not found: {name}"))
}

/// Responds with an explanation, or 400.
pub(super) fn explain_response(explanation: Result<Vec<u8>, String>) -> ApiResponse {
    match explanation {
        Ok(json) => ApiResponse::from_body(json, "application/json"),
        Err(message) => ApiResponse::error(StatusCode::BAD_REQUEST, &message),
    }
}
