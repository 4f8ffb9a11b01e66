//! `wasm`: WebAssembly plugins that use the http-wasm handler ABI.
//!
//! [`host`] defines the host functions, [`guest`] runs a module within its time and memory limits,
//! and [`message`] is the guest's view of a request. A guest runs on the worker in fuel-limited
//! slices, so that other requests make progress.

mod guest;
mod host;
mod message;
mod wasi;

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use config::dynamic as settings;
use config::secret_resource_refs::VariableName;
use exchange::{
    AsyncMiddleware, Body, BuiltMiddleware, Exchange, LocalFuture, MiddlewareBuildContext,
    MiddlewareFlow, Preview, Reloadable, Response, Stage, StageState, WatchedPath,
};
use header_list::HeaderList;
use http::StatusCode;
use serde_json::Value;
use tokio::sync::OwnedSemaphorePermit;

use self::guest::{Guest, GuestError, Instance};
use self::host::GuestConfig;
use self::message::GuestExchange;

struct Wasm {
    name: Arc<str>,
    guest: Reloadable<Guest>,
}

/// State of a request between the guest's request and response handlers.
struct GuestCall {
    guest: Arc<Guest>,
    instance: Instance,
    _permit: OwnedSemaphorePermit,
    context_id: i32,
    /// Response headers that the guest set during the request phase.
    early_response_headers: HeaderList,
    /// The original request body, if the guest replaced it.
    original_body: Option<Bytes>,
}

pub(crate) fn build(
    name: &Arc<str>,
    it: &settings::Wasm,
    context: &mut dyn MiddlewareBuildContext,
) -> Result<BuiltMiddleware, String> {
    let settings = Value::Object(it.settings.clone().into_iter().collect());
    let variable =
        |name: &VariableName| Some((name.to_string(), std::env::var(name.as_str()).ok()?));
    let guest_config = Arc::new(GuestConfig {
        middleware: Arc::clone(name),
        settings_json: stringify_scalars(settings).to_string().into_bytes(),
        environment: it.envs.iter().filter_map(variable).collect(),
    });
    let memory = usize::try_from(it.memory_limit).unwrap_or(0);
    let (file, time) = (it.file.clone(), it.time_limit.as_std());
    let parse = move |content: io::Result<Bytes>, _: Option<&Guest>, _: &mut Vec<String>| {
        let content = content.map_err(|error| format!("{file}: {error}"))?;
        let guest = Guest::new(&content, Arc::clone(&guest_config), memory, time);
        guest.map_err(|error| format!("{file}: {error}"))
    };
    let guest =
        context.load_and_watch("file", WatchedPath::File(it.file.as_str().into()), parse)?;
    Ok(BuiltMiddleware::Stage(Stage::new_async(name, Wasm { name: Arc::clone(name), guest })))
}

/// Converts numbers and booleans to strings, because guests expect Traefik's representation.
fn stringify_scalars(value: Value) -> Value {
    match value {
        Value::Bool(_) | Value::Number(_) => Value::String(value.to_string()),
        Value::Array(items) => items.into_iter().map(stringify_scalars).collect(),
        Value::Object(entries) => {
            entries.into_iter().map(|(name, value)| (name, stringify_scalars(value))).collect()
        }
        other => other,
    }
}

