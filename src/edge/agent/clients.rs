//! Serves location clients at the edge. Requests run here if the edge owns the location, and are
//! otherwise redirected or forwarded to the cluster.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::thread::{self, JoinHandle};

use super::calls::CalledBy;
use super::{EdgeAgent, EdgeOptions, NO_MODULES};
use crate::api::client_credentials::nodes_text;
use crate::net::listener::reject_revoked;
use crate::net::listener::{
    ClientRequest, EdgeListener, ListenerCommand, ListenerEvent, ListenerHandle, REJECTION_REASON,
};
use crate::net::panels::PanelView;
use crate::net::pinned_tls::pinned_server;
use crate::net::secret::LocationSecret;
use crate::supervisor::response;
use crate::supervisor::{Answer, SupervisorCommand};
use quorate_base::frame::locations::{Body, Record, RecordId};
use quorate_base::link::Wake;
use quorate_base::types::Nanos;
use quorate_handoff::{
    Act, Ask, CALLS_MAX, CallId, Change, EdgeFrame, End, LinkId, ModuleCall, Ownership, Pointed,
    Pointer, Response, Routing, Side, Task, TaskEnd, TaskReport,
};

/// Tasks from clients are numbered from here. Tasks from the leader have lower numbers.
const FIRST_NUMBER: u64 = 1 << 63;
/// The shortest time between two messages about rejected clients, in nanoseconds.
const REFUSED_NS: u64 = 10 * Nanos::SECOND;

/// The edge's client listener, and the client requests in progress.
pub(super) struct Clients {
    pub(super) listener: ListenerHandle,
    at: SocketAddr,
    next: u64,
    /// The requests that local modules are running, by task number.
    open: BTreeMap<u64, Open>,
    refused_at: Option<Nanos>,
}

#[derive(Clone, Copy)]
struct Open {
    link: LinkId,
    id: CallId,
    /// The edge's authority when the request started.
    charge: Ownership,
    until: Nanos,
}

impl Clients {
    /// Starts the listener thread, if the edge is configured to serve clients.
    pub(super) fn open(
        options: &EdgeOptions,
        secret: &LocationSecret,
        waker: &Arc<dyn Wake>,
        ended: &Arc<AtomicBool>,
    ) -> Result<Option<(JoinHandle<()>, Self)>, String> {
        let Some(at) = options.clients else { return Ok(None) };
        if at.ip().is_unspecified() || at.port() == 0 {
            return Err(format!(
                "cannot serve clients on {at}: the address is advertised to them, so it \
                 needs a specific IP and port"
            ));
        }
        let server = pinned_server(secret).map_err(|error| error.to_string())?;
        let (waker, ended) = (Arc::clone(waker), Arc::clone(ended));
        let (listener, link) = EdgeListener::open(at, Arc::new(server), waker, ended)
            .map_err(|error| format!("cannot listen for clients on {at}: {error}"))?;
        let thread = thread::Builder::new().name("quorate-clients".into()).spawn(|| listener.run());
        let thread = thread.map_err(|error| format!("cannot start a thread: {error}"))?;
        let (next, open, refused_at) = (FIRST_NUMBER, BTreeMap::new(), None);
        Ok(Some((thread, Self { listener: link, at, next, open, refused_at })))
    }

    /// Drops the command if the queue is full. The client then times out with an unknown outcome.
    fn order(&self, order: ListenerCommand) {
        self.listener.order(order);
    }

    pub(super) fn answer(&self, link: LinkId, id: CallId, end: End<TaskReport>) {
        self.order(ListenerCommand::Answer(link, response(id, end)));
    }
}

/// Converts a request that names a module by ID into a call by system, name and index.
fn call_of(records: &[Record], ask: &Ask) -> Option<ModuleCall> {
    let found = records.iter().find_map(|record| match record.body() {
        Some(Body::Module(module)) if record.head().id == ask.target => Some(module),
        _ => None,
    })?;
    let Ask { method, text, within_ms, .. } = ask.clone();
    let (system, name, index) = (found.system, found.name, found.index.get());
    Some(ModuleCall { system, name, index, method, text, within_ms })
}

