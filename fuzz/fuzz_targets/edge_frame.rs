//! Any bytes as what comes over the link of an edge: a frame that is taken is written as it was read.

#![no_main]

use libfuzzer_sys::fuzz_target;
use quorate::edge::{EDGE_FRAME_BYTES_MAX, EdgeFrame};

fuzz_target!(|bytes: &[u8]| {
    let mut rest = bytes;
    while let Ok(Some((frame, length))) = EdgeFrame::read(rest) {
        let mut again = Vec::new();
        frame.append(&mut again);
        assert_eq!(again, &rest[..length]);
        let is_piece = matches!(frame, EdgeFrame::Log(_) | EdgeFrame::Snapshot(_));
        assert!(is_piece || length <= EDGE_FRAME_BYTES_MAX);
        rest = &rest[length..];
    }
});
