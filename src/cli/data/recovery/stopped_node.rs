//! The generic operations that read a stopped node's log. The calling crate compiles generic code,
//! so the command line calls them through these functions, which are optimised.

use quorate_base::frame::members::MemberList;
use quorate_base::link::Recency;
use quorate_base::types::{Generation, NodeId, Position};
use quorate_io::disk::read_only::BesideDisk;
use quorate_journal::recovery::{RecoveryError, RecoverySettings, readable_members};
use quorate_runtime::erased::AnyService;
use quorate_runtime::node::recovery::discard::{self, DiscardPlan};
use quorate_runtime::node::recovery::force_new_cluster::{self, ForcedRecoveryError, Survey};
use quorate_sdk::config::Settings;

#[inline(never)]
pub fn plan_rejoin(
    settings: &Settings,
    service: AnyService,
    witness: (NodeId, Recency),
) -> Result<Option<DiscardPlan>, ForcedRecoveryError> {
    discard::plan_rejoin(settings, service, witness)
}

#[inline(never)]
pub fn survey_with_forks(
    settings: &Settings,
    service: AnyService,
    overwrite: bool,
    down: &[u16],
) -> Result<(Survey, Vec<String>), ForcedRecoveryError> {
    force_new_cluster::survey_with_forks(settings, service, overwrite, down)
}

#[inline(never)]
pub fn force_stopped(
    settings: &Settings,
    service: AnyService,
    survey: &Survey,
    by: &str,
    overwrite: bool,
) -> Result<Generation, ForcedRecoveryError> {
    force_new_cluster::force_stopped(settings, service, survey, by, overwrite)
}

#[inline(never)]
pub fn logged_members(
    disk: &BesideDisk,
    settings: &RecoverySettings,
) -> Result<MemberList, RecoveryError> {
    readable_members(disk, settings, Position(u64::MAX))
}
