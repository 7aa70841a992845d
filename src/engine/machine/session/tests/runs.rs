//! Runs and deep pipelines in the replicated state.

use super::*;
use quorate_base::frame::entry_id::EntryId;
use quorate_base::frame::levels::LEVEL_4;
use quorate_base::frame::payload::TermStart;
use quorate_base::frame::run::{Unpacker, mixed};
use quorate_base::limits::PIPELINE_MAX;
use quorate_base::types::Position;

fn switch_to_level_4(log: &mut Log<Echo>) {
    let start =
        TermStart { reserved: (LEVEL_4 as u16).into(), ..zerocopy::FromZeros::new_zeroed() };
    log.entry(Kind::TermStart, start.as_bytes());
}

fn restored(log: &Log<Echo>) -> Log<Echo> {
    let mut copy = Log::new(Echo::new(), *log.state.sessions().limits());
    copy.state.restore(&mut log.snapshot().as_slice()).expect("its own snapshot");
    copy
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    /// The small limits cause rejections and evictions, and the numbers repeats and gaps.
    #[test]
    fn run_gives_the_state_of_its_single_commands_wherever_it_is_interrupted(
        runs in prop::collection::vec((0..5_u64, 0..40_u64, prop::collection::vec(0..300_usize, 2..12)), 1..6),
        skipped in 0..80_u64,
        step in 1..12_u64,
    ) {
        let [mut packed, mut single] = [(); 2].map(|()| {
            let mut log = Log::new(Echo::new(), SMALL);
            log.open(1);
            switch_to_level_4(&mut log);
            log
        });
        let skip = (skipped < 30).then(|| EntryId { sequence: Sequence(skipped), ..EntryId::default() });
        for (back, received, lengths) in runs {
            let last = single.state.sessions().info(SessionId(1)).expect("open").last.0;
            let mut payload = [1, (last + 2).saturating_sub(back), received].as_bytes().to_vec();
            for &length in &lengths {
                payload.extend((length as u32).to_le_bytes());
                payload.extend(vec![length as u8; length]);
            }
            let end = Sequence(single.state.sequence().0 + lengths.len() as u64);
            let mut header = FrameHeader::new(32, Kind::Command, Term(1), end, Timestamp(2000 + end.0));
            header.flags = lengths.len() as u8 - 1;
            let mut commands = Unpacker::default();
            commands.load(Position(0), &header, &payload);
            while packed.state.sequence() < end {
                if let Some(entry) = skip {
                    packed.state.skipped_mut().insert(entry);
                    single.state.skipped_mut().insert(entry);
                }
                let through = Sequence(packed.state.sequence().0 + step);
                let reach = Reach::new(through, 0);
                packed.state.apply_run(&header, &payload, reach, &mut Outcome::None, |_| {});
                while single.state.sequence() < packed.state.sequence() {
                    let (_, header, payload) = commands.next_entry().expect("as many");
                    single.state.apply_frame(Kind::Command, &header, payload);
                }
                prop_assert_eq!(packed.snapshot(), single.snapshot());
                if through.0.is_multiple_of(3) {
                    packed = restored(&packed);
                }
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    /// Session 4 is not open, and the numbers have repeats and gaps.
    #[test]
    fn mixed_run_gives_the_state_and_replies_of_its_single_commands_wherever_it_is_interrupted(
        commands in prop::collection::vec((1..5_u64, 0..12_u64, 0..9_u64, 0..300_usize), 2..40),
        skipped in 5..80_u64,
        step in 1..12_u64,
    ) {
        let [mut packed, mut single] = [(); 2].map(|()| {
            let mut log = Log::new(Echo::new(), SMALL);
            (1..=3).for_each(|nonce| _ = log.open(nonce));
            switch_to_level_4(&mut log);
            log
        });
        let (mut last, mut sent) = ([0_u64; 5], Vec::new());
        for (index, (session, fault, received, length)) in (0..).zip(commands) {
            let session = if index < 2 { index + 1 } else { session };
            let last = &mut last[session as usize];
            *last += u64::from(fault > 1);
            let number = (*last + 2 * u64::from(fault == 1)).max(1);
            sent.push((session, number, received, vec![length as u8; length]));
        }
        let (header, payload) = mixed::rig::frame(single.state.sequence(), &sent);
        let mut commands = Unpacker::default();
        commands.load(Position(0), &header, &payload);
        let skip = EntryId { sequence: Sequence(skipped), ..EntryId::default() };
        while packed.state.sequence() < header.sequence() {
            packed.state.skipped_mut().insert(skip);
            single.state.skipped_mut().insert(skip);
            let through = Sequence(packed.state.sequence().0 + step);
            let (mut other, mut outcomes) = (Outcome::None, Vec::new());
            let reach = Reach::new(through, 0);
            let replied = &mut |_: &_, session, client_sequence, answer| {
                outcomes.push(Outcome::Replied { session, client_sequence, answer });
            };
            let last = packed.state.apply_mixed_run(&header, &payload, reach, &mut other, &mut |_| {}, replied);
            outcomes.extend(last.is_none().then_some(other));
            prop_assert!(packed.state.sequence() <= through);
            for outcome in outcomes {
                let (_, header, payload) = commands.next_entry().expect("as many");
                prop_assert_eq!(single.state.apply_frame(Kind::Command, &header, payload).outcome, outcome);
            }
            prop_assert_eq!(packed.snapshot(), single.snapshot());
            if through.0.is_multiple_of(3) {
                packed = restored(&packed);
            }
        }
    }
}

#[test]
fn deep_pipelines_keep_replies_from_level_4_within_a_shared_bound() {
    let (reply_bytes_total, session_reply_bytes) = (2 * 64 * 10_000, 64 * 10_000);
    let limits = SessionLimits {
        sessions_max: 3,
        in_flight_max: 256,
        reply_bytes_total,
        session_reply_bytes,
    };
    let mut log = Log::new(Echo::new(), limits);
    let fill = |log: &mut Log<Echo>, nonce| {
        let session = opened(log.open(nonce));
        for number in 1..=9000_u64 {
            assert_eq!(
                log.command(session, number, 0, number.as_bytes()),
                replied(session, number, Answer::Applied)
            );
        }
        let log = restored(log);
        (
            session,
            (1..=9000_u64)
                .filter(|number| log.reply(session, *number).as_deref() == Some(number.as_bytes()))
                .count(),
        )
    };
    assert_eq!(fill(&mut log, 1).1, 256);
    switch_to_level_4(&mut log);
    let (deep, kept) = fill(&mut log, 2);
    assert_eq!(kept, PIPELINE_MAX);
    assert_eq!(fill(&mut log, 3).1, 10_000 - 256 - PIPELINE_MAX);
    log.close(deep);
    assert_eq!(fill(&mut log, 4).1, PIPELINE_MAX);
}

#[test]
fn long_reply_from_before_level_4_survives_a_later_snapshot() {
    let mut log = Log::new(Echo::new(), SMALL);
    let session = opened(log.open(1));
    log.command(session, 1, 0, &[7; 300]);
    switch_to_level_4(&mut log);
    assert_eq!(restored(&log).reply(session, 1), Some(vec![7; 300]));
}
