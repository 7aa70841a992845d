//! `quorate-bench publish` as a program.

use crate::stream::one_round;

#[test]
fn publishing_is_compared_with_silence_replies_and_a_copy() {
    let told = one_round("publish", "--seconds 1");
    let figure = |key: &str| told[key].as_f64().unwrap_or_else(|| panic!("{key}: {told}"));
    for (ratio, value, base) in [
        ("publishing_to_silent", "publishing_per_second", "silent_per_second"),
        ("live_to_reply", "live_p50_us", "reply_p50_us"),
        ("replay_to_copy", "replay_file_mb_per_second", "copy_file_mb_per_second"),
    ] {
        assert!((figure(value) / figure(base) / figure(ratio) - 1.0).abs() < 1e-6, "{told}");
    }
    // The copy covers the messages and little else, so it is a fair baseline.
    let bytes_per_message = figure("replay_file_mb_per_second") * 1e6 / figure("replay_per_second");
    assert!((64.0..128.0).contains(&bytes_per_message), "{told}");
}
