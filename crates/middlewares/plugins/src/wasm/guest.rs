//! A compiled guest module and its instance pool.

use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwapOption;
use exchange::{Body, BodyFrame};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use wasmi::{
    Config, Engine, Error, Linker, Memory, Module, Store, StoreLimitsBuilder, TypedFunc,
    TypedResumableCall, Val, WasmResults,
};

use super::host::{self, BODY_BYTES_MAX, GuestConfig, HostState, NeedsBody, copy_body_to_guest};
use super::message::GuestExchange;
use super::wasi;

/// A compiled and linked module.
pub(super) struct Guest {
    engine: Engine,
    module: Module,
    linker: Linker<HostState>,
    guest_config: Arc<GuestConfig>,
    memory_bytes_max: usize,
    timeout: Duration,
    /// Limits the number of requests that hold an instance.
    instance_permits: Arc<Semaphore>,
    /// Pool of idle instances. A request holds an instance exclusively.
    idle_instances: [ArcSwapOption<Instance>; IDLE_INSTANCES_MAX],
}

/// An instance of a guest, with its own memory.
pub(super) struct Instance {
    store: Store<HostState>,
    memory: Memory,
    on_request: TypedFunc<(), i64>,
    on_response: TypedFunc<(i32, i32), ()>,
    timeout: Duration,
}

/// Error from running a guest.
#[derive(Debug, thiserror::Error)]
pub(super) enum GuestError {
    #[error("too many concurrent requests in the guest")]
    Busy,
    #[error("the guest exceeded its time limit")]
    TooSlow,
    #[error("the body exceeds the guest's size limit")]
    TooLong,
    #[error("the body was truncated")]
    BodyCut,
    #[error("{0}")]
    Trap(#[from] Error),
    /// A host function failed.
    #[error("{0}")]
    Refused(String),
}

/// Maximum concurrent requests per guest. Each holds its instance until the upstream responds.
const INSTANCES_MAX: usize = 256;
/// How long a request waits for a free slot.
const PERMIT_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of tables per guest, and of elements per table.
const TABLES_MAX: usize = 4;
const TABLE_LENGTH_MAX: usize = 1 << 20;
/// Maximum number of idle instances.
const IDLE_INSTANCES_MAX: usize = 16;
/// Instances with more memory than this are not pooled.
const IDLE_INSTANCE_BYTES_MAX: usize = 16 << 20;
/// Fuel per slice before the guest yields: one to a few milliseconds.
const FUEL_PER_SLICE: u64 = 1_000_000;
/// Time limit for a guest's initialization.
const INIT_TIMEOUT: Duration = Duration::from_secs(10);

impl Guest {
    /// Compiles a module and creates its first instance.
    pub(super) fn new(
        content: &[u8],
        guest_config: Arc<GuestConfig>,
        memory_bytes_max: usize,
        timeout: Duration,
    ) -> Result<Self, GuestError> {
        let mut config = Config::default();
        config.consume_fuel(true);
        let engine = Engine::new(&config);
        let module = Module::new(&engine, content)?;
        let mut linker = Linker::new(&engine);
        host::link_host_functions(&mut linker).map_err(|error| Error::new(error.to_string()))?;
        wasi::link_functions(&mut linker).map_err(|error| Error::new(error.to_string()))?;
        wasi::stub_other_imports(&mut linker, &module);
        let idle_instances = Default::default();
        let instance_permits = Arc::new(Semaphore::new(INSTANCES_MAX));
        let guest = Self {
            engine,
            module,
            linker,
            guest_config,
            memory_bytes_max,
            timeout,
            instance_permits,
            idle_instances,
        };
        guest.return_to_pool(guest.instantiate()?);
        Ok(guest)
    }

    /// Waits for a permit to use an instance.
    pub(super) async fn acquire_permit(&self) -> Result<OwnedSemaphorePermit, GuestError> {
        let place = Arc::clone(&self.instance_permits).acquire_owned();
        let place = tokio::time::timeout(PERMIT_TIMEOUT, place).await;
        place.ok().and_then(Result::ok).ok_or(GuestError::Busy)
    }

    /// Takes an idle instance from the pool.
    pub(super) fn take_idle(&self) -> Option<Instance> {
        let mut idle = self.idle_instances.iter();
        // Slots are only swapped, never loaded, so this is the only reference.
        idle.find_map(|place| Arc::into_inner(place.swap(None)?))
    }

    /// Returns an instance to the pool, unless it is too large.
    pub(super) fn return_to_pool(&self, mut instance: Instance) {
        if instance.memory.data_size(&instance.store) > IDLE_INSTANCE_BYTES_MAX {
            return;
        }
        instance.store.data_mut().exchange = GuestExchange::default();
        let mut instance = Some(Arc::new(instance));
        for place in &self.idle_instances {
            instance = place.swap(instance);
            if instance.is_none() {
                return;
            }
        }
    }

