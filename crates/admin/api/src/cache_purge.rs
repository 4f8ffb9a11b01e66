//! HTTP cache purge endpoint.

use api_http::response::ApiResponse;
use cache::{CacheStore, PurgeSelector};
use http::StatusCode;
use routing::compile::RuntimeStatus;
use serde::{Deserialize, Serialize};

/// Request body of a purge.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct PurgeRequest {
    /// URLs. A trailing `*` is a wildcard.
    urls: Vec<String>,
    /// Cache tags that upstreams set on their responses.
    tags: Vec<String>,
    all: bool,
}

#[derive(Serialize)]
struct PurgeResponse {
    forgotten: usize,
}

/// Purges a cache on all nodes, and responds with the number of responses purged on this one.
pub(crate) async fn handle_purge(
    runtime: &RuntimeStatus,
    middleware: &str,
    body: &[u8],
) -> ApiResponse {
    let wanted = match parse_selectors(body) {
        Ok(wanted) => wanted,
        Err(message) => return ApiResponse::error(StatusCode::BAD_REQUEST, &message),
    };
    let Some(info) = runtime.middlewares.get(middleware) else {
        return ApiResponse::error(
            StatusCode::NOT_FOUND,
            &format!("middleware not found: {middleware}"),
        );
    };
    let Some(store) = info.exposed_state.find::<CacheStore>() else {
        return ApiResponse::error(
            StatusCode::CONFLICT,
            &format!("{middleware} is not an active cache"),
        );
    };
    let (shown, selectors) = (info.exposed_state.clone(), wanted.clone());
    let purge = move || shown.find::<CacheStore>().map_or(0, |store| store.purge(&selectors));
    let forgotten = tasks::spawn_blocking(purge).await.unwrap_or_default();
    tracing::info!(middleware, forgotten, "cache purged through the API");
    match store.relay_purge(&wanted).await {
        Ok(()) => ApiResponse::json(&PurgeResponse { forgotten }),
        Err(error) => ApiResponse::error(StatusCode::SERVICE_UNAVAILABLE, &error),
    }
}

fn parse_selectors(body: &[u8]) -> Result<Vec<PurgeSelector>, String> {
    let PurgeRequest { urls, tags, all } =
        serde_json::from_slice(body).map_err(|error| format!("invalid request: {error}"))?;
    let mut selectors: Vec<PurgeSelector> = tags.into_iter().map(PurgeSelector::Tag).collect();
    for url in urls {
        let purge = PurgeSelector::parse_url(&url);
        selectors.push(purge.ok_or_else(|| format!("invalid request: {url:?} is not a URL"))?);
    }
    selectors.extend(all.then_some(PurgeSelector::All));
    if selectors.is_empty() {
        return Err("invalid request: missing urls, tags or all".to_owned());
    }
    Ok(selectors)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn purge_request_needs_urls_tags_or_all() {
        let check = |body: &str, expected: Result<usize, &str>| {
            let found = parse_selectors(body.as_bytes()).map(|wanted| wanted.len());
            assert_eq!(found.as_ref().map_err(String::as_str), expected.as_ref().map_err(|it| *it));
        };
        check(r#"{"urls": ["https://a.org/b*"], "tags": ["c", "d"]}"#, Ok(3));
        check(r#"{"all": true}"#, Ok(1));
        check("{}", Err("invalid request: missing urls, tags or all"));
        check(r#"{"urls": ["/b"]}"#, Err("invalid request: \"/b\" is not a URL"));
    }
}
