//! `maintenance`: serves a maintenance page while a trigger file exists.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use config::dynamic as settings;
use exchange::header_names::parse_value;
use exchange::{
    BuiltMiddleware, Exchange, Middleware, MiddlewareBuildContext, MiddlewareFlow,
    MiddlewarePhases, Preview, Reloadable, Response, Stage, StageState, WatchedPath,
};
use http::StatusCode;
use http::header::{CONTENT_TYPE, HeaderValue};
use static_files::page_file;

use crate::parse_status;

/// Builds `maintenance`, or an empty chain if it is disabled.
pub(crate) fn build(
    name: &Arc<str>,
    settings: &settings::Maintenance,
    context: &mut dyn MiddlewareBuildContext,
) -> Result<BuiltMiddleware, String> {
    if !settings.enabled {
        return Ok(BuiltMiddleware::Chain(Vec::new()));
    }
    Ok(BuiltMiddleware::Stage(Stage::new(name, Maintenance::new(settings, context)?)))
}

struct Maintenance {
    page: Reloadable<Bytes>,
    /// Whether the trigger file exists.
    trigger_exists: Option<Reloadable<bool>>,
    status: StatusCode,
    content_type: HeaderValue,
}

impl Maintenance {
    fn new(
        it: &settings::Maintenance,
        context: &mut dyn MiddlewareBuildContext,
    ) -> Result<Self, String> {
        let name = it.filename.clone();
        let parse = move |content: io::Result<Bytes>, _: Option<&Bytes>, _: &mut Vec<String>| {
            content.map_err(|error| format!("filename: {name}: {error}"))
        };
        let page = page_file::load_and_watch("filename", &it.filename, context, parse)?;
        let trigger_exists = match it.trigger_filename.as_str() {
            "" => None,
            file => {
                let is_there =
                    |content: io::Result<Bytes>, _: Option<&bool>, _: &mut Vec<String>| {
                        Ok(!content.is_err_and(|error| error.kind() == io::ErrorKind::NotFound))
                    };
                Some(context.load_and_watch(
                    "triggerFilename",
                    WatchedPath::File(file.into()),
                    is_there,
                )?)
            }
        };
        Ok(Self {
            page,
            trigger_exists,
            status: parse_status(it.http_response_code)?,
            content_type: parse_value("Content-Type", &it.http_content_type)?,
        })
    }
}

impl Middleware for Maintenance {
    fn on_request(&self, _exchange: &mut Exchange, _state: &mut StageState) -> MiddlewareFlow {
        if self.trigger_exists.as_ref().is_some_and(|trigger| !**trigger.load()) {
            return MiddlewareFlow::Continue;
        }
        let mut response = Response::with_body(self.status, Bytes::clone(&self.page.load()));
        response.headers.insert(CONTENT_TYPE, self.content_type.clone());
        MiddlewareFlow::respond(response)
    }

    fn phases(&self) -> MiddlewarePhases {
        MiddlewarePhases::Request
    }

    fn preview(&self, scratch: &mut Exchange) -> Preview {
        Preview::from_request_phase(self, scratch)
    }
}
