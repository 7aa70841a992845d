//! Any bytes as a credential file, a hello's proof, identity records and a snapshot of the table.

#![no_main]

use libfuzzer_sys::fuzz_target;
use quorate::client::Credential;
use quorate::frame::identities::{Change, ChangeRecord, SessionCredential};
use quorate::service::identities::Identities;
use quorate::stream::auth::proof::HelloProof;
use quorate::types::{Sequence, SessionId, Timestamp};
use zerocopy::IntoBytes;

fuzz_target!(|bytes: &[u8]| {
    if let Ok(credential) = String::from_utf8_lossy(bytes).parse::<Credential>() {
        assert!(credential.soup_user().len() <= 6 && credential.soup_password().len() == 10);
    }
    if let Some((proof, name, id)) = HelloProof::read(bytes) {
        assert!(bytes.starts_with(proof.as_bytes()));
        assert!(bytes.starts_with(SessionCredential::new(name, id).as_bytes()));
    }
    let mut table = Identities::read(&mut &bytes[..]).unwrap_or_default();
    let (mut rest, mut entry) = (bytes, 0);
    while let Some((change, after)) = Change::read(rest) {
        let record = change.record().with_held_names(ChangeRecord::holds_names(rest));
        assert!(rest.starts_with(record.as_bytes()));
        (rest, entry) = (after, entry + 1);
        table.apply(&change, Sequence(entry), Timestamp(entry));
        table.open(SessionId(entry), change.name, change.id);
    }
    let mut image = Vec::new();
    table.snapshot(&mut image).expect("memory takes it");
    let restored = Identities::read(&mut &image[..]).expect("its own image");
    assert_eq!(restored.state_hash(), table.state_hash());
});
