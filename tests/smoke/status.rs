//! A fresh status includes what the node did before the request.

use serde_json::Value;

use super::start;
use crate::group::out;

#[test]
fn fresh_status_counts_the_session_and_the_command_that_were_just_answered() {
    let group = start(1, "echo", &[]);
    let mut callers = Vec::new();
    for count in 1..=20_u64 {
        let mut caller = group.client(&format!("caller-{count}"));
        caller.call(b"one");
        callers.push(caller);
        let status: Value = if count % 2 == 0 {
            serde_json::from_str(&out(&group.run(0, "status", &["--json"]))).unwrap()
        } else {
            group.status(0).unwrap()
        };
        assert_eq!(status["words"]["sessions"], count);
        assert_eq!(status["words"]["commands_applied"], count);
        let mut capacities = status["capacities"].as_array().unwrap().iter();
        let sessions = capacities.find(|it| it["name"] == "sessions_max");
        assert_eq!(sessions.map(|it| &it["used"]), Some(&count.into()), "{}", status["capacities"]);
    }
}
