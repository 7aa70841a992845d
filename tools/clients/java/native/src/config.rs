//! The client file, and the settings of a Java `Config`.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::time::Duration;

use quorate_sdk::client::file::ClientConfig;

use crate::failure::{Failure, Kind};
use crate::jvm::{Array, Class, Env};
use crate::takeover;

/// Null and 0 keep the file's value.
#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_configNew(
    env: Env<'_>,
    class: Class,
    file: Array,
    name: Array,
    credential_file: Array,
    ticket: Array,
    session: Array,
    timeout_ns: u64,
    session_timeout_ns: u64,
    in_flight_max: usize,
    shared_memory: i32,
    stop_on_expiry: bool,
    strict_order: bool,
    gather: i32,
) -> Option<Box<ClientConfig>> {
    env.call(class, || {
        let loaded = ClientConfig::load(OsString::from_vec(env.bytes(file)));
        let mut config = loaded.map_err(|error| Failure::new(Kind::Config, error))?;
        config.timeout = Duration::from_nanos(timeout_ns);
        if let Some(name) = env.text(name) {
            config.name = name;
        }
        if let Some(path) = env.optional_bytes(credential_file) {
            config.credential_file = Some(OsString::from_vec(path).into());
        }
        config.resume = env.optional_bytes(ticket).as_deref().map(takeover::ticket).transpose()?;
        (config.stop_on_expiry, config.strict_order) = (stop_on_expiry, strict_order);
        if session_timeout_ns > 0 {
            config.session_timeout = Duration::from_nanos(session_timeout_ns);
        }
        if in_flight_max > 0 {
            config.in_flight_max = in_flight_max;
        }
        if shared_memory != 0 {
            config.shared_memory = shared_memory > 0;
        }
        if gather != 0 {
            config.set_gather(gather > 0);
        }
        if let Some(name) = env.text(session) {
            let named = config.for_session(&name);
            config = named.map_err(|error| Failure::new(Kind::Argument, error))?;
        }
        Ok(Some(Box::new(config)))
    })
}

#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_configFree(
    env: Env<'_>,
    class: Class,
    config: Box<ClientConfig>,
) {
    env.free(class, config);
}

#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_requestBytesMax(_: Env<'_>, _: Class) -> usize {
    quorate_base::limits::COMMAND_BYTES_MAX
}

/// Equals `Native.INTERFACE_VERSION`. The jar refuses an installed library with another number.
#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_interfaceVersion(_: Env<'_>, _: Class) -> i32 {
    4
}