impl Wasm {
    async fn run_request_handler(
        &self,
        exchange: &mut Exchange,
        state: &mut StageState,
    ) -> MiddlewareFlow {
        let guest = Arc::clone(&self.guest.load());
        let permit = match guest.acquire_permit().await {
            Ok(permit) => permit,
            Err(fault) => return MiddlewareFlow::respond(self.error_response(&fault)),
        };
        let mut instance = match guest.take_idle() {
            Some(instance) => instance,
            None => match instantiate_off_worker(&guest).await {
                Ok(instance) => instance,
                Err(fault) => return MiddlewareFlow::respond(self.error_response(&fault)),
            },
        };
        *instance.exchange_mut() = GuestExchange::take_request(exchange);
        let outcome = instance.handle_request(&mut exchange.request.body).await;
        let original_body = instance.exchange_mut().restore_request(exchange);
        let original_body = match original_body {
            Ok(body) => body,
            Err(error) => return MiddlewareFlow::respond(error.into()),
        };
        match outcome {
            Ok(Some(context_id)) => {
                let early_response_headers =
                    std::mem::take(&mut instance.exchange_mut().response_headers);
                let _permit = permit;
                *state = Some(Box::new(GuestCall {
                    guest,
                    instance,
                    _permit,
                    context_id,
                    early_response_headers,
                    original_body,
                }));
                MiddlewareFlow::Continue
            }
            Ok(None) => {
                let response = instance.exchange_mut().build_response();
                guest.return_to_pool(instance);
                MiddlewareFlow::respond(response)
            }
            // Discard the instance, because its memory may be inconsistent.
            Err(fault) => MiddlewareFlow::respond(self.error_response(&fault)),
        }
    }

    async fn run_response_handler(
        &self,
        exchange: &mut Exchange,
        call: GuestCall,
    ) -> MiddlewareFlow {
        let GuestCall {
            guest,
            mut instance,
            _permit,
            context_id,
            early_response_headers,
            original_body,
        } = call;
        *instance.exchange_mut() =
            GuestExchange::take_with_response(exchange, early_response_headers);
        let is_error = exchange.failure.is_some();
        let body = &mut exchange.response.body;
        let outcome = instance.handle_response(context_id, is_error, body).await;
        // The request is not forwarded any more, so a rejected target does not matter.
        let _ = instance.exchange_mut().restore_request(exchange);
        if let Some(body) = original_body
            && exchange.failure.as_ref().is_some_and(|failure| !failure.request_was_sent)
        {
            // Restore the original body, because a retry passes through here again.
            exchange.request.body = Body::Full(body);
        }
        instance.exchange_mut().restore_response(&mut exchange.response);
        match outcome {
            Ok(()) => {
                guest.return_to_pool(instance);
                MiddlewareFlow::Continue
            }
            Err(fault) => MiddlewareFlow::respond(self.error_response(&fault)),
        }
    }

    fn error_response(&self, fault: &GuestError) -> Response {
        tracing::error!(middleware = &*self.name, %fault, "WebAssembly plugin failed");
        let status = match fault {
            GuestError::Busy => StatusCode::SERVICE_UNAVAILABLE,
            GuestError::TooLong => StatusCode::PAYLOAD_TOO_LARGE,
            GuestError::BodyCut => StatusCode::BAD_REQUEST,
            GuestError::TooSlow | GuestError::Trap(_) | GuestError::Refused(_) => {
                StatusCode::INTERNAL_SERVER_ERROR
            }
        };
        Response::new(status)
    }
}

/// Instantiates a guest off the workers, because some embed a runtime that is slow to start.
async fn instantiate_off_worker(guest: &Arc<Guest>) -> Result<Instance, GuestError> {
    let guest = Arc::clone(guest);
    let begun = tasks::spawn_blocking(move || guest.instantiate()).await;
    begun.unwrap_or_else(|error| Err(GuestError::Trap(wasmi::Error::new(error.to_string()))))
}

impl AsyncMiddleware for Wasm {
    fn on_request<'a>(
        &'a self,
        exchange: &'a mut Exchange,
        state: &'a mut StageState,
    ) -> LocalFuture<'a, MiddlewareFlow> {
        Box::pin(self.run_request_handler(exchange, state))
    }

    fn on_response<'a>(
        &'a self,
        exchange: &'a mut Exchange,
        state: &'a mut StageState,
    ) -> LocalFuture<'a, MiddlewareFlow> {
        let call = state.take().and_then(|state| state.downcast::<GuestCall>().ok());
        match call {
            Some(call) => Box::pin(self.run_response_handler(exchange, *call)),
            None => exchange::ready(MiddlewareFlow::Continue),
        }
    }

    fn preview(&self, _scratch: &mut Exchange) -> Preview {
        Preview::may_pass("runs a WebAssembly plugin, which is not simulated")
    }
}
