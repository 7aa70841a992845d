//! Requests that panels send over HTTPS. The listener treats each as a client that connects, sends one
//! frame and leaves, so a panel has exactly the rights of a location client.
#![cfg_attr(not(feature = "http"), allow(dead_code))] // only the HTTP server makes requests

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};

use super::listener::{ClientRequest, ListenerCommand, ListenerEvent, ListenerSender};
use super::secret::{SignaturePurpose, is_valid_client};
use crate::api::requests::{ClientEnd, RequestEnd};
use crate::supervisor::ModuleStates;
use quorate_base::frame::locations::RecordId;
use quorate_base::types::Nanos;
use quorate_handoff::{
    Ask, BEAT_NS, CertificateProblem, Change, ClientHello, EdgeFrame, LinkId, Side,
};

/// The sustained rate of one credential's requests.
pub const REQUESTS_PER_SECOND: u32 = 50;
/// The most requests of one credential at once, because panels that share it may poll together.
const BURST: u32 = 250;
/// The most calls in progress. The other half of the HTTP server's connections is for probes and status.
const SLOTS: usize = 128;
/// A link that has missed a heartbeat carries no call, although it is closed only later.
const SUSPECT_NS: u64 = BEAT_NS * 3 / 2;
/// How often the link is checked while a call is forwarded over it.
const CHECK_NS: u64 = 100 * Nanos::MILLISECOND;

/// Connects an HTTP server to the listener, which starts later and may be replaced.
#[derive(Default)]
pub struct PanelPort {
    listener: Mutex<Option<ListenerSender>>,
    /// A problem of an edge's server, for the agent to print.
    pub notice: Mutex<Option<String>>,
    /// For the edge's report to the leader.
    pub certificate: Mutex<Option<CertificateProblem>>,
}

impl PanelPort {
    pub fn attach(&self, listener: &ListenerSender) {
        *self.listener.lock().unwrap_or_else(PoisonError::into_inner) = Some(listener.clone());
    }

    /// Returns false if the request was dropped.
    pub fn send(&self, request: PanelRequest) -> bool {
        let listener = self.listener.lock().unwrap_or_else(PoisonError::into_inner);
        listener.as_ref().is_some_and(|it| it.order(ListenerCommand::Panel(Box::new(request))))
    }
}

#[derive(Debug)]
pub struct PanelRequest {
    pub hello: ClientHello,
    pub from: IpAddr,
    /// `None` asks only for the status.
    pub call: Option<PanelCall>,
    pub reply: oneshot::Sender<PanelReply>,
}

#[derive(Debug)]
pub enum PanelCall {
    Exec(Ask),
    Set(Change),
}

#[derive(Debug)]
pub enum PanelReply {
    Rejected,
    Busy,
    Served(PanelView, Option<ClientEnd>),
}

/// What one side knows about the owner of a location.
#[derive(Clone, Debug)]
pub struct PanelView {
    pub side: Side,
    pub owner: Option<Side>,
    /// This process runs the modules.
    pub is_owner: bool,
    /// The time since the other side was heard. `None` without a link, as on a follower.
    pub(crate) silent_ns: Option<u64>,
    /// `None` if this process cannot run modules.
    pub states: Option<ModuleStates>,
}

impl PanelView {
    pub fn reaches_owner(&self) -> bool {
        self.is_owner || self.silent_ns.is_some_and(|ns| ns < SUSPECT_NS)
    }
}

/// What a call waits for: a location, and one of its modules. A change waits for no module, so the
/// address of a silent device can still be corrected.
type Target = (RecordId, Option<RecordId>);

struct Open {
    request: PanelRequest,
    /// Set while the request holds a slot.
    slot: Option<Target>,
    /// Set once the call has been passed on.
    view: Option<PanelView>,
    /// When to ask for the view again. Only a forwarded call does.
    check_at: Option<Nanos>,
}

impl Open {
    fn question(&self, link: LinkId) -> ListenerEvent {
        ListenerEvent::Panel(link, self.request.hello.location, self.request.hello.name)
    }
}

/// The requests in progress. The methods return the events for the listener's owner.
#[derive(Default)]
pub(super) struct Panels {
    open: BTreeMap<LinkId, Open>,
    /// The requests of each location's clients that their rate has not paid for by `counted_from`.
    counts: BTreeMap<(RecordId, RecordId), u32>,
    counted_from: Nanos,
}

