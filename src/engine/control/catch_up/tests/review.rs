//! Tests of leaving a source, and of one member fetching for its site.

use super::*;

const LOWEST: u64 = 1000 * PIECE;
const END: u64 = 2000 * PIECE;

/// Node 1, which is behind. Nodes 0 and 2 share its site, and nodes 3 and 4 are in another. Node 4 leads.
fn standby() -> CatchUpMachine {
    let mut catch_up = CatchUpMachine::new(41, NodeId(1), (0..5).map(NodeId));
    catch_up.sources.note_sites(|node| node.0 > 2);
    let lowest = Position(LOWEST);
    let tail = Position(0);
    let notice =
        TransferNotice::Behind { leadership: leadership(3), leader: NodeId(4), lowest, tail };
    catch_up.handle(Nanos(0), CatchUpInput::Core(notice));
    catch_up
}

fn source(catch_up: &CatchUpMachine) -> Option<u16> {
    catch_up.pull.as_ref().map(|pull| pull.from.0)
}

/// The current source has nothing. Returns the time at which the next one is asked.
fn finds_nothing(catch_up: &mut CatchUpMachine, now: Nanos) -> Nanos {
    let (number, _) = match_up(catch_up, now, CATCH_UP(), 64, 0);
    stands(catch_up, now, number, 64);
    let next = catch_up.deadline();
    catch_up.handle(next, CatchUpInput::Tick);
    catch_up.review(next, Position(END));
    next
}

/// A member whose neighbours had nothing, and which has turned to the other site.
fn crossing() -> (CatchUpMachine, Nanos) {
    let mut catch_up = standby();
    let now = finds_nothing(&mut catch_up, Nanos(0));
    let now = finds_nothing(&mut catch_up, now);
    assert_eq!(source(&catch_up), Some(3));
    assert!(catch_up.is_relay(now));
    (catch_up, now)
}

#[test]
fn of_two_relays_the_lower_id_stays() {
    for (other, expected) in [(2, 3), (0, 0)] {
        let (mut catch_up, now) = crossing();
        catch_up.note_relay(now, NodeId(other), true);
        catch_up.review(now, Position(END));
        assert_eq!(source(&catch_up), Some(expected));
        assert_eq!(catch_up.is_relay(now), expected == 3);
    }
}

#[test]
fn member_asks_no_other_site_until_its_relay_falls_silent() {
    let mut catch_up = standby();
    let mut now = Nanos(0);
    catch_up.note_relay(now, NodeId(0), true);
    while now < Nanos(3000 * MS) {
        assert!(source(&catch_up) < Some(3));
        now = finds_nothing(&mut catch_up, now);
    }
    catch_up.note_presence(now, |_| true);
    let sources = [(); 3].map(|()| {
        now = finds_nothing(&mut catch_up, now);
        source(&catch_up)
    });
    assert!(sources.contains(&Some(3)), "{sources:?}");
}

#[test]
fn relay_that_gains_nothing_frees_the_link() {
    let (mut catch_up, now) = crossing();
    let later = now.plus(5000 * MS);
    catch_up.review(later, Position(END));
    assert!(!catch_up.is_relay(later));
}

#[test]
fn relay_with_a_source_keeps_the_link_only_while_its_log_grows() {
    for grows in [true, false] {
        let (mut catch_up, start) = crossing();
        let (number, _) = match_up(&mut catch_up, start, CATCH_UP(), 0, END);
        stands(&mut catch_up, start, number, 0);
        let mut now = start;
        for piece in 0..6 {
            now = now.plus(Nanos::SECOND);
            if grows {
                bytes(&mut catch_up, now, number, piece * PIECE, PIECE, END);
                stands(&mut catch_up, now, number, (piece + 1) * PIECE);
            }
            catch_up.review(now, Position(END));
        }
        assert_eq!(source(&catch_up), Some(3));
        assert_eq!(catch_up.is_relay(now), grows);
    }
}

