//! The subset of WASI preview 1 that Go, TinyGo and Rust guests need to start: clocks, random
//! numbers, environment variables and standard output. Files and sockets are not available.
//!
//! Each function has the name and the parameters of its WASI call. A pointer is an offset in the
//! guest's memory, and numbers there are little-endian. A call returns an `errno`; an `Err`, as for
//! a pointer out of bounds, traps the guest.

use std::ops::Range;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use wasmi::errors::LinkerError;
use wasmi::{Caller, Error, ExternType, Linker, Module, Val};

use super::host::{HostState, read_memory, write_memory};

type HostCaller<'a> = Caller<'a, HostState>;
type Errno = i32;

/// Links the calls that are implemented.
pub(super) fn link_functions(linker: &mut Linker<HostState>) -> Result<(), LinkerError> {
    // A guest has no arguments.
    linker.func_wrap(IMPORT_MODULE, "args_sizes_get", args_sizes_get)?;
    linker.func_wrap(IMPORT_MODULE, "args_get", |_: i32, _: i32| ERRNO_SUCCESS)?;
    linker.func_wrap(IMPORT_MODULE, "environ_sizes_get", environ_sizes_get)?;
    linker.func_wrap(IMPORT_MODULE, "environ_get", environ_get)?;

    let monotonic_origin = Instant::now();
    linker.func_wrap(IMPORT_MODULE, "clock_res_get", clock_res_get)?;
    linker.func_wrap(
        IMPORT_MODULE,
        "clock_time_get",
        move |caller: HostCaller<'_>, clock_id: i32, _precision: i64, time_pointer: i32| {
            clock_time_get(caller, clock_id, time_pointer, monotonic_origin)
        },
    )?;
    linker.func_wrap(IMPORT_MODULE, "random_get", random_get)?;

    linker.func_wrap(IMPORT_MODULE, "fd_write", fd_write)?;
    linker.func_wrap(IMPORT_MODULE, "fd_fdstat_get", fd_fdstat_get)?;
    // A guest lists its preopened directories until this call fails with `EBADF`.
    linker.func_wrap(IMPORT_MODULE, "fd_prestat_get", |_: i32, _: i32| ERRNO_BADF)?;

    linker.func_wrap(IMPORT_MODULE, "sched_yield", || ERRNO_SUCCESS)?;
    linker.func_wrap(IMPORT_MODULE, "proc_exit", |code: i32| {
        Err::<(), Error>(Error::i32_exit(code))
    })?;
    Ok(())
}

/// Stubs all other WASI imports so that they return `ENOSYS`. Runtimes import many calls that they
/// never make, and a module with a missing import cannot be instantiated.
pub(super) fn stub_other_imports(linker: &mut Linker<HostState>, module: &Module) {
    for import in module.imports().filter(|import| import.module() == IMPORT_MODULE) {
        let ExternType::Func(signature) = import.ty() else { continue };
        let stub = |_: HostCaller<'_>, _: &[Val], results: &mut [Val]| {
            results.iter_mut().for_each(|result| *result = Val::I32(ERRNO_NOSYS));
            Ok(())
        };
        // This fails for a call that is already linked, which keeps its definition.
        let _ = linker.func_new(IMPORT_MODULE, import.name(), signature.clone(), stub);
    }
}

fn args_sizes_get(
    mut caller: HostCaller<'_>,
    count_pointer: i32,
    size_pointer: i32,
) -> Result<Errno, Error> {
    write_size(&mut caller, count_pointer, 0)?;
    write_size(&mut caller, size_pointer, 0)?;
    Ok(ERRNO_SUCCESS)
}

fn environ_sizes_get(
    mut caller: HostCaller<'_>,
    count_pointer: i32,
    size_pointer: i32,
) -> Result<Errno, Error> {
    let entries = environ_entries(&caller);
    write_size(&mut caller, count_pointer, entries.len())?;
    write_size(&mut caller, size_pointer, entries.iter().map(Vec::len).sum())?;
    Ok(ERRNO_SUCCESS)
}

/// Writes the entries back to back into the buffer, and a pointer to each into the table.
fn environ_get(
    mut caller: HostCaller<'_>,
    table_pointer: i32,
    buffer_pointer: i32,
) -> Result<Errno, Error> {
    let mut entry_pointer = buffer_pointer;
    for (index, entry) in (0..).zip(environ_entries(&caller)) {
        let slot_pointer = table_pointer.wrapping_add(index * POINTER_BYTES);
        write_memory(&mut caller, slot_pointer, &entry_pointer.to_le_bytes())?;
        write_memory(&mut caller, entry_pointer, &entry)?;
        entry_pointer = entry_pointer.wrapping_add(entry.len() as i32);
    }
    Ok(ERRNO_SUCCESS)
}

