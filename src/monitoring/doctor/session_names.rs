//! Checks whether session names wait for an operator's decision.

use super::report::Check;
use quorate_admin::client::AdminClient;
use quorate_admin::session_names::{CHOOSE_EXPIRY, INHERITED_FORGET, RESOLVE_SUSPENDED};
use quorate_admin::status::{Control, Status};
use quorate_sdk::config::Settings;

const NAME: &str = "session names";

/// Returns nothing if no decision is due.
pub(super) fn check(settings: &Settings) -> Vec<Check> {
    match AdminClient(&settings.node.admin_socket).status() {
        Ok(status) => judge(&status),
        Err(_) => vec![Check::unknown(NAME, "the node does not answer")],
    }
}

fn judge(status: &Status) -> Vec<Check> {
    let mut checks = Vec::new();
    let suspended = status.session_names.suspended;
    if suspended > 0 {
        checks.push(Check::finding(NAME, format!("{suspended} suspended"), RESOLVE_SUSPENDED));
    }
    // Only a note, because an upgrade must not change the exit code for a correct set-up.
    if status.controls.expired_names.as_ref().is_some_and(Control::is_inherited) {
        checks.push(Check::note(NAME, INHERITED_FORGET, CHOOSE_EXPIRY));
    }
    checks
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::report::Verdict;

    #[test]
    fn inherited_setting_is_a_note_until_an_operator_confirms_it() {
        for (from, expected) in [("upgrade", Some(Verdict::Note)), ("log", None)] {
            let status = json!({"controls": {"expired_names": {"value": "forget", "from": from}}});
            let checks = super::judge(&serde_json::from_value(status).unwrap());
            assert_eq!(checks.first().map(|check| check.verdict), expected);
        }
    }
}