    /// Creates and initializes an instance. This may be slow.
    pub(super) fn instantiate(&self) -> Result<Instance, GuestError> {
        let limits = StoreLimitsBuilder::new()
            .memory_size(self.memory_bytes_max)
            .memories(1)
            .tables(TABLES_MAX)
            .table_elements(TABLE_LENGTH_MAX)
            .build();
        let host = HostState {
            guest_config: Arc::clone(&self.guest_config),
            memory: None,
            limits,
            exchange: GuestExchange::default(),
            features: 0,
        };
        let mut store = Store::new(&self.engine, host);
        store.limiter(|host| &mut host.limits);
        store.set_fuel(FUEL_PER_SLICE)?;
        let instance = self.linker.instantiate_and_start(&mut store, &self.module)?;
        let memory = instance.get_memory(&store, "memory");
        let memory = memory.ok_or_else(|| Error::new("the guest exports no memory"))?;
        store.data_mut().memory = Some(memory);
        for name in ["_initialize", "_start"] {
            let Ok(start) = instance.get_typed_func::<(), ()>(&store, name) else { continue };
            match run_start_function(&mut store, start) {
                Err(GuestError::Trap(error)) if error.i32_exit_status() == Some(0) => {}
                outcome => outcome?,
            }
            break;
        }
        let on_request = instance.get_typed_func(&store, "handle_request")?;
        let on_response = instance.get_typed_func(&store, "handle_response")?;
        Ok(Instance { store, memory, on_request, on_response, timeout: self.timeout })
    }
}

fn run_start_function(
    store: &mut Store<HostState>,
    start: TypedFunc<(), ()>,
) -> Result<(), GuestError> {
    let started_at = Instant::now();
    store.set_fuel(FUEL_PER_SLICE)?;
    let mut call = start.call_resumable(&mut *store, ())?;
    loop {
        call = match call {
            TypedResumableCall::Finished(()) => return Ok(()),
            TypedResumableCall::HostTrap(paused) => {
                let error = paused.host_error();
                return match error.i32_exit_status() {
                    Some(0) => Ok(()),
                    _ => Err(GuestError::Refused(error.to_string())),
                };
            }
            TypedResumableCall::OutOfFuel(_) if started_at.elapsed() > INIT_TIMEOUT => {
                return Err(GuestError::TooSlow);
            }
            TypedResumableCall::OutOfFuel(paused) => {
                store.set_fuel(FUEL_PER_SLICE.max(paused.required_fuel()))?;
                paused.resume(&mut *store)?
            }
        };
    }
}

impl Instance {
    pub(super) fn exchange_mut(&mut self) -> &mut GuestExchange {
        &mut self.store.data_mut().exchange
    }

    /// Calls the guest's `handle_request`. Returns its request context ID if the request should
    /// continue.
    pub(super) async fn handle_request(
        &mut self,
        body: &mut Body,
    ) -> Result<Option<i32>, GuestError> {
        self.store.set_fuel(FUEL_PER_SLICE)?;
        let call = self.on_request.call_resumable(&mut self.store, ())?;
        let outcome = self.drive_call(call, body).await?;
        let goes_on = outcome as i32 == 1;
        Ok(goes_on.then_some((outcome >> 32) as i32))
    }

    /// Calls the guest's `handle_response`.
    pub(super) async fn handle_response(
        &mut self,
        context_id: i32,
        is_error: bool,
        body: &mut Body,
    ) -> Result<(), GuestError> {
        self.store.set_fuel(FUEL_PER_SLICE)?;
        let parameters = (context_id, i32::from(is_error));
        let call = self.on_response.call_resumable(&mut self.store, parameters)?;
        self.drive_call(call, body).await
    }

    /// Runs a call to completion, yielding between slices and supplying body data on demand.
    async fn drive_call<R: WasmResults>(
        &mut self,
        mut call: TypedResumableCall<R>,
        body: &mut Body,
    ) -> Result<R, GuestError> {
        let mut computed = Duration::ZERO;
        loop {
            call = match call {
                TypedResumableCall::Finished(results) => return Ok(results),
                TypedResumableCall::OutOfFuel(_) if computed > self.timeout => {
                    return Err(GuestError::TooSlow);
                }
                TypedResumableCall::OutOfFuel(paused) => {
                    tokio::task::yield_now().await;
                    let started_at = Instant::now();
                    self.store.set_fuel(FUEL_PER_SLICE.max(paused.required_fuel()))?;
                    let call = paused.resume(&mut self.store)?;
                    computed += started_at.elapsed();
                    call
                }
                TypedResumableCall::HostTrap(paused) => {
                    let wanted = paused.host_error().downcast_ref::<NeedsBody>().copied();
                    let Some(wanted) = wanted else {
                        return Err(GuestError::Refused(paused.host_error().to_string()));
                    };
                    self.receive_body_chunk(wanted.body_kind, body).await?;
                    let (memory, host) = self.memory.data_and_store_mut(&mut self.store);
                    let length = copy_body_to_guest(memory, &mut host.exchange, wanted)?;
                    paused.resume(&mut self.store, &[Val::I64(length)])?
                }
            };
        }
    }

