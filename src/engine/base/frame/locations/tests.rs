use super::*;

fn text<const N: usize>(text: &str) -> Text<N> {
    Text::new(text).expect(text)
}

fn location() -> LocationRecord {
    let mut location = LocationRecord::new_zeroed();
    location.name = text("The Zoë building");
    location.timeout = 20_000.into();
    location.admins[0] = text("@desk");
    location.guards[0] = SocketAddr::from(([10, 0, 0, 1], 7000)).into();
    location
}

fn module() -> ModuleRecord {
    ModuleRecord {
        system: text("room-1"),
        name: text("Display"),
        address: text("tcp://10.0.0.9:23"),
        driver: text("projector"),
        index: 1.into(),
        stage: 1,
        stopped: 1,
        always: 1,
        reserved: [0; 3],
    }
}

fn all() -> Vec<Record> {
    let ordered = Ordered { after: Sequence(7), order: 9, by: Who::new(b"ann") };
    let system =
        SystemRecord { name: text("Room 1"), description: text(""), location: text("london") };
    let (location, module) = (location(), module());
    let assignment = AssignmentRecord { offered: 3.into(), owner: 1, ..Default::default() };
    let mut clients = ClientsRecord::new_zeroed();
    clients.edge = SocketAddr::from(([10, 0, 0, 1], 7600)).into();
    clients.revoked[0] = text("panel-1");
    let mut ledger = LedgerRecord::new_zeroed();
    (ledger.group[0].state, ledger.group[0].epoch) = (SpanRecord::ENDED, 3.into());
    let bodies = [
        Body::Location(&location),
        Body::System(&system),
        Body::Module(&module),
        Body::Assignment(&assignment),
        Body::Clients(&clients),
        Body::Ledger(&ledger),
        Body::Secret(&SecretRecord { verifier: [7; 32] }),
    ];
    let mut all: Vec<_> = bodies
        .iter()
        .map(|body| Record::new(text("a-1"), ordered, body).expect("a record"))
        .collect();
    all.extend(
        RecordKind::ALL
            .map(|kind| Record::removal(kind, text("a-1"), ordered).expect("the end of a record")),
    );
    all
}

#[test]
fn records_are_read_as_they_were_written() {
    for record in all() {
        assert_eq!(Record::read(record.payload()), Ok(record));
        assert_eq!((record.by().to_string(), record.head().after.get()), ("ann".into(), 7));
    }
    let owners = all().iter().filter_map(Record::owner).collect::<Vec<_>>();
    assert_eq!(
        owners,
        [
            (RecordKind::Location, text("london")),
            (RecordKind::System, text("room-1")),
            (RecordKind::Location, text("a-1")),
            (RecordKind::Location, text("a-1")),
        ]
    );
    let location = location();
    assert_eq!(location.admins().collect::<Vec<_>>(), ["@desk"]);
    assert_eq!(
        location.guards().map(|guard| guard.to_string()).collect::<Vec<_>>(),
        ["10.0.0.1:7000"]
    );
}

/// Each single byte, changed: what is still read says something else, and is written as it was read.
#[test]
fn a_record_has_one_form_only() {
    for record in all() {
        let payload = record.payload().to_vec();
        for at in 0..payload.len() {
            for other in [0, 1, 2, 0x20, 0x7F, 0x80, 0xFF] {
                let mut changed = payload.clone();
                changed[at] = other;
                if let Ok(read) = Record::read(&changed) {
                    assert_eq!(read.payload(), changed, "byte {at} is {other}");
                }
            }
        }
        for length in 0..payload.len() {
            assert!(Record::read(&payload[..length]).is_err(), "{length} bytes");
        }
        assert_eq!(Record::read(&[&payload[..], &[0]].concat()), Err(RecordError("length")));
    }
}

#[test]
fn what_cannot_be_is_refused_by_field() {
    let refused = |change: fn(&mut LocationRecord)| {
        let mut record = location();
        change(&mut record);
        let made = Record::new(text("x"), Ordered::default(), &Body::Location(&record));
        made.expect_err("an impossible record").0
    };
    assert_eq!(refused(|record| record.name = Text::default()), "name");
    assert_eq!(refused(|record| record.window_length = 60.into()), "window_length");
    assert_eq!(refused(|record| record.window_start = text("0 2 * * *")), "window_length");
    assert_eq!(refused(|record| record.failover = 2), "failover");
    assert_eq!(refused(|record| record.admins[2] = text("ann")), "admins");
    assert_eq!(refused(|record| record.guards[3] = record.guards[0]), "guards");
    let never = Record::removal(RecordKind::Assignment, text("x"), Ordered::default());
    assert_eq!(never, Err(RecordError("removes")));
    for id in ["", "London", "a b", "ä"] {
        let location = location();
        let made = Record::new(text(id), Ordered::default(), &Body::Location(&location));
        assert_eq!(made, Err(RecordError("id")), "{id:?}");
    }
    assert_eq!(Text::<4>::new("12345"), None);
    assert_eq!((Text::<9>::new("a\nb"), Text::<9>::new("a\0")), (None, None));
}

#[test]
fn only_a_location_of_version_3_has_a_reload_id() {
    let plain = all()[0];
    let reloaded = plain.with_reload_id(7);
    assert_eq!(Record::read(reloaded.payload()).map(|record| record.reload_id()), Ok(7));
    assert_eq!(reloaded.with_reload_id(0), plain);
    let edited = Record::new(text("a"), Ordered::default(), &reloaded.body().unwrap());
    assert_eq!(edited.map(|record| record.reload_id()), Ok(7));
    for (record, version) in [(plain, 3), (reloaded, 1)] {
        let mut bytes = record.payload().to_vec();
        bytes[1] = version;
        assert_eq!(Record::read(&bytes), Err(RecordError("reserved")));
    }
    assert!(all()[1..].iter().all(|other| other.with_reload_id(7) == *other));
}
