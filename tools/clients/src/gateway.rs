//! Many shared clients on one channel: `SharedGateway`.

use std::ffi::c_char;
use std::mem::MaybeUninit;

use quorate_sdk::client::shared::{Operation, SharedGateway};

use crate::boundary::{create, create_with_takeover, required};
use crate::config::Config;
use crate::process::{free_own, Owner};
use crate::shared::Shared;
use crate::status::{Failure, Result, Status};
use crate::takeover::Takeover;

/// Carries many sessions on one socket and one thread. It takes one of
/// `group.sessions_max` for itself. One quorate_queue can collect the results of all sessions.
pub struct Gateway(SharedGateway, Owner);

fn unconnected(gateway: Option<&Gateway>, config: Option<&Config>) -> Result<Shared> {
    let (gateway, config) = (required(gateway, "gateway")?, &required(config, "config")?.0);
    gateway.1.check()?;
    config.check()?;
    Ok(Shared::of(gateway.0.unconnected(config.clone())))
}

/// Creates a gateway, which connects when its first session does. Never blocks.
#[no_mangle]
pub extern "C" fn quorate_gateway_new(
    config: Option<&Config>,
    gateway: Option<&mut MaybeUninit<*mut Gateway>>,
) -> Status {
    create(gateway, "gateway", || {
        let config = &required(config, "config")?.0;
        config.check()?;
        Ok(Gateway(SharedGateway::new(config).map_err(Failure::system)?, Owner::default()))
    })
}

/// Like quorate_shared_new, for a session of the gateway. It has the name, credential, timeouts,
/// modes and ticket of `config`.
#[no_mangle]
pub extern "C" fn quorate_gateway_session(
    gateway: Option<&Gateway>,
    config: Option<&Config>,
    shared: Option<&mut MaybeUninit<*mut Shared>>,
) -> Status {
    create(shared, "shared", || unconnected(gateway, config))
}

/// Like quorate_shared_open_session, for a session of the gateway.
#[no_mangle]
pub unsafe extern "C" fn quorate_gateway_open_session(
    gateway: Option<&Gateway>,
    config: Option<&Config>,
    name: *const c_char,
    shared: Option<&mut MaybeUninit<*mut Shared>>,
    takeover: Option<&mut MaybeUninit<*mut Takeover>>,
) -> Status {
    create_with_takeover((shared, "shared"), takeover, || {
        // SAFETY: the header requires a C string or NULL.
        let config = unsafe { Config::for_session(config, name) }?;
        unconnected(gateway, Some(&config))?.claim(Operation::Open)
    })
}

/// Creates a client for the session `name` without blocking. It belongs to `gateway` unless that is
/// NULL. Make a QUORATE_OPEN request first, and read its result with quorate_pending_takeover.
/// Freeing the client before that gives the attempt up. See quorate_shared_open_session.
#[no_mangle]
pub unsafe extern "C" fn quorate_shared_new_named(
    gateway: Option<&Gateway>,
    config: Option<&Config>,
    name: *const c_char,
    shared: Option<&mut MaybeUninit<*mut Shared>>,
) -> Status {
    create(shared, "shared", || {
        // SAFETY: the header requires a C string or NULL.
        let config = unsafe { Config::for_session(config, name) }?;
        match gateway {
            Some(_) => unconnected(gateway, Some(&config)),
            None => Shared::unconnected(&config),
        }
    })
}

/// Like quorate_shared_take_over, for a session of the gateway. The replaced client need not have
/// used a gateway. To take over many sessions at once, use QUORATE_TAKE_OVER requests.
#[no_mangle]
pub unsafe extern "C" fn quorate_gateway_take_over(
    gateway: Option<&Gateway>,
    config: Option<&Config>,
    ticket: *const c_char,
    shared: Option<&mut MaybeUninit<*mut Shared>>,
    takeover: Option<&mut MaybeUninit<*mut Takeover>>,
) -> Status {
    create_with_takeover((shared, "shared"), takeover, || {
        // SAFETY: the header requires a C string or NULL.
        unsafe { unconnected(gateway, config)?.take_over(ticket) }
    })
}

/// Frees the gateway. Its sessions keep working, and the channel closes after the last one is freed.
#[no_mangle]
pub extern "C" fn quorate_gateway_free(gateway: Option<Box<Gateway>>) {
    free_own(gateway, |gateway| gateway.1);
}
