//! Requests that panels send over HTTPS. The listener treats each as a client that connects, sends one
//! frame and leaves, so a panel has exactly the rights of a location client.
#![cfg_attr(not(feature = "http"), allow(dead_code))] // only the HTTP server makes requests

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};

use super::listener::{ClientRequest, ListenerCommand, ListenerEvent, ListenerSender};
use super::secret::{SignaturePurpose, is_valid_client};
use crate::edge::api::requests::{ClientEnd, RequestEnd};
use quorate_base::frame::locations::RecordId;
use quorate_base::types::Nanos;
use quorate_edge::{Ask, BEAT_NS, Change, ClientHello, EdgeFrame, LinkId, Side};

/// The most requests of one credential in a second.
pub(crate) const REQUESTS_PER_SECOND: u32 = 50;
/// Half of the HTTP server's connections, so that calls to a hung module leave room for probes.
const OPEN_MAX: usize = 32;
/// A link that has missed a heartbeat carries no call, although it is closed only later.
const SUSPECT_NS: u64 = BEAT_NS * 3 / 2;
/// How often the link is checked while a call is forwarded over it.
const CHECK_NS: u64 = 100 * Nanos::MILLISECOND;

/// Connects an HTTP server to the listener, which starts later and may be replaced.
#[derive(Default)]
pub(crate) struct PanelPort {
    listener: Mutex<Option<ListenerSender>>,
    /// A problem of an edge's server, for the agent to print.
    pub(crate) notice: Mutex<Option<String>>,
}

impl PanelPort {
    pub(crate) fn attach(&self, listener: &ListenerSender) {
        *self.listener.lock().unwrap_or_else(PoisonError::into_inner) = Some(listener.clone());
    }

    /// Returns false if the request was dropped.
    pub(crate) fn send(&self, request: PanelRequest) -> bool {
        let listener = self.listener.lock().unwrap_or_else(PoisonError::into_inner);
        listener.as_ref().is_some_and(|it| it.order(ListenerCommand::Panel(Box::new(request))))
    }
}

#[derive(Debug)]
pub(crate) struct PanelRequest {
    pub(crate) hello: ClientHello,
    pub(crate) from: IpAddr,
    /// `None` asks only for the status.
    pub(crate) call: Option<PanelCall>,
    pub(crate) reply: oneshot::Sender<PanelReply>,
}

#[derive(Debug)]
pub(crate) enum PanelCall {
    Exec(Ask),
    Set(Change),
}

#[derive(Debug)]
pub(crate) enum PanelReply {
    Rejected,
    Busy,
    Served(PanelView, Option<ClientEnd>),
}

/// What one side knows about the owner of a location.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PanelView {
    pub(crate) side: Side,
    pub(crate) owner: Option<Side>,
    /// This process runs the modules.
    pub(crate) is_owner: bool,
    /// The time since the other side was heard. `None` without a link, as on a follower.
    pub(crate) silent_ns: Option<u64>,
}

impl PanelView {
    pub(crate) fn reaches_owner(&self) -> bool {
        self.is_owner || self.silent_ns.is_some_and(|ns| ns < SUSPECT_NS)
    }
}

struct Open {
    request: PanelRequest,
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
    /// The requests of each location's clients since `counted_from`.
    counts: BTreeMap<(RecordId, RecordId), u32>,
    counted_from: Nanos,
}

impl Panels {
    pub(super) fn begin(&mut self, link: LinkId, request: PanelRequest) -> Option<ListenerEvent> {
        let open = Open { request, view: None, check_at: None };
        let question = open.question(link);
        self.open.insert(link, open);
        if self.open.len() > OPEN_MAX { self.end(link, PanelReply::Busy) } else { Some(question) }
    }

    /// Takes the answer to [`ListenerEvent::Panel`].
    pub(super) fn admit(
        &mut self,
        now: Nanos,
        link: LinkId,
        keys: &[[u8; 32]],
        view: PanelView,
    ) -> Option<ListenerEvent> {
        let open = self.open.get_mut(&link)?;
        let served = |end| PanelReply::Served(view, Some(ClientEnd::without_charge(end)));
        if open.view.replace(view).is_some() {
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
        *count += 1;
        let reply = match open.request.call.take() {
            _ if *count > REQUESTS_PER_SECOND => PanelReply::Busy,
            None => PanelReply::Served(view, None),
            Some(PanelCall::Set(_)) if !hello.changes => {
                served(RequestEnd::NotDone("this client may not change modules".into()))
            }
            Some(PanelCall::Set(change)) => {
                return Some(ListenerEvent::Change(link, Some(location), Box::new(change)));
            }
            Some(PanelCall::Exec(_)) if !view.reaches_owner() => served(elsewhere()),
            Some(PanelCall::Exec(ask)) => {
                open.check_at = (!view.is_owner).then(|| now.plus(CHECK_NS));
                return Some(ListenerEvent::Ask(
                    link,
                    Box::new(ClientRequest { location, name, ask }),
                ));
            }
        };
        self.end(link, reply)
    }

    /// Ends a request with the frame that a connected client would get.
    pub(super) fn answer(&mut self, link: LinkId, frame: Option<EdgeFrame>) {
        let Some(view) = self.open.get(&link).and_then(|open| open.view) else { return };
        let end = match frame {
            Some(EdgeFrame::Answer(answer)) => answer.result.into(),
            Some(EdgeFrame::Pointer(_) | EdgeFrame::Turned(_)) => {
                ClientEnd::without_charge(elsewhere())
            }
            _ => ClientEnd::from(None),
        };
        self.end(link, PanelReply::Served(view, Some(end)));
    }

    pub(super) fn tick(&mut self, now: Nanos) -> Vec<ListenerEvent> {
        if now.since(self.counted_from) >= Nanos::SECOND {
            self.counted_from = now;
            self.counts.clear();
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

fn elsewhere() -> RequestEnd {
    RequestEnd::Offline("this server cannot pass the request to the owner; ask another".into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::edge::net::secret::LocationSecret;

    #[test]
    fn credential_over_its_rate_is_refused_until_the_next_second() {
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
        let view = PanelView { side: Side::Edge, owner: None, is_owner: true, silent_ns: None };
        let from = IpAddr::from([127, 0, 0, 1]);
        let mut panels = Panels::default();
        let mut ask = |now| {
            let (reply, answer) = oneshot::channel();
            panels.tick(now);
            panels.begin(LinkId(1), PanelRequest { hello, from, call: None, reply });
            panels.admit(now, LinkId(1), &[secret.public()], view);
            answer.try_recv().unwrap()
        };
        for _ in 0..REQUESTS_PER_SECOND {
            assert!(matches!(ask(Nanos(0)), PanelReply::Served(..)));
        }
        assert!(matches!(ask(Nanos(Nanos::SECOND - 1)), PanelReply::Busy));
        assert!(matches!(ask(Nanos(Nanos::SECOND)), PanelReply::Served(..)));
    }
}
