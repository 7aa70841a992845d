//! Two clients of one session inside one gateway.

use super::Faults;
use super::gateway_rig::Rig;
use super::runs::world;
use quorate_base::frame::levels::NEWEST_LEVEL;
use quorate_base::types::ClientSequence;
use quorate_client::{ClientState, Safeguards, SessionKey, SessionOptions};

impl Rig {
    fn with_safeguards(safeguards: Safeguards) -> Self {
        let mut rig = Self::new(world(NEWEST_LEVEL, Faults::default()));
        rig.gateway.set_safeguards(safeguards);
        rig
    }

    fn run_nodes(&mut self) {
        self.world.run_paced(20, 100);
    }

    /// The nodes commit faster than the gateway hears from them, as if it were far away. Meanwhile
    /// `sender` sends a command, if it can.
    #[track_caller]
    fn send_until(&mut self, sender: Option<SessionKey>, done: impl Fn(&Self) -> bool) {
        self.step_until(done, |rig| {
            rig.poll();
            rig.run_nodes();
            if sender.is_some_and(|key| rig.gateway.send(key, b"buy").is_ok()) {
                rig.gateway.flush(rig.world.now);
                rig.run_nodes();
            }
        });
    }

    #[track_caller]
    fn log_in(&mut self, options: SessionOptions, sender: Option<SessionKey>) -> SessionKey {
        let key = self.gateway.open(options).unwrap();
        self.send_until(sender, |rig| rig.gateway.state(key) != Some(ClientState::Connecting));
        key
    }

    fn applied(&self) -> u64 {
        self.world.nodes[0].core.state.service().seen().count
    }
}

fn named() -> SessionOptions {
    let mut options = SessionOptions::default();
    options.session_name = Some("alice".to_owned());
    options
}

/// Returns whether the fence has held.
fn take_over_while_the_old_client_sends(safeguards: Safeguards, has_name: bool) -> bool {
    let mut rig = Rig::with_safeguards(safeguards);
    let mut options = if has_name { named() } else { SessionOptions::default() };
    let old = rig.log_in(options.clone(), None);
    options.take_over = rig.gateway.ticket(old);
    let new = rig.log_in(options, Some(old));
    let Some(last) = rig.gateway.takeover(new).map(|it| it.last_applied) else { return false };
    rig.send_until(Some(old), |rig| rig.replaced == [old]);
    if rig.applied() != last.0 {
        return false;
    }
    assert_eq!(rig.gateway.send(new, b"cancel all"), Ok(ClientSequence(last.0 + 1)));
    rig.send_until(None, |rig| rig.replies.last().is_some_and(|(key, _)| *key == new));
    assert_eq!(rig.replies.pop(), Some((new, b"cancel all".to_vec())));
    rig.applied() == last.0 + 1
}

#[test]
fn either_safeguard_fences_the_old_client() {
    for (names_owner, holds_back) in [(true, true), (true, false), (false, true), (false, false)] {
        for has_name in [false, true] {
            let safeguards = Safeguards { names_owner, holds_back };
            let has_held = take_over_while_the_old_client_sends(safeguards, has_name);
            assert_eq!(has_held, names_owner || holds_back, "{safeguards:?}");
        }
    }
}

#[test]
fn last_of_several_logins_at_once_gets_the_session() {
    let mut rig = Rig::with_safeguards(Safeguards::default());
    let first = rig.log_in(named(), None);
    let second = rig.gateway.open(named()).unwrap();
    let third = rig.log_in(named(), Some(first));
    rig.send_until(None, |rig| rig.replaced.len() == 2);
    rig.replaced.sort();
    assert_eq!(rig.replaced, [first, second]);
    rig.gateway.send(third, b"mine").unwrap();
    rig.send_until(None, |rig| rig.replies == [(third, b"mine".to_vec())]);
    assert_eq!(rig.applied(), 1);
}
