//! `quorate-bench stream` as a program: what is lost on the way is repaired, and all of it comes back.

use std::process::Command;

use serde_json::Value;

fn stream(arguments: &str) -> Value {
    one_round("stream", arguments)
}

/// The report of a verb.
pub(crate) fn one_round(verb: &str, arguments: &str) -> Value {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-bench"));
    command
        .arg(verb)
        .args("--rounds 1 --warm-up-ms 20 --json".split(' '))
        .args(arguments.split(' '));
    let output = command.output().expect("the program starts");
    let (text, talk) = (&output.stdout, String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8_lossy(text);
    let last = text.lines().last().unwrap_or_else(|| panic!("nothing was printed: {talk}"));
    serde_json::from_str(last).unwrap_or_else(|error| panic!("{error}: {last}, {talk}"))
}

#[test]
fn what_is_lost_is_repaired_over_unicast_and_multicast() {
    let told = stream("--payloads 32,1344 --rates 2000 --seconds 0.5 --loss 0.05");
    let streams = told["streams"].as_array().expect("a list");
    let names: Vec<_> = streams.iter().map(|one| one["name"].as_str().expect("text")).collect();
    let wanted =
        ["unicast_32_2000", "multicast_32_2000", "unicast_1344_2000", "multicast_1344_2000"];
    assert_eq!(names, wanted);
    for one in streams {
        assert_eq!((&one["us"]["count"], &one["unanswered"]), (&1000.into(), &0.into()), "{one}");
        let [lost, questions, repairs, repaired] = [
            &one["datagrams_lost"],
            &one["questions"],
            &one["repairs"],
            &one["repair_us"]["count"],
        ];
        let all =
            [lost, questions, repairs, repaired].map(|count| count.as_u64().expect("a count"));
        assert!(all.iter().all(|count| *count > 0), "{one}");
    }
}

#[test]
fn raw_udp_baseline_is_measured_without_loss() {
    let told = stream("--payloads 288 --rates 0 --media unicast --seconds 0.1");
    let streams = told["streams"].as_array().expect("a list");
    assert_eq!(streams.len(), 2, "{told}");
    assert_eq!(streams[1]["name"], "raw_udp_288_0");
    assert_eq!(streams[0]["datagrams_lost"], 0);
    assert!(streams.iter().all(|one| one["us"]["count"].as_u64() > Some(0)), "{told}");
}

/// A frame that does not chain at the far end ends the run without a report.
#[test]
fn flood_arrives_intact_despite_loss() {
    let told = one_round("flood", "--payloads 33,8192 --seconds 0.5 --loss 0.02");
    let floods = told["floods"].as_array().expect("a list");
    assert_eq!(floods.len(), 4, "{told}");
    assert!(floods.iter().any(|one| one["per_second"].as_f64() > Some(0.0)), "{told}");
}

#[test]
fn run_is_saved_when_stdout_is_closed() {
    let folder = std::env::temp_dir().join(format!("quorate-unread-{}", std::process::id()));
    let bench = || Command::new(env!("CARGO_BIN_EXE_quorate-bench"));
    let (_, unread) = std::io::pipe().unwrap();
    let flood = "flood --payloads 32 --media unicast --rounds 1 --seconds 0.1 --out".split(' ');
    let run = bench().args(flood).arg(&folder).stdout(unread).output().unwrap();
    let report = bench().arg("report").arg(&folder).output().unwrap();
    std::fs::remove_dir_all(&folder).unwrap();
    let told = String::from_utf8_lossy(&report.stdout);
    assert!(told.contains("unicast, 32 bytes, a second"), "{run:?} {report:?}");
}