impl Panels {
    pub(super) fn begin(&mut self, link: LinkId, request: PanelRequest) -> ListenerEvent {
        let open = Open { request, slot: None, view: None, check_at: None };
        let question = open.question(link);
        self.open.insert(link, open);
        question
    }

    /// Takes the answer to [`ListenerEvent::Panel`].
    pub(super) fn admit(
        &mut self,
        now: Nanos,
        link: LinkId,
        keys: &[[u8; 32]],
        view: &PanelView,
    ) -> Option<ListenerEvent> {
        let open = self.open.get_mut(&link)?;
        let served = |end| PanelReply::Served(view.clone(), Some(ClientEnd::without_charge(end)));
        if open.view.replace(view.clone()).is_some() {
            open.check_at = Some(now.plus(CHECK_NS));
            let lost =
                RequestEnd::Unknown("the link to the owner failed; the call may have run".into());
            return if view.reaches_owner() { None } else { self.end(link, served(lost)) };
        }
        let hello @ ClientHello { location, name, .. } = open.request.hello;
        if !keys
            .iter()
            .any(|key| is_valid_client(&hello, key, SignaturePurpose::Panel, &hello.vouched()))
        {
            let from = open.request.from;
            self.end(link, PanelReply::Rejected);
            return Some(ListenerEvent::Refused(from, location, "a panel"));
        }
        let count = self.counts.entry((location, name)).or_default();
        if *count >= BURST {
            return self.end(link, PanelReply::Busy);
        }
        *count += 1;
        let reply = match open.request.call.take() {
            None => PanelReply::Served(view.clone(), None),
            Some(PanelCall::Set(_)) if !hello.changes => {
                served(RequestEnd::NotDone("this client may not change modules".into()))
            }
            Some(PanelCall::Set(change)) => {
                let event = ListenerEvent::Change(link, Some(location), Box::new(change));
                return self.start(link, (location, None), event);
            }
            Some(PanelCall::Exec(_)) if !view.reaches_owner() => served(elsewhere()),
            Some(PanelCall::Exec(ask)) => {
                open.check_at = (!view.is_owner).then(|| now.plus(CHECK_NS));
                let target = (location, Some(ask.target));
                let request = Box::new(ClientRequest { location, name, ask });
                return self.start(link, target, ListenerEvent::Ask(link, request));
            }
        };
        self.end(link, reply)
    }

    /// Gives a call a slot and returns its `event`, or refuses it.
    fn start(
        &mut self,
        link: LinkId,
        target: Target,
        event: ListenerEvent,
    ) -> Option<ListenerEvent> {
        let held: Vec<_> =
            self.open.iter().filter_map(|(link, open)| Some((*link, open.slot?))).collect();
        if held.len() >= SLOTS {
            let Some(oldest) = displaced(&held, &target) else {
                return self.end(link, PanelReply::Busy);
            };
            let why = "the module has too many unanswered calls; this one may have run";
            self.finish(oldest, ClientEnd::without_charge(RequestEnd::Unknown(why.into())));
        }
        self.open.get_mut(&link)?.slot = Some(target);
        Some(event)
    }

    /// Ends a request with the frame that a connected client would get.
    pub(super) fn answer(&mut self, link: LinkId, frame: Option<EdgeFrame>) {
        let end = match frame {
            Some(EdgeFrame::Answer(answer)) => answer.result.into(),
            Some(EdgeFrame::Pointer(_) | EdgeFrame::Turned(_)) => {
                ClientEnd::without_charge(elsewhere())
            }
            _ => ClientEnd::from(None),
        };
        self.finish(link, end);
    }

    fn finish(&mut self, link: LinkId, end: ClientEnd) {
        if let Some(view) = self.open.get_mut(&link).and_then(|open| open.view.take()) {
            self.end(link, PanelReply::Served(view, Some(end)));
        }
    }

    pub(super) fn tick(&mut self, now: Nanos) -> Vec<ListenerEvent> {
        if now.since(self.counted_from) >= Nanos::SECOND {
            let paid =
                now.since(self.counted_from) / (Nanos::SECOND / u64::from(REQUESTS_PER_SECOND));
            self.counted_from = now;
            self.counts.retain(|_, count| {
                *count = count.saturating_sub(u32::try_from(paid).unwrap_or(u32::MAX));
                *count > 0
            });
        }
        // The HTTP server has the deadline.
        self.open.retain(|_, open| !open.request.reply.is_closed());
        let due = self.open.iter_mut().filter_map(|(link, open)| {
            open.check_at.take_if(|at| now >= *at)?;
            Some(open.question(*link))
        });
        due.collect()
    }