fn clock_res_get(
    mut caller: HostCaller<'_>,
    _clock_id: i32,
    resolution_pointer: i32,
) -> Result<Errno, Error> {
    write_memory(&mut caller, resolution_pointer, &CLOCK_RESOLUTION_NANOS.to_le_bytes())?;
    Ok(ERRNO_SUCCESS)
}

fn clock_time_get(
    mut caller: HostCaller<'_>,
    clock_id: i32,
    time_pointer: i32,
    monotonic_origin: Instant,
) -> Result<Errno, Error> {
    let time = match clock_id {
        CLOCK_REALTIME => SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default(),
        // The monotonic clock also stands in for the clocks of CPU time.
        _ => monotonic_origin.elapsed(),
    };
    write_memory(&mut caller, time_pointer, &(time.as_nanos() as u64).to_le_bytes())?;
    Ok(ERRNO_SUCCESS)
}

fn random_get(
    mut caller: HostCaller<'_>,
    buffer_pointer: i32,
    length: i32,
) -> Result<Errno, Error> {
    let length = length.cast_unsigned() as usize;
    let mut bytes = vec![0; length.min(RANDOM_BYTES_MAX)];
    aws_lc_rs::rand::fill(&mut bytes).map_err(|_| Error::new("random number generator failed"))?;
    write_memory(&mut caller, buffer_pointer, &bytes)?;
    // The call cannot report a partial result, and the guest must not take the rest for random.
    Ok(if length > RANDOM_BYTES_MAX { ERRNO_NOSYS } else { ERRNO_SUCCESS })
}

/// Logs what the guest writes to standard output or standard error.
fn fd_write(
    mut caller: HostCaller<'_>,
    descriptor: i32,
    iovecs_pointer: i32,
    iovec_count: i32,
    written_pointer: i32,
) -> Result<Errno, Error> {
    if !matches!(descriptor, STDOUT | STDERR) {
        return Ok(ERRNO_BADF);
    }
    let mut output = Vec::new();
    for index in 0..iovec_count.clamp(0, IOVECS_MAX) {
        let (pointer, length) =
            read_iovec(&mut caller, iovecs_pointer.wrapping_add(index * IOVEC_BYTES))?;
        let bytes_left = WRITE_BYTES_MAX - output.len() as i32;
        output.extend(read_memory(&mut caller, pointer, length.clamp(0, bytes_left))?);
    }
    let middleware = &*caller.data().guest_config.middleware;
    tracing::info!(middleware, "{}", String::from_utf8_lossy(&output).trim_end());
    write_size(&mut caller, written_pointer, output.len())?;
    Ok(ERRNO_SUCCESS)
}

/// Describes each standard stream as a writable character device. No other descriptor exists.
fn fd_fdstat_get(
    mut caller: HostCaller<'_>,
    descriptor: i32,
    fdstat_pointer: i32,
) -> Result<Errno, Error> {
    if !matches!(descriptor, STDIN | STDOUT | STDERR) {
        return Ok(ERRNO_BADF);
    }
    let mut fdstat = [0; FDSTAT_BYTES];
    fdstat[FDSTAT_FILETYPE_OFFSET] = FILETYPE_CHARACTER_DEVICE;
    fdstat[FDSTAT_RIGHTS_RANGE].copy_from_slice(&RIGHT_FD_WRITE.to_le_bytes());
    write_memory(&mut caller, fdstat_pointer, &fdstat)?;
    Ok(ERRNO_SUCCESS)
}

/// Returns the environment as C strings of the form `NAME=value`.
fn environ_entries(caller: &HostCaller<'_>) -> Vec<Vec<u8>> {
    let environment = &caller.data().guest_config.environment;
    environment.iter().map(|(name, value)| format!("{name}={value}\0").into_bytes()).collect()
}

/// Reads an `iovec`: the pointer and the length of a buffer.
fn read_iovec(caller: &mut HostCaller<'_>, iovec_pointer: i32) -> Result<(i32, i32), Error> {
    let iovec = read_memory(caller, iovec_pointer, IOVEC_BYTES)?;
    let (fields, _) = iovec.as_chunks();
    Ok((i32::from_le_bytes(fields[0]), i32::from_le_bytes(fields[1])))
}

/// Writes a WASI `size`, which has 32 bits.
fn write_size(caller: &mut HostCaller<'_>, pointer: i32, size: usize) -> Result<(), Error> {
    write_memory(caller, pointer, &(size as u32).to_le_bytes())
}

// The values and layouts that WASI preview 1 defines.
const IMPORT_MODULE: &str = "wasi_snapshot_preview1";
const ERRNO_SUCCESS: Errno = 0;
const ERRNO_BADF: Errno = 8;
const ERRNO_NOSYS: Errno = 52;
const STDIN: i32 = 0;
const STDOUT: i32 = 1;
const STDERR: i32 = 2;
const CLOCK_REALTIME: i32 = 0;
const FILETYPE_CHARACTER_DEVICE: u8 = 2;
const RIGHT_FD_WRITE: u64 = 1 << 6;
const POINTER_BYTES: i32 = 4;
const IOVEC_BYTES: i32 = 8;
const FDSTAT_BYTES: usize = 24;
const FDSTAT_FILETYPE_OFFSET: usize = 0;
const FDSTAT_RIGHTS_RANGE: Range<usize> = 8..16;