impl EdgeAgent<'_> {
    /// Sends the leader the address at which this edge serves clients.
    pub(super) fn tell_place(&mut self, now: Nanos) {
        let Some(place) = self.clients.as_ref().map(|clients| clients.at.to_string()) else {
            return;
        };
        let pointer = Pointer { id: 0, why: Pointed::Served, place };
        if let Some((_, line)) = &mut self.link
            && let Err(error) = line.say(&EdgeFrame::Pointer(pointer))
        {
            self.lost(now, &error);
        }
    }

    /// Switches the listener to a new secret, and disconnects the clients that the old one signed.
    pub(super) fn renew_listener(&self) {
        if let Ok(server) = pinned_server(&self.secret) {
            self.order(ListenerCommand::Renew(Arc::new(server)));
        }
        self.order(ListenerCommand::Keys(self.options.location, vec![self.secret.public()]));
    }

    /// Ends the requests that have timed out, and handles the listener's events.
    pub(super) fn poll_clients(&mut self, now: Nanos) {
        let Some(clients) = &mut self.clients else { return };
        while let Some((number, late)) =
            clients.open.iter().find(|(_, open)| now >= open.until).map(|(at, late)| (*at, *late))
        {
            clients.open.remove(&number);
            clients.answer(late.link, late.id, End::Unknown);
        }
        while let Some(news) =
            self.clients.as_ref().and_then(|clients| clients.listener.news.try_recv().ok())
        {
            match news {
                ListenerEvent::Knocks(link, location, client) => {
                    self.order(ListenerCommand::Judge(
                        link,
                        self.keys_for(location, client),
                        self.life,
                    ));
                }
                ListenerEvent::Panel(link, location, name) => {
                    let keys = self.keys_for(location, Some(name));
                    self.order(ListenerCommand::Admit(link, keys, self.panel_view(now)));
                }
                ListenerEvent::Refused(from, _, as_what) => {
                    let claim = format!("claiming to be {as_what} of this location");
                    self.tell_refused(
                        now,
                        &format!("rejected {from}, {claim}: {REJECTION_REASON}"),
                    );
                }
                ListenerEvent::Ask(link, asked) => {
                    let ClientRequest { name, ask, .. } = *asked;
                    if !self.turns_out(link, ask.id, &name) {
                        self.ask_from_client(now, link, ask);
                    }
                }
                ListenerEvent::Change(link, _, change) => {
                    if !self.turns_out(link, change.order, &change.by) {
                        self.change_from_client(now, link, *change);
                    }
                }
                // Edges must connect to the cluster, not to another edge.
                ListenerEvent::Connected(link, ..) => self.order(ListenerCommand::Turn(link)),
                ListenerEvent::Word(..)
                | ListenerEvent::Answer(..)
                | ListenerEvent::Call(..)
                | ListenerEvent::Served(..)
                | ListenerEvent::Copied(..)
                | ListenerEvent::Ledger(..)
                | ListenerEvent::Report(..)
                | ListenerEvent::Counts(..)
                | ListenerEvent::Broken(_) => {}
            }
        }
    }

    fn order(&self, order: ListenerCommand) {
        if let Some(clients) = &self.clients {
            clients.order(order);
        }
    }

    /// The keys with which a peer may authenticate.
    fn keys_for(&self, location: RecordId, client: Option<RecordId>) -> Vec<[u8; 32]> {
        let is_revoked = client.is_some_and(|name| self.records.revokes(&name));
        Vec::from_iter(
            (location == self.options.location && !is_revoked).then(|| self.secret.public()),
        )
    }

    fn panel_view(&self, now: Nanos) -> PanelView {
        let is_owner = self.charge(now).is_some();
        let silent_ns = self.agent.is_linked().then(|| self.agent.silent_ns(now));
        let owner = if is_owner { Some(Side::Edge) } else { silent_ns.map(|_| Side::Master) };
        let states = self.supervisor.as_ref().map(|it| it.states.clone());
        PanelView { side: Side::Edge, owner, is_owner, silent_ns, states }
    }

    /// Rejects the request if the client has been revoked since it connected. Returns whether it
    /// did.
    fn turns_out(&self, link: LinkId, id: CallId, name: &RecordId) -> bool {
        let revoked = self.records.revokes(name);
        if revoked {
            for order in reject_revoked(link, id) {
                self.order(order);
            }
        }
        revoked
    }

    fn tell_refused(&mut self, now: Nanos, text: &str) {
        let Some(clients) = &mut self.clients else { return };
        if clients.refused_at.is_none_or(|at| now.since(at) >= REFUSED_NS) {
            clients.refused_at = Some(now);
            (self.tell)(text);
        }
    }

    fn ask_from_client(&mut self, now: Nanos, link: LinkId, ask: Ask) {
        let charge = self.charge(now);
        let (id, linked) = (ask.id, self.agent.is_linked());
        let refused = match (Routing::of(charge.is_some(), linked, ask.pass_on), charge) {
            (Routing::Here, Some(charge)) => self.have_done(now, link, charge, ask).err(),
            (Routing::PassOn | Routing::Here, _) => match call_of(self.records.known(), &ask) {
                Some(call) => {
                    let refused = self.calls.ask(now, CalledBy::Client(link, id), call);
                    return refused.into_iter().for_each(|end| {
                        self.order(ListenerCommand::Answer(link, response(id, end)));
                    });
                }
                None => Some("no such module at this location"),
            },
            (Routing::Point | Routing::Offline, _) => return self.point(now, link, id),
        };
        if let Some(why) = refused {
            let end = End::Answered(TaskReport::untaken(why));
            self.order(ListenerCommand::Answer(link, response(id, end)));
        }
    }

    /// The edge's fencing token and the time since it heard the leader, if it owns the location.
    pub(super) fn charge(&self, now: Nanos) -> Option<Ownership> {
        let token =
            if self.supervisor.is_some() { self.driven.1 } else { self.agent.site().drives() };
        Some(Ownership { token: token?, age_ms: self.agent.silent_ns(now) / Nanos::MILLISECOND })
    }

    /// Applies a client's change to a module at once, and queues the change for the cluster.
    fn change_from_client(&mut self, now: Nanos, link: LinkId, change: Change) {
        let id = change.order;
        let Some(right) = self.charge(now) else { return self.point(now, link, id) };
        let reported = match self.records.change(&self.options.data_dir, change) {
            Ok(()) => {
                self.drive_anew();
                let text = "applied at the edge and queued for the cluster".to_owned();
                TaskReport { end: TaskEnd::Done(text), charge: Some(right) }
            }
            Err(why) => TaskReport::untaken(why.to_string()),
        };
        self.order(ListenerCommand::Answer(link, Response { id, result: Some(reported) }));
    }

    /// Handles the leader's verdict on a queued change. Returns false for any other response.
    pub(super) fn take_judgement(&mut self, answer: &Response<TaskReport>) -> bool {
        let Some(TaskReport { end, .. }) = &answer.result else { return false };
        let taken = matches!(end, TaskEnd::Done(_));
        let verdict = self.records.judged(&self.options.data_dir, answer.id, taken);
        let Some((change, saved)) = verdict else { return false };
        if let Err(error) = saved {
            // The change is sent again after the next start, which is harmless.
            (self.tell)(&format!("{}: {error}", self.options.data_dir.display()));
        }
        if let TaskEnd::Untaken(why) | TaskEnd::Failed(why) = end {
            let Change { target, by, fields, .. } = change;
            (self.tell)(&format!(
                "the cluster rejected {by}'s change to {target} ({fields}): {why}"
            ));
            self.drive_anew();
        }
        true
    }

    /// Redirects a client to the cluster, and says whether the edge is connected to it.
    fn point(&self, now: Nanos, link: LinkId, id: CallId) {
        let silent_ms = self.agent.silent_ns(now) / Nanos::MILLISECOND;
        let is_there = self.agent.is_linked();
        let why = if is_there { Pointed::There } else { Pointed::Offline(silent_ms) };
        let place = nodes_text(&self.nodes.located());
        self.order(ListenerCommand::Point(link, Pointer { id, why, place }));
    }

    /// Passes a client's request to a local module.
    fn have_done(
        &mut self,
        now: Nanos,
        link: LinkId,
        charge: Ownership,
        ask: Ask,
    ) -> Result<(), &'static str> {
        let (Some(clients), Some(supervisor)) = (&mut self.clients, &self.supervisor) else {
            return Err(NO_MODULES);
        };
        if clients.open.len() >= CALLS_MAX {
            return Err("too many open tasks; retry later");
        }
        let Ask { id, target, method, text, within_ms, .. } = ask;
        let until = now.plus(u64::from(within_ms) * Nanos::MILLISECOND);
        let number = clients.next;
        clients.next += 1;
        self.ledger.count();
        clients.open.insert(number, Open { link, id, charge, until });
        supervisor.order(SupervisorCommand::task(
            0,
            number,
            &Task { act: Act::Exec, target, method, text },
        ));
        Ok(())
    }

    /// Sends a task's result to its client. Returns false if the task did not come from a client.
    pub(super) fn answer_client(&mut self, number: u64, end: &Answer) -> bool {
        let Some(clients) = self.clients.as_mut().filter(|_| number >= FIRST_NUMBER) else {
            return false;
        };
        // A request that has timed out was already answered.
        if let Some(Open { link, id, charge, .. }) = clients.open.remove(&number) {
            let end = Option::from(end.clone());
            let reported = |end| End::Answered(TaskReport { end, charge: Some(charge) });
            clients.answer(link, id, end.map_or(End::Unknown, reported));
        }
        true
    }
}
