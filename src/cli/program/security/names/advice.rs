//! Says what has become of the session names of credentials that were replaced or revoked, and
//! whether `--hold-names` can still protect them.

use std::collections::BTreeMap;

use quorate_admin::deadline::Deadline;
use quorate_admin::protocol::Route;
use quorate_admin::session_names::{ListedName, RowState};
use quorate_admin::terminal::complain;
use quorate_base::text::counted;
use quorate_data::node::admin::Admin;
use quorate_machine::service::IdentityName;

use super::table::NameTable;
use crate::failure::Failure;

/// Fails if `--hold-names` protects no name of an identity whose names will start again at 0.
///
/// Only the change that ends a credential can suspend its names. But one suspended name stops all
/// names of its identity, so the answer is the same before and after a change with the flag.
/// `outcome` says what the command has done.
pub(crate) fn check_hold(
    deadline: &Deadline,
    identities: &[IdentityName],
    outcome: &str,
) -> Result<(), Failure> {
    if Admin(deadline).status()?.controls.expired_names.is_none() {
        return Ok(()); // no name has a known owner, and `print_next_steps` says so
    }
    let table = NameTable::new(deadline, Route::Leader);
    // A row without a command ends with its session.
    let is_unheld = |row: &ListedName| row.last > 0 && row.state == RowState::Retired;
    let is_held = |row: &ListedName| row.last > 0 && row.state != RowState::Retired;
    let retired = table.retired()?;
    for &identity in identities {
        let is_own = |row: &&ListedName| row.identity.as_deref() == Some(identity.as_str());
        let count = retired.iter().filter(is_own).filter(|row| is_unheld(row)).count();
        if count > 0 && !table.list(Some(identity))?.iter().filter(is_own).any(is_held) {
            return Err(Failure::refused(format!(
                "cannot hold {} of {identity}, because an earlier credential ended with \
                 --forget-names; {outcome}. To continue a journal, stop its client, run `quorate \
                 identity issue --replace {identity}` and `quorate names keep {identity} NAME...`, \
                 and only then start the client. End the other names with `quorate names end`",
                counted(count, "session name")
            )));
        }
    }
    Ok(())
}

/// Prints to standard error. The credentials have changed already, so a failure is only a warning.
pub(crate) fn print_next_steps(deadline: &Deadline, identities: &[IdentityName]) {
    if let Err(failure) = try_print(deadline, identities) {
        let cause = failure.into_message();
        complain(&format!(
            "warning: cannot check the session names: {cause}; run `quorate names list`"
        ));
    }
}

fn try_print(deadline: &Deadline, identities: &[IdentityName]) -> Result<(), Failure> {
    let status = Admin(deadline).status()?;
    if status.controls.expired_names.is_none() {
        complain(
            &"warning: session names cannot be held before the upgrade is finalized (feature level \
              8); under a new credential they start again at 0, and so need a new journal",
        );
        return Ok(());
    }
    let rows = NameTable::new(deadline, Route::Direct).retired()?;
    let mut counts = BTreeMap::<_, u64>::new();
    // A row without a command ends with its session.
    for row in rows.iter().filter(|row| row.last > 0 && row.state != RowState::Renewed) {
        *counts.entry((row.identity.as_deref(), row.state == RowState::Suspended)).or_default() +=
            1;
    }
    for identity in identities {
        if let Some(count) = counts.remove(&(Some(identity.as_str()), true)) {
            complain(&format!(
                "{identity} has {}, and can open no new name. Run `quorate names keep {identity} \
                 NAME...` for the journals that continue, and then `quorate names end {identity} \
                 --suspended`",
                counted(count, "suspended session name")
            ));
        }
        if let Some(count) = counts.remove(&(Some(identity.as_str()), false)) {
            complain(&format!(
                "warning: {} of {identity} will start again at 0. To continue a journal, run \
                 `quorate names keep {identity} NAME...` before its client starts",
                counted(count, "session name")
            ));
        }
    }
    if status.session_names.unowned > 0 {
        complain(&format!(
            "warning: {} from before the upgrade cannot be held, because the owner is unknown. To \
             continue one, find it in `quorate names list`, and run `quorate names keep IDENTITY \
             NAME --row ROW` before its client starts",
            counted(status.session_names.unowned, "session name")
        ));
    }
    Ok(())
}