    fn end(&mut self, link: LinkId, reply: PanelReply) -> Option<ListenerEvent> {
        let _ = self.open.remove(&link)?.request.reply.send(reply); // the panel may have left
        None
    }
}

/// The oldest call of the target with the most slots. `held` has the oldest call first. With a lead of
/// only one slot, two targets would displace each other in turn.
fn displaced(held: &[(LinkId, Target)], newcomer: &Target) -> Option<LinkId> {
    let count = |target: &Target| held.iter().filter(|(_, other)| other == target).count();
    let (link, busiest) = held.iter().rev().max_by_key(|(_, target)| count(target))?;
    (count(busiest) >= count(newcomer) + 2).then_some(*link)
}

fn elsewhere() -> RequestEnd {
    RequestEnd::Offline("this server cannot pass the request to the owner; ask another".into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::secret::LocationSecret;

    /// Calls `module`, or asks for the status.
    fn send(panels: &mut Panels, link: u64, module: Option<&str>) -> oneshot::Receiver<PanelReply> {
        let secret = LocationSecret::new([1; 32]).unwrap();
        let mut hello = ClientHello {
            location: RecordId::new("london").unwrap(),
            name: RecordId::new("panel").unwrap(),
            until_s: u64::MAX,
            changes: false,
            key: secret.public(),
            voucher: [0; 64],
            proof: [0; 64],
        };
        hello.voucher = secret.sign(SignaturePurpose::Voucher, &hello.vouched());
        hello.proof = secret.sign(SignaturePurpose::Panel, &hello.vouched());
        let view = PanelView {
            side: Side::Edge,
            owner: None,
            is_owner: true,
            silent_ns: None,
            states: None,
        };
        let from = IpAddr::from([127, 0, 0, 1]);
        let call = module.map(|module| {
            PanelCall::Exec(Ask {
                id: 1,
                target: RecordId::new(module).unwrap(),
                method: RecordId::new("on").unwrap(),
                text: String::new(),
                within_ms: 1,
                pass_on: true,
            })
        });
        let (reply, answer) = oneshot::channel();
        panels.begin(LinkId(link), PanelRequest { hello, from, call, reply });
        panels.admit(Nanos(0), LinkId(link), &[secret.public()], &view);
        answer
    }

    #[test]
    fn silent_module_yields_its_oldest_slots_down_to_an_equal_share() {
        let panels = &mut Panels::default();
        let full = SLOTS as u64;
        let yielded = SLOTS / 2 - 1;
        let other = send(panels, 0, Some("blind"));
        let silent: Vec<_> = (1..full).map(|link| send(panels, link, Some("amplifier"))).collect();
        assert!(matches!(send(panels, full, Some("amplifier")).try_recv(), Ok(PanelReply::Busy)));
        assert!(matches!(send(panels, full + 1, None).try_recv(), Ok(PanelReply::Served(_, None))));
        panels.tick(Nanos(Nanos::SECOND));
        for (link, oldest) in (full + 2..).zip(&silent[..yielded]) {
            assert!(send(panels, link, Some("lamp")).try_recv().is_err());
            let Ok(PanelReply::Served(_, Some(end))) = oldest.try_recv() else {
                panic!("still open")
            };
            assert_eq!(end.json()["end"], "unknown");
        }
        assert!(matches!(send(panels, 2 * full, Some("lamp")).try_recv(), Ok(PanelReply::Busy)));
        assert!(other.try_recv().is_err() && silent[yielded].try_recv().is_err());
    }

    #[test]
    fn credential_gets_a_burst_and_then_its_rate() {
        let mut panels = Panels::default();
        let mut ask = |now| {
            panels.tick(now);
            send(&mut panels, 1, None).try_recv().unwrap()
        };
        for _ in 0..BURST {
            assert!(matches!(ask(Nanos(0)), PanelReply::Served(..)));
        }
        assert!(matches!(ask(Nanos(Nanos::SECOND - 1)), PanelReply::Busy));
        for _ in 0..REQUESTS_PER_SECOND {
            assert!(matches!(ask(Nanos(Nanos::SECOND)), PanelReply::Served(..)));
        }
        assert!(matches!(ask(Nanos(Nanos::SECOND)), PanelReply::Busy));
    }
}
