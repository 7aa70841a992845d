//! Stands in for `fresh` without the feature `io`, which starting a process needs.

use std::time::Duration;

use super::Setup;
use super::history::History;
use super::report::{Failure, Summary};
use crate::session::StateLimits;

pub(super) struct FreshProcesses;

#[allow(clippy::unused_self, clippy::unnecessary_wraps)] // the signatures of `fresh`
impl FreshProcesses {
    pub(super) fn start(setup: &Setup, _: StateLimits, summary: &mut Summary) -> Self {
        if setup.uses_processes {
            summary.skip("replays in a fresh process: they need Quorate's feature `io`".to_owned());
        }
        Self
    }

    pub(super) fn check(
        &mut self,
        _: &Setup,
        _: &History,
        _: Duration,
        _: &mut Summary,
    ) -> Result<(), Failure> {
        Ok(())
    }

    pub(super) fn explain(
        &mut self,
        _: &Setup,
        _: &History,
        _: Duration,
        _: &mut Summary,
    ) -> Result<(), Failure> {
        Ok(())
    }
}
