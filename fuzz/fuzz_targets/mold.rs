//! Any bytes as a MoldUDP64 datagram, and as a retransmission request.

#![no_main]

use libfuzzer_sys::fuzz_target;
use quorate::subscribe::StreamName;
use quorate::subscription::history::History;
use quorate::subscription::mold::{self, Answer, Datagram, HEADER_BYTES, Header};
use quorate::types::Generation;

fuzz_target!(|bytes: &[u8]| {
    if let Some((header, body)) = Header::read(bytes).filter(|_| bytes.len() < 65_508) {
        assert_eq!(header.to_bytes(), bytes[..HEADER_BYTES]);
        if let Some(messages) = mold::messages(body) {
            let mut again = Datagram::new(header.session, header.number);
            assert!(messages.iter().all(|message| again.push(message, bytes.len())));
            assert_eq!(&again.bytes()[HEADER_BYTES..], body);
        }
    }
    let (generation, cuts) = (Generation::from_u64(1 << 32), vec![(Generation::default(), 40)]);
    let stream = StreamName::public("trades");
    let history = History { stream, generation, oldest: 5, next: 100, cuts };
    if let Some(Answer::Messages(header)) = mold::answer(bytes, &history) {
        let end = if header.session.ends_with(b"10") { 100 } else { 41 };
        assert!(header.number >= 5 && header.count > 0);
        assert!(header.number + u64::from(header.count) <= end);
    }
});
