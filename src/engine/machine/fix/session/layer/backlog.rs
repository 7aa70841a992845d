//! Rejects the orders that an engine resends after a flood or a recovery, from feature level 6.
//!
//! The session still requests them, because the gap may also hold cancel requests.

use serde::{Deserialize, Serialize};

use crate::fix::input::THROTTLED;
use crate::fix::session::turn::Turn;
use crate::fix::session::{Application, BusinessReject};
use crate::fix::throttle::Class;
use crate::fix::{Message, tag};

const RECOVERED: &str = "The message was first sent before a recovery of the cluster";

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(in crate::fix::session) enum Cause {
    Flood,
    /// An order may have been applied by an entry that is lost.
    Recovery,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(in crate::fix::session) struct Backlog {
    cause: Cause,
    /// The number of the next accepted Logon, once there is one.
    end: Option<u64>,
}

impl<A: Application> Turn<'_, '_, A> {
    /// Has the orders rejected that are missing at the next accepted Logon.
    pub(in crate::fix::session) fn refuse_backlog(&mut self, cause: Cause) {
        self.service.sessions().backlogs.insert(self.name, Backlog { cause, end: None });
    }

    /// Takes the number of an accepted Logon.
    pub(in crate::fix::session) fn bound_backlog(&mut self, number: u64) {
        let has_gap = number > self.party().received + 1;
        let backlogs = &mut self.service.sessions().backlogs;
        if has_gap {
            backlogs.update(&self.name, |backlog| backlog.end = backlog.end.or(Some(number)));
        } else {
            backlogs.remove(&self.name);
        }
    }

    pub(in crate::fix::session) fn check_backlog(
        &mut self,
        message: Message<'_>,
    ) -> Result<(), BusinessReject> {
        let Some(backlog) = self.service.sessions().backlogs.get(&self.name) else { return Ok(()) };
        let is_order = Class::of(message.kind(), false) == Class::Order;
        match backlog.cause {
            _ if !is_order || message.number(tag::MSG_SEQ_NUM) >= backlog.end => Ok(()),
            Cause::Flood => Err(BusinessReject::new(0, THROTTLED)),
            Cause::Recovery => Err(BusinessReject::new(0, RECOVERED)),
        }
    }
}
