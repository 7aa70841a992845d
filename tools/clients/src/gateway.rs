//! Many shared clients on one channel: `SharedGateway`.

use std::mem::MaybeUninit;

use quorate::client::SharedGateway;

use crate::boundary::{create, required};
use crate::config::Config;
use crate::process::{free_own, Owner};
use crate::shared::Shared;
use crate::status::{Failure, Status};

/// Carries many sessions on one socket and one thread. It needs feature level 4, and takes one of
/// `group.sessions_max` for itself. One quorate_queue can collect the results of all sessions.
pub struct Gateway(SharedGateway, Owner);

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

/// Like quorate_shared_new, for a session of the gateway. It has the name, credential, timeouts and
/// ticket of `config`.
#[no_mangle]
pub extern "C" fn quorate_gateway_session(
    gateway: Option<&Gateway>,
    config: Option<&Config>,
    shared: Option<&mut MaybeUninit<*mut Shared>>,
) -> Status {
    create(shared, "shared", || {
        let (gateway, config) = (required(gateway, "gateway")?, &required(config, "config")?.0);
        gateway.1.check()?;
        config.check()?;
        Ok(Shared::of(gateway.0.unconnected(config.clone())))
    })
}

/// Frees the gateway. Its sessions keep working, and the channel closes after the last one is freed.
#[no_mangle]
pub extern "C" fn quorate_gateway_free(gateway: Option<Box<Gateway>>) {
    free_own(gateway, |gateway| gateway.1);
}