#[test]
fn member_stays_with_its_relay_until_that_is_level() {
    let mut catch_up = standby();
    catch_up.note_relay(Nanos(0), NodeId(2), true);
    let (number, _) = match_up(&mut catch_up, Nanos(0), CATCH_UP(), LOWEST, LOWEST);
    let rejoin = CatchUpOutput::ToCore(ControlToCore::Rejoin { number });
    assert!(!stands(&mut catch_up, Nanos(0), number, LOWEST).contains(&rejoin));
    for relays in [true, false] {
        let now = catch_up.deadline();
        catch_up.note_relay(now, NodeId(2), relays);
        catch_up.handle(now, CatchUpInput::Tick);
        assert_eq!(asked(&outputs(&mut catch_up)), [(LOWEST, LOWEST)]);
        let emitted = bytes(&mut catch_up, now, number, LOWEST, 0, LOWEST);
        assert_eq!(emitted.contains(&rejoin), !relays);
    }
}

#[test]
fn other_site_is_left_once_for_a_neighbour_that_has_got_the_log() {
    let (mut catch_up, now) = crossing();
    outputs(&mut catch_up);
    catch_up.note_synced(NodeId(2), Position(END));
    catch_up.review(now, Position(END));
    assert_eq!(source(&catch_up), Some(2));
    let now = finds_nothing(&mut catch_up, now);
    finds_nothing(&mut catch_up, now);
    assert_eq!(source(&catch_up), Some(3));
}

/// The sources of two minutes, in which each node delivers so many pieces a second.
fn sources_at(rates: [u64; 4]) -> Vec<u16> {
    let mut catch_up = new();
    for node in 1..4 {
        catch_up.note_synced(NodeId(node), Position(END));
    }
    behind(&mut catch_up, Nanos(0), LOWEST);
    let mut sources = Vec::new();
    let mut tail = 0;
    for now in (0..120).map(|second| Nanos(second * Nanos::SECOND)) {
        let Some(from) = source(&catch_up) else { break };
        if catch_up.progress(now).is_none() {
            catch_up.outputs.retain(|output| !matches!(output, CatchUpOutput::Event(_)));
            let (number, _) = match_up(&mut catch_up, now, CATCH_UP(), tail, END);
            stands(&mut catch_up, now, number, tail);
            sources.push(from);
        }
        let number = catch_up.number;
        for _ in 0..rates[usize::from(from)] {
            let Some(Transfer { step: Step::Receiving(it), .. }) = &catch_up.pull else { break };
            if !it.asks.is_empty() {
                bytes(&mut catch_up, now, number, tail, PIECE, END);
                tail += PIECE;
                stands(&mut catch_up, now, number, tail);
            }
        }
        catch_up.review(now, Position(END));
    }
    sources
}

#[test]
fn slow_source_is_left_for_the_quickest() {
    assert_eq!(sources_at([0, 1, 20, 1]), [2], "quick enough");
    assert_eq!(sources_at([0, 1, 1, 20]), [2, 3]);
    assert_eq!(sources_at([0, 1, 1, 4]), [2, 3, 1, 3]);
    assert_eq!(sources_at([0, 2, 2, 2]), [2, 3, 1], "none is quicker");
}

#[test]
fn copy_goes_on_until_the_rest_fits_the_window_of_the_stream() {
    let mut catch_up = new();
    behind(&mut catch_up, Nanos(0), PIECE);
    let (number, _) = match_up(&mut catch_up, Nanos(0), CATCH_UP(), 0, PIECE);
    stands(&mut catch_up, Nanos(0), number, 0);
    let now = Nanos(MS);
    catch_up.set_stream_window(PIECE);
    catch_up.review(now, Position(2 * PIECE));
    bytes(&mut catch_up, now, number, 0, PIECE, PIECE);
    assert_eq!(asked(&stands(&mut catch_up, now, number, PIECE)), [(PIECE, PIECE)]);
    assert_eq!(
        asked(&bytes(&mut catch_up, now, number, PIECE, 0, 2 * PIECE)),
        [(PIECE, 2 * PIECE)]
    );
    bytes(&mut catch_up, now, number, PIECE, PIECE, 3 * PIECE);
    stands(&mut catch_up, now, number, 2 * PIECE);
    assert!(!catch_up.is_behind());
}
