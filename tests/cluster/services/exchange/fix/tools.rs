//! Orders that `drive` sends through the gateways, as `trace` and the log tool show them.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::Stdio;

use super::super::EXCHANGE;
use super::venue::{PATIENT, Process, Venue};
use crate::services::tools::{drive, log_tool, printed, shows};

#[test]
fn order_is_traced_from_its_id_through_its_fill_and_cancel() {
    let venue = Venue::open(1, &[]);
    let group = &venue.group;
    let fix = venue.gateway(PATIENT, "");
    let mut ouch = EXCHANGE.command();
    ouch.args("gateway --client client.toml --accounts . --listen 127.0.0.1:0".split(' '));
    let mut ouch = Process(ouch.current_dir(group.path()).stdout(Stdio::piped()).spawn().unwrap());
    let address = BufReader::new(ouch.0.stdout.take().unwrap()).lines().next().unwrap().unwrap();
    let ouch_flags = format!("--ouch {address} --credential a-long-name.credential");
    let fix_flags = format!("--fix {} --sender-comp-id ALICE --target-comp-id VENUE", fix.address);
    let send = |flags: &str, lines: [&str; 2]| {
        fs::write(group.path().join("orders"), lines.join("\n")).unwrap();
        let mut program = EXCHANGE.command();
        program.env("FIX_PASSWORD", "secret");
        drive(
            program,
            group,
            &format!("{flags} --input orders --rates 20 --seconds 0.1 --first-id 7"),
            [1, 1],
        );
    };
    send(
        &ouch_flags,
        [
            "Enter token=T{n} side=B shares=100 symbol=ACME price=100000",
            "Enter token=T{n} side=B shares=1 symbol=NONE price=1",
        ],
    );
    send(&fix_flags, ["35=D|11=ORD{n}|55=ACME|54=2|38=40|40=2|44=10", "35=D|11=BAD|58=\x1b[31m"]);
    send(&ouch_flags, ["Cancel token=T7", "Enter token=T77 side=B shares=1 symbol=NONE price=1"]);

    let exchange = |line: &str| printed(EXCHANGE.command(), group, line);
    let story = [
        r#""token":"T7""#,
        "Accepted",
        "Added",
        "sender=alice",
        "11=ORD7|",
        "Executed",
        "Cancel",
        "shares: 60",
    ];
    let text = shows(&story, || exchange("trace --hurry group/node-0 T7"));
    assert!(!text.contains("T77") && !text.contains("@alice"), "{text}");
    shows(&["35=D|", "stream=@alice", "150=F|"], || {
        exchange("trace --hurry group/node-0 ClOrdID=ORD7")
    });
    shows(&["no command"], || exchange("trace --hurry group/node-0 ORD7 --sender a-long-name"));

    let order = shows(&["appended"], || exchange("trace --hurry group/node-0 ORD7 --sender ALICE"));
    let order_id = order.split('|').find(|field| field.starts_with("37=")).unwrap();
    shows(&["35=D|", "11=ORD7|", "applied"], || {
        exchange(&format!("trace --hurry group/node-0 {order_id}"))
    });
    // Without the service, only the stored messages have the venue's id.
    shows(&["35=D|", "11=ORD7|", "no result", order_id], || {
        printed(log_tool(), group, &format!("trace group/node-0 {order_id} --sender alice"))
    });
    shows(&["11=BAD|", "rejected", "fix=Reject", "35=3|"], || {
        exchange("trace --hurry group/node-0 BAD")
    });
    let entry = order.split_once(" sequence=").unwrap().1.split(' ').next().unwrap();
    let other = EXCHANGE.found(1, &[]);
    let replay = format!("drive --config {} --replay group/node-0", other.nodes[0].file.display());
    shows(&["would ignore its orders"], || exchange(&format!("{replay} --sequence {entry}..")));
    shows(&["operator a-long-name alice", "--credentials"], || exchange(&replay));

    for (line, parts) in [
        ("trace group/node-0 T7", ["Enter", "only the program of exchange", "Cancel"]),
        ("dump group/node-0", [r#""symbol":"ACME""#, "11=ORD7|", "x1b[31m"]),
        ("grep group/node-0 T77 --json", [r#""decoded""#, r#""token":[84,"#, r#""token":"T77""#]),
        ("messages group/node-0 @alice", ["35=A|", "35=8|", "11=ORD7|"]),
        (
            "messages group/node-0 @a-long-name",
            ["Accepted", "Rejected", r#""token":"T7","shares":40"#],
        ),
        ("messages group/node-0 itch", ["Directory", r#""price":100000"#, "Deleted"]),
    ] {
        let text = shows(&parts, || printed(log_tool(), group, line));
        assert!(!text.contains(" 0x") && !text.contains('\x1b'), "{text}");
    }
}
