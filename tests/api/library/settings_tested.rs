//! Every configuration knob has an effect, proved by a test of its own.
//!
//! A test `setting_<key>` (dots as underscores, `members_priority` for `members.*.priority`) proves it, wherever in the sources
//! it stands; a key whose effect another test proves is listed in [`ELSEWHERE`] with that test's name.

use std::collections::BTreeSet;

use crate::repo::source::sources;

use quorate::runtime::config::KEYS;

/// Keys whose effect a test proves that is named after something else.
const ELSEWHERE: &[(&str, &str)] = &[
    ("node.id", "listing_oneself_among_the_members_is_fine_and_being_absent_is_not"),
    ("node.auto_finalize", "restored_backup_is_not_finalized_unless_the_setting_says_so"),
    ("group.id", "the_data_of_another_group_is_refused"),
    ("group.service", "numbers_are_the_logs_own_and_the_same_everywhere"),
    ("group.book.orders_max", "the_limits_of_a_book_are_those_of_the_configuration"),
    ("group.book.levels_max", "the_limits_of_a_book_are_those_of_the_configuration"),
    ("group.book.changes_max", "the_limits_of_a_book_are_those_of_the_configuration"),
    ("capacity.book.orders_max", "every_limit_rises_up_to_the_configured_room"),
    ("capacity.book.levels_max", "every_limit_rises_up_to_the_configured_room"),
    ("capacity.book.changes_max", "every_limit_rises_up_to_the_configured_room"),
    ("capacity.command_bytes_max", "every_limit_rises_up_to_the_configured_room"),
    ("capacity.sessions_max", "every_limit_rises_up_to_the_configured_room"),
    ("capacity.session_in_flight_max", "every_limit_rises_up_to_the_configured_room"),
    ("capacity.reply_bytes_total", "every_limit_rises_up_to_the_configured_room"),
    ("capacity.session_reply_bytes", "every_limit_rises_up_to_the_configured_room"),
    (
        "capacity.events_max",
        "timers_fill_half_of_the_queue_and_are_reported_until_events_max_is_raised",
    ),
    ("capacity.names_max", "limit_on_names_rises_up_to_the_configured_room"),
    ("capacity.timers_max", "limit_on_timers_rises_up_to_the_configured_room"),
    ("systemd.backup.dir", "backup_timer_follows_the_configuration"),
    ("systemd.backup.schedule", "backup_timer_follows_the_configuration"),
    ("systemd.backup.kept", "backup_timer_follows_the_configuration"),
    ("systemd.fix.listen", "gateway_gets_a_unit_and_its_files"),
    ("systemd.fix.metrics", "gateway_gets_a_unit_and_its_files"),
    ("access.view", "others_on_the_host_may_what_their_role_allows_and_no_more"),
    ("access.operate", "others_on_the_host_may_what_their_role_allows_and_no_more"),
    ("access.unsafe", "others_on_the_host_may_what_their_role_allows_and_no_more"),
    ("keys.file", "a_node_without_keys_and_one_of_another_group_are_refused_by_name"),
    ("keys.certificate", "a_node_without_a_good_certificate_gets_nothing_until_it_has_one"),
    ("output.login_timeout_ms", "bad_connections_are_refused_with_a_reason"),
    ("output.silence_timeout_ms", "bad_connections_are_refused_with_a_reason"),
    ("output.subscribers_max", "bad_connections_are_refused_with_a_reason"),
    ("output.mold.stream", "mold_publishes_and_answers_listed_networks"),
    ("output.mold.destination", "mold_publishes_and_answers_listed_networks"),
    ("output.mold.listen", "mold_publishes_and_answers_listed_networks"),
    ("output.mold.request_networks", "mold_publishes_and_answers_listed_networks"),
    ("edge.listen", "who_proves_nothing_is_refused"),
    ("edge.drivers", "modules_run_where_the_charge_is_and_stop_before_they_start_elsewhere"),
    ("edge.guard_key", "where_a_guard_stands_only_one_side_acts"),
    ("threads.core.cpu", "threads_run_where_and_how_the_configuration_says"),
    ("threads.control.cpu", "threads_run_where_and_how_the_configuration_says"),
    ("threads.sync.cpu", "threads_run_where_and_how_the_configuration_says"),
    ("threads.lock_memory", "threads_run_where_and_how_the_configuration_says"),
    ("threads.scheduling", "threads_run_where_and_how_the_configuration_says"),
];

#[test]
fn every_key_has_a_test_that_proves_its_effect() {
    let tests = test_names();
    assert!(tests.len() > 100, "the tests were found");
    let judged = judge(&tests, &KEYS.iter().map(|key| key.name).collect::<Vec<_>>());
    assert!(judged.is_empty(), "{}", judged.join("\n"));
}

#[test]
fn the_judgement_finds_what_is_missing() {
    let tests: BTreeSet<_> = ["setting_a_b".to_owned(), "setting_members_name".to_owned()].into();
    assert!(judge_with(&tests, &["a.b", "members.*.name"], &[]).is_empty());
    assert_eq!(judge_with(&tests, &["a.c"], &[]), ["a.c: no test setting_a_c"]);
    assert!(judge_with(&tests, &["a.c"], &[("a.c", "setting_a_b")]).is_empty());
    assert_eq!(judge_with(&tests, &["a.c"], &[("a.c", "gone")]), ["a.c: no test gone"]);
    assert_eq!(judge_with(&tests, &["a.b"], &[("a.x", "setting_a_b")]).len(), 1, "no such key");
}

fn judge(tests: &BTreeSet<String>, keys: &[&str]) -> Vec<String> {
    judge_with(tests, keys, ELSEWHERE)
}

fn judge_with(tests: &BTreeSet<String>, keys: &[&str], elsewhere: &[(&str, &str)]) -> Vec<String> {
    let mut wrong = Vec::new();
    for key in keys {
        let own = format!("setting_{}", key.replace(".*", "").replace('.', "_"));
        let other = elsewhere.iter().find(|(name, _)| name == key).map(|(_, test)| *test);
        if !tests.contains(&own) && !other.is_some_and(|other| tests.contains(other)) {
            wrong.push(format!("{key}: no test {}", other.unwrap_or(&own)));
        }
    }
    for (key, _) in elsewhere.iter().filter(|(key, _)| !keys.contains(key)) {
        wrong.push(format!("{key}: is listed, and no such key exists"));
    }
    wrong
}

/// Names of all functions that stand behind `#[test]`, and of all tests within `proptest!`.
fn test_names() -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for source in sources(&["src", "tests", "tools"]) {
        let parts = source.code.split("#[test]").skip(1);
        for part in parts {
            let Some(name) = part.split("fn ").nth(1) else { continue };
            let end = name.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(0);
            names.insert(name[..end].to_owned());
        }
    }
    names
}
