//! The client file and the settings that a program can override.

use std::ffi::c_char;
use std::mem::MaybeUninit;
use std::time::Duration;

use quorate_client::{ClientSettingsError, SessionTicket, CLIENT_NAME_BYTES_MAX};
use quorate_sdk::client::file::ClientConfig;
use quorate_sdk::security::credential::Credential;

use crate::boundary::{self, call, create, free, required};
use crate::status::{Failure, Result, Status};

/// A group's addresses and keys, and a client's settings.
pub struct Config(pub(crate) ClientConfig);

impl Config {
    /// The configuration of a named session. `name` must be NULL or a C string.
    pub(crate) unsafe fn for_session(config: Option<&Self>, name: *const c_char) -> Result<Self> {
        // SAFETY: the caller guarantees it.
        let name = unsafe { boundary::string(name, "name") }?;
        let name = str::from_utf8(name).map_err(|_| Failure::invalid("`name` is not UTF-8"))?;
        required(config, "config")?.0.for_session(name).map(Self).map_err(Failure::invalid)
    }
}

/// Reads a client file, as written by `quorate config client`.
#[no_mangle]
pub unsafe extern "C" fn quorate_config_load(
    path: *const c_char,
    config: Option<&mut MaybeUninit<*mut Config>>,
) -> Status {
    create(config, "config", || {
        // SAFETY: the header requires a C string or NULL.
        let loaded = ClientConfig::load(unsafe { boundary::path(path) }?);
        loaded.map(Config).map_err(|error| Failure::new(Status::QUORATE_FILE, error))
    })
}

/// Stores the cluster's id, which is the client file's `group`.
#[no_mangle]
pub extern "C" fn quorate_config_get_group(
    config: Option<&Config>,
    group: Option<&mut MaybeUninit<u64>>,
) -> Status {
    call(|| {
        required(group, "group")?.write(required(config, "config")?.0.group.0);
        Ok(())
    })
}

/// Reads the credential file, and stores the name of its identity as a string. Without a credential
/// the string is empty. A `capacity` of 32 bytes always suffices.
#[no_mangle]
pub unsafe extern "C" fn quorate_config_get_identity(
    config: Option<&Config>,
    name: *mut c_char,
    capacity: usize,
) -> Status {
    call(|| {
        let file = required(config, "config")?.0.credential_file.as_ref();
        let credential = file.map(Credential::load).transpose();
        let credential = credential.map_err(|error| Failure::new(Status::QUORATE_FILE, error))?;
        let text = credential.map_or_else(String::new, |it| it.name().to_string()) + "\0";
        if text.len() > capacity {
            let message =
                format!("the name needs {} bytes, but `capacity` is {capacity}", text.len());
            return Err(Failure::new(Status::QUORATE_TOO_LONG, message));
        }
        // SAFETY: the header requires `capacity` writable bytes or NULL.
        boundary::copy(text.as_bytes(), unsafe {
            boundary::output(name.cast(), capacity, "name")
        }?);
        Ok(())
    })
}

/// Sets the session's name in the log: up to 64 bytes of UTF-8.
#[no_mangle]
pub unsafe extern "C" fn quorate_config_set_name(
    config: Option<&mut Config>,
    name: *const c_char,
) -> Status {
    call(|| {
        // SAFETY: the header requires a C string or NULL.
        let name = unsafe { boundary::string(name, "name") }?;
        let name = str::from_utf8(name).map_err(|_| Failure::invalid("`name` is not UTF-8"))?;
        if name.len() > CLIENT_NAME_BYTES_MAX {
            return Err(Failure::invalid(ClientSettingsError::NameTooLong { bytes: name.len() }));
        }
        name.clone_into(&mut required(config, "config")?.0.name);
        Ok(())
    })
}

/// Sets how long connecting may take, and each request of a quorate_shared. The default is 10 s.
/// A named session only prints a warning after this time.
#[no_mangle]
pub extern "C" fn quorate_config_set_timeout(
    config: Option<&mut Config>,
    timeout_ns: u64,
) -> Status {
    call(|| {
        if timeout_ns == 0 {
            return Err(Failure::invalid("the timeout must be greater than 0"));
        }
        required(config, "config")?.0.timeout = Duration::from_nanos(timeout_ns);
        Ok(())
    })
}

/// Gives each command and batch a deadline, `max_age_ns` after the call that sends it. The default, 0,
/// gives none. Keep it well below the timeout.
///
/// If the leader has not logged a command by then, it is never applied, and ends with QUORATE_REJECTED
/// and the code QUORATE_COMMAND_EXPIRED.
#[no_mangle]
pub extern "C" fn quorate_config_set_max_age(
    config: Option<&mut Config>,
    max_age_ns: u64,
) -> Status {
    call(|| {
        required(config, "config")?.0.max_age = max_age_of(max_age_ns);
        Ok(())
    })
}