const CLOCK_RESOLUTION_NANOS: u64 = 1;
/// Bounds what one call makes the host allocate.
const RANDOM_BYTES_MAX: usize = 64 << 10;
/// A write with more buffers is partial.
const IOVECS_MAX: i32 = 64;
/// Larger writes are partial, and the guest must write the rest again.
const WRITE_BYTES_MAX: i32 = 64 << 10;

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use exchange::Body;

    use crate::wasm::guest::Guest;
    use crate::wasm::host::GuestConfig;

    /// Makes a call in a guest with two environment variables, and returns the value of `result`,
    /// in which `$errno` is what the call returned. Address 64 has two `iovec`s, of 3 and 4 bytes.
    async fn call(name: &str, arguments: &[&str], result: &str) -> i32 {
        let types: String = arguments.iter().map(|it| format!(" {}", &it[..3])).collect();
        let arguments = arguments.join(" ");
        let text = format!(
            r#"(module
                (import "wasi_snapshot_preview1" "{name}" (func $call (param{types}) (result i32)))
                (memory (export "memory") 1)
                (data (i32.const 64) "\00\01\00\00\03\00\00\00\00\02\00\00\04\00\00\00")
                (func (export "handle_request") (result i64) (local $errno i32)
                    {arguments} call $call local.set $errno
                    (i64.or (i64.const 1) (i64.shl (i64.extend_i32_u {result}) (i64.const 32))))
                (func (export "handle_response") (param i32 i32)))"#
        );
        let environment =
            [("A", "1"), ("BC", "2")].map(|(name, value)| (name.into(), value.into()));
        let config = GuestConfig {
            middleware: "m".into(),
            settings_json: Vec::new(),
            environment: environment.into(),
        };
        let module = wat::parse_str(text).expect("a module");
        let guest = Guest::new(&module, Arc::new(config), 1 << 20, Duration::from_secs(10));
        let mut instance = guest.expect("a guest").take_idle().expect("the first instance");
        instance.handle_request(&mut Body::Empty).await.expect("no trap").expect("a value")
    }

    /// Checks the `errno` of a call with 32-bit arguments, and the 32-bit values at some addresses.
    async fn check(name: &str, arguments: &[i32], errno: i32, memory: &[(i32, i32)]) {
        let arguments = Vec::from_iter(arguments.iter().map(|it| format!("i32.const {it}")));
        let arguments = Vec::from_iter(arguments.iter().map(String::as_str));
        assert_eq!(call(name, &arguments, "(local.get $errno)").await, errno, "{name}");
        for (address, expected) in memory {
            let load = format!("(i32.load (i32.const {address}))");
            assert_eq!(call(name, &arguments, &load).await, *expected, "{name}, {address}");
        }
    }

    #[tokio::test]
    async fn environment_is_a_table_of_c_strings() {
        check("environ_sizes_get", &[0, 4], 0, &[(0, 2), (4, 9)]).await;
        let first_entry = i32::from_le_bytes(*b"A=1\0");
        check("environ_get", &[0, 16], 0, &[(0, 16), (4, 20), (16, first_entry)]).await;
        check("args_sizes_get", &[64, 68], 0, &[(64, 0), (68, 0)]).await;
    }

    #[tokio::test]
    async fn only_the_standard_streams_exist() {
        check("fd_write", &[2, 64, 2, 0], 0, &[(0, 7)]).await;
        check("fd_write", &[0, 64, 2, 0], 8, &[(0, 0)]).await;
        check("fd_fdstat_get", &[1, 0], 0, &[(0, 2), (8, 0x40), (12, 0)]).await;
        check("fd_fdstat_get", &[3, 0], 8, &[]).await;
        check("fd_prestat_get", &[3, 0], 8, &[]).await;
        check("path_symlink", &[0, 0, 3, 0, 0], 52, &[]).await;
    }

    #[tokio::test]
    async fn only_the_realtime_clock_starts_in_1970() {
        let is_over_a_year = "(i64.gt_u (i64.load (i32.const 0)) (i64.const 31536000000000000))";
        for (clock, expected) in [("i32.const 0", 1), ("i32.const 1", 0)] {
            let arguments = [clock, "i64.const 0", "i32.const 0"];
            assert_eq!(call("clock_time_get", &arguments, is_over_a_year).await, expected);
        }
    }

    #[tokio::test]
    async fn random_bytes_differ_between_instances() {
        let random =
            || call("random_get", &["i32.const 0", "i32.const 4"], "(i32.load (i32.const 0))");
        let values = [random().await, random().await, random().await];
        assert_ne!(values, [values[0]; 3]);
        check("random_get", &[0, 65_537], 52, &[]).await;
    }
}