    /// Waits for the next chunk or the end of a body.
    async fn receive_body_chunk(&mut self, kind: usize, body: &mut Body) -> Result<(), GuestError> {
        let frame = body.next_frame().await;
        let content = &mut self.exchange_mut().bodies[kind];
        match frame {
            Some(Ok(BodyFrame::Data(data))) => content.buffer.extend_from_slice(&data),
            Some(Ok(BodyFrame::Trailers(_))) | None => content.is_eof = true,
            Some(Err(_)) => return Err(GuestError::BodyCut),
        }
        if content.buffer.len() > BODY_BYTES_MAX { Err(GuestError::TooLong) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Shows a request to a guest whose `handle_request` does this.
    fn run(does: &str) -> Result<Option<i32>, GuestError> {
        let guest = guest(does, "")?;
        let mut instance = guest.take_idle().expect("the first instance");
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        runtime.block_on(instance.handle_request(&mut Body::Empty))
    }

    fn guest(does: &str, has: &str) -> Result<Guest, GuestError> {
        let text = format!(
            r#"(module
                (import "http_handler" "enable_features" (func $enable (param i32) (result i32)))
                (import "http_handler" "log" (func $log (param i32 i32 i32)))
                (import "http_handler" "set_header_value" (func $set (param i32 i32 i32 i32 i32)))
                (import "http_handler" "get_header_values"
                    (func $values (param i32 i32 i32 i32 i32) (result i64)))
                (memory (export "memory") 1)
                (data (i32.const 0) "x-a")
                {has}
                (func (export "handle_request") (result i64) {does})
                (func (export "handle_response") (param i32 i32)))"#
        );
        let module = wat::parse_str(text).expect("a module");
        let told = GuestConfig {
            middleware: "m".into(),
            settings_json: Vec::new(),
            environment: Vec::new(),
        };
        Guest::new(&module, Arc::new(told), 1 << 20, Duration::from_millis(20))
    }

    #[tokio::test(start_paused = true)]
    async fn concurrent_instances_are_limited() {
        let guest = guest("i64.const 0", "").expect("a guest");
        let mut places = Vec::new();
        for _ in 0..INSTANCES_MAX {
            places.push(guest.acquire_permit().await.expect("a place"));
        }
        assert!(matches!(guest.acquire_permit().await, Err(GuestError::Busy)));
        places.pop();
        assert!(guest.acquire_permit().await.is_ok());
    }

    #[test]
    fn large_tables_and_extra_memories_are_rejected() {
        assert!(guest("i64.const 0", "(table 100 funcref)").is_ok());
        assert!(guest("i64.const 0", "(table 2000000 funcref)").is_err());
        assert!(guest("i64.const 0", "(memory 1)").is_err());
    }

    #[test]
    fn guest_return_value_continues_or_ends_request() {
        assert_eq!(run("i64.const 0x700000001").expect("no fault"), Some(7));
        assert_eq!(run("i64.const 0").expect("no fault"), None);
    }

    #[test]
    fn enable_features_returns_accumulated_flags() {
        let both = "(drop (call $enable (i32.const 1)))
            (i64.or (i64.const 1) (i64.shl (i64.extend_i32_u (call $enable (i32.const 6))) (i64.const 32)))";
        assert_eq!(run(both).expect("no fault"), Some(3));
    }

    #[test]
    fn guest_time_and_memory_are_limited() {
        let check = |does: &str, expected: &str| {
            let fault = run(does).expect_err("it is too much").to_string();
            assert!(fault.contains(expected), "{fault}");
        };
        check("(loop (br 0)) unreachable", "exceeded its time limit");
        let log = "(call $log (i32.const 3) (i32.const 0) (i32.const 65536))";
        check(&format!("(loop {log} (br 0)) unreachable"), "exceeded its time limit");
        let set =
            "(call $set (i32.const 0) (i32.const 0) (i32.const 3) (i32.const 0) (i32.const 3))";
        check(&format!("(loop {set} (br 0)) unreachable"), "too many headers");
        // The value is made although it does not fit.
        let long = "(call $set (i32.const 0) (i32.const 0) (i32.const 3) (i32.const 16) (i32.const 60000))";
        let values = "(drop (call $values (i32.const 0) (i32.const 0) (i32.const 3) (i32.const 0) (i32.const 0)))";
        let fill = "(memory.fill (i32.const 16) (i32.const 97) (i32.const 60000))";
        check(
            &format!("{fill} {long} (loop {values} (br 0)) unreachable"),
            "exceeded its time limit",
        );
        // Of 16 pages it has one.
        let grown = "(i64.extend_i32_s (memory.grow (i32.const 16)))";
        assert_eq!(run(&format!("(i64.add {grown} (i64.const 2))")).expect("no fault"), Some(0));
    }
}