pub(crate) fn max_age_of(max_age_ns: u64) -> Option<Duration> {
    (max_age_ns > 0).then(|| Duration::from_nanos(max_age_ns))
}

/// Sets the file with the client's credential, as written by `quorate identity issue`.
#[no_mangle]
pub unsafe extern "C" fn quorate_config_set_credential_file(
    config: Option<&mut Config>,
    path: *const c_char,
) -> Status {
    call(|| {
        // SAFETY: the header requires a C string or NULL.
        let path = unsafe { boundary::path(path) }?;
        // The file is read for each new session, possibly after the working directory has changed.
        let path = std::path::absolute(path);
        let path = path.map_err(|error| Failure::invalid(format_args!("`path`: {error}")))?;
        required(config, "config")?.0.credential_file = Some(path);
        Ok(())
    })
}

/// Allows or forbids shared memory while the leader is on the same host.
#[no_mangle]
pub extern "C" fn quorate_config_set_shared_memory(
    config: Option<&mut Config>,
    enabled: bool,
) -> Status {
    call(|| {
        required(config, "config")?.0.shared_memory = enabled;
        Ok(())
    })
}

/// Sets whether a busy client gathers commands, as it does by default. While earlier requests are
/// unanswered, a command then waits up to 50 microseconds for others, which lowers the latency under load.
#[no_mangle]
pub extern "C" fn quorate_config_set_gather(config: Option<&mut Config>, enabled: bool) -> Status {
    call(|| {
        required(config, "config")?.0.set_gather(enabled);
        Ok(())
    })
}

/// Sets how many requests of a session may be in flight: up to 8,192, and 256 by default. Their
/// replies must fit into `group.session_reply_bytes`. Connecting checks the range.
#[no_mangle]
pub extern "C" fn quorate_config_set_in_flight_max(
    config: Option<&mut Config>,
    requests: usize,
) -> Status {
    call(|| {
        required(config, "config")?.0.in_flight_max = requests;
        Ok(())
    })
}

/// Sets how long the group keeps the session of a client that is gone: at least 2 s, and 10 s by
/// default. Connecting checks the range.
#[no_mangle]
pub extern "C" fn quorate_config_set_session_timeout(
    config: Option<&mut Config>,
    timeout_ns: u64,
) -> Status {
    call(|| {
        required(config, "config")?.0.session_timeout = Duration::from_nanos(timeout_ns);
        Ok(())
    })
}

/// Makes a client resume the ticket's session; NULL opens a new session again. First resend, in their
/// order, all commands after the last one that had a reply or a rejection when the ticket was taken,
/// except those that were not sent. None is applied twice, and one that differs from the original
/// ends with QUORATE_NUMBER_REUSED. A program that cannot know which commands were sent must use
/// quorate_shared_take_over instead.
#[no_mangle]
pub unsafe extern "C" fn quorate_config_set_ticket(
    config: Option<&mut Config>,
    ticket: *const c_char,
) -> Status {
    call(|| {
        // SAFETY: the header requires a C string or NULL.
        let text = unsafe { boundary::string(ticket, "ticket") }.ok();
        required(config, "config")?.0.resume = text.map(ticket_of).transpose()?;
        Ok(())
    })
}

pub(crate) fn ticket_of(text: &[u8]) -> Result<SessionTicket> {
    let text = String::from_utf8_lossy(text);
    text.trim_start_matches('\u{feff}').trim().parse().map_err(Failure::invalid)
}

/// Makes a quorate_shared stop when the cluster has expired its session: later requests then end
/// with QUORATE_EXPIRED. By default the client opens a new session.
#[no_mangle]
pub extern "C" fn quorate_config_set_stop_on_expiry(
    config: Option<&mut Config>,
    enabled: bool,
) -> Status {
    call(|| {
        required(config, "config")?.0.stop_on_expiry = enabled;
        Ok(())
    })
}

/// Makes a quorate_shared send no further command once one was not sent, or the engine has rejected
/// one. Later commands then end with QUORATE_STOPPED. By default each command fails alone.
#[no_mangle]
pub extern "C" fn quorate_config_set_strict_order(
    config: Option<&mut Config>,
    enabled: bool,
) -> Status {
    call(|| {
        required(config, "config")?.0.strict_order = enabled;
        Ok(())
    })
}

/// Frees the configuration. Clients and subscribers that were created from it keep working.
#[no_mangle]
pub extern "C" fn quorate_config_free(config: Option<Box<Config>>) {
    free(config);
}
