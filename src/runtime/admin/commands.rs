//! The orders of the admin socket: which there are, what each needs, what is answered, and what is written down of them.

use std::sync::atomic::Ordering;

use mio::event::Event as Polled;
use serde_json::{Value, json};

use super::authorization::{Access, Role, is_on};
use super::forward::{Relays, is_for_the_leader};
use super::socket::FIRST_TOKEN;
use crate::control::election::{Election, TransferRefusal};
use crate::control::message::Standing;
use crate::io::peer::Peer;
use crate::io::process::resident_bytes;
use crate::link::{CoreToControl, Layout, Shared, SharedWords};
use crate::runtime::config::Settings;
use crate::runtime::edge::leader::LocationDesk;
use crate::runtime::environment::Storage;
use crate::runtime::node::control::cluster_settings as controls_desk;
use crate::runtime::node::control::cluster_settings::ControlsDesk;
use crate::runtime::node::control::cluster_view::Outlook;
use crate::runtime::node::control::drop_stats::ControlDropped;
use crate::runtime::node::control::shutdown::ClosingDesk;
use crate::runtime::node::control::{ADMIN, ControlThread, Sources};
use crate::runtime::telemetry::counters;
use crate::service::Service;
use crate::session::State;
use crate::types::{Generation, Nanos, NodeId};

/// Orders by their first word, and what whoever gives one must be allowed at least.
const ORDERS: &[(&str, Role)] = &[
    ("status", Role::View),
    ("members", Role::View),
    ("locations", Role::View),
    ("tasks", Role::View),
    ("look", Role::View),
    ("member", Role::Operate),
    ("location", Role::Operate),
    ("task", Role::Operate),
    ("part", Role::Operate),
    ("stop", Role::Operate),
    ("snapshot", Role::Operate),
    ("set", Role::Operate),
    ("reload-keys", Role::Operate),
    ("transfer", Role::Operate),
    ("step-down", Role::Operate),
    // What came of an order that was passed on: `lead` in front of one, or of `status`, gives it to whoever leads.
    ("relayed", Role::View),
    ("frame", Role::View),
    ("stages", Role::View),
];

/// What persons may order, and have ordered.
#[derive(Debug)]
pub(crate) struct OrderDesk {
    access: Access,
    controls: ControlsDesk,
    pub(crate) locations: LocationDesk,
    /// Whether the whole group stops.
    pub(crate) closing: ClosingDesk,
    /// What was passed on to the leader.
    pub(crate) relays: Relays,
}

impl OrderDesk {
    pub(crate) fn new<S: Service>(settings: &Settings, state: &State<S>) -> Self {
        Self {
            access: Access::new(settings.access.clone()),
            controls: ControlsDesk::new(state, settings.group.durability),
            locations: LocationDesk::new(state),
            closing: ClosingDesk::default(),
            relays: Relays::default(),
        }
    }

    /// Takes note of what the core says.
    pub(crate) fn on_core(&mut self, fact: &CoreToControl) {
        self.controls.on_core(fact);
        self.closing.machine.on_core(fact);
    }
}

impl<E: Storage> ControlThread<E> {
    /// Takes what came in at the admin socket.
    pub(crate) fn answer_admin<'a, C>(
        &mut self,
        sources: &mut Sources<C>,
        polled: impl IntoIterator<Item = &'a Polled>,
        now: Nanos,
    ) {
        for event in polled {
            match event.token() {
                ADMIN => sources.accept_admin(),
                token if token.0 >= FIRST_TOKEN => {
                    let answer = |peer: &Peer, order: &str| self.answer(peer, order, now);
                    sources.admin.ready(token, answer);
                }
                _ => {}
            }
        }
    }

    /// Answers one line with one of JSON. What may change something is written down, with who wanted it and what came of it.
    fn answer(&mut self, peer: &Peer, order: &str, now: Nanos) -> String {
        let (to_the_leader, order) =
            order.strip_prefix("lead ").map_or((false, order), |order| (true, order));
        let (word, rest) = order.split_once(' ').unwrap_or((order, ""));
        let Some((_, needed)) = ORDERS.iter().find(|(name, _)| *name == word) else {
            let known: Vec<_> = ORDERS.iter().map(|(name, _)| *name).collect();
            let error = format!("unknown order {word:?}; there are {}", known.join(", "));
            return json!({"error": error}).to_string();
        };
        let loosens = word == "set" && controls_desk::loosens(self.machine.durability(), rest);
        let needed = if loosens { Role::Unsafe } else { *needed };
        let is_admin = || {
            let on = |admins: &[&str]| is_on(peer, admins);
            match word {
                "location" => self.orders.locations.is_administered(rest, on),
                "task" | "part" => self.orders.locations.may_ask(rest, on),
                _ => false,
            }
        };
        if !self.orders.access.allows(peer, needed) && !is_admin() {
            let who = peer.name();
            if let Some(line) = self.orders.access.refuse(now, &who, word, needed) {
                self.events.line(1141, &line);
            }
            let error = format!("{who} may not: {word} needs the role {needed}");
            return json!({"error": error, "refused": true}).to_string();
        }
        let who = peer.name();
        if to_the_leader && is_for_the_leader(order) && !self.machine.leads() {
            let answer = self.pass_on(&who, order, now);
            if needed != Role::View && word != "part" {
                self.events.order(&who, order, &answer);
            }
            return answer.to_string();
        }
        if word == "frame" {
            return self.ask_frame(rest, now).to_string();
        }
        if word == "stages" {
            return self.ask_stages(&who, rest, now).to_string();
        }
        if let Some(told) = self.view(word, rest, now) {
            return told.to_string();
        }
        let answer = self.obey_person(word, rest, &who, now);
        self.events.order(&who, order, &answer);
        answer.to_string()
    }

    /// What changes nothing, or nothing yet, and is not written down. None: it is another order.
    pub(crate) fn view(&mut self, word: &str, rest: &str, now: Nanos) -> Option<Value> {
        Some(match word {
            "look" | "part" => self.orders.locations.task(now, word, rest),
            "members" => self.members.json(),
            "locations" => self.orders.locations.json(now, rest),
            "tasks" => self.orders.locations.tasks.json(rest),
            "status" => self.status(now),
            "relayed" => self.orders.relays.answer(now, rest),
            _ => return None,
        })
    }

    pub(crate) fn obey_person(&mut self, word: &str, rest: &str, who: &str, now: Nanos) -> Value {
        match word {
            "stop" if rest == "group" => self.stop_group(who, now),
            "stop" => {
                self.stop.store(true, Ordering::Release);
                json!({"stopping": true})
            }
            "snapshot" => self.snapshots.ask(),
            "member" => self.members.ask(now, rest),
            "location" => self.change_location(rest, who, now),
            "task" => self.orders.locations.task(now, word, rest),
            "set" => ControlsDesk::set(&mut self.machine, rest, who),
            "reload-keys" => self.keys.reload(&mut self.events),
            "step-down" => handed(self.machine.step_down(now)),
            "transfer" => match rest.trim().parse() {
                Ok(node) => handed(self.machine.transfer(now, NodeId(node)).map(|()| NodeId(node))),
                Err(_) => json!({"error": "transfer takes the number of a node"}),
            },
            _ => unreachable!("{word} is on the list of orders"),
        }
    }

    /// What `quorate status` shows.
    fn status(&self, now: Nanos) -> Value {
        let status = status(&self.shared, &self.machine, &self.description, &self.dropped);
        let mut status = with_outlook(status, &self.outlook, now);
        status["snapshot"] = self.snapshots.json();
        status["catch_up"] = self.lane.json(now);
        status["retention"] = self.retention.json();
        status["memory_bytes"] = resident_bytes(std::process::id()).into();
        status["disk"] = self.disk.json();
        status["events"] = self.events.json();
        status["clock"] = self.wall.json();
        status["controls"] = self.orders.controls.json();
        status["group_stop"] = self.orders.closing.json();
        status["scrub"] = self.lane.repairs.json();
        status["keys"] = self.keys.json(self.shared.words());
        self.monitor.describe(now, self.shared.words(), &mut status);
        if self.members.has_left() {
            status["standing"] = "removed".into();
        }
        status
    }
}

/// The answer to an order to hand over: whether it was begun.
fn handed(begun: Result<NodeId, TransferRefusal>) -> Value {
    match begun {
        Ok(to) => json!({"handing_to": to.0}),
        Err(refusal) => json!({"error": refusal.to_string(), "refused": true}),
    }
}

/// What `quorate status` shows.
fn status(
    shared: &Shared,
    machine: &Election,
    description: &Value,
    dropped: &ControlDropped,
) -> Value {
    let words = shared.words();
    let word = |atomic: &std::sync::atomic::AtomicU64| atomic.load(Ordering::Relaxed);
    let role = match word(&words.role) {
        1 => "follower",
        2 => "leader",
        _ => "none",
    };
    let generation = Generation::from_u64(word(&words.generation));
    let layout = Layout::parse(&SharedWords::layout()).unwrap_or_default();
    let mut status = description.clone();
    let members: Vec<_> = machine.present().map(|node| node.0).collect();
    if let Some(object) = status.as_object_mut() {
        object.insert("role".into(), role.into());
        object.insert("generation".into(), generation.to_string().into());
        object.insert("term".into(), word(&words.term).into());
        object.insert("handing_to".into(), machine.handing().map(|node| node.0).into());
        object.insert("standing".into(), standing(machine).into());
        object.insert("durability".into(), controls_desk::durability(machine.durability()));
        object.insert("sequence".into(), word(&words.applied_sequence).into());
        object.insert(
            "positions".into(),
            json!({
                "tail": word(&words.verified), "durable": word(&words.durable),
                "commit": word(&words.commit), "applied": word(&words.applied),
            }),
        );
        object.insert("state_hash".into(), format!("{:016x}", word(&words.state_hash)).into());
        object.insert("present".into(), members.into());
        object.extend(counters::describe(&layout, &words.values()));
        object.insert("control_dropped".into(), dropped.json());
    }
    status
}

/// The status with what the node sees of its group.
fn with_outlook(mut status: Value, outlook: &Outlook, now: Nanos) -> Value {
    if let Some(object) = status.as_object_mut() {
        object.insert("leader".into(), outlook.leader().map(|node| node.0).into());
        object.insert("quorum".into(), outlook.quorum().into());
        object.insert("since".into(), format!("{:.3}", outlook.since()).into());
        object.insert("since_ms".into(), outlook.lasts_ms(now).into());
        object.insert("last_transfer".into(), outlook.last_transfer().into());
        let divergence = outlook
            .divergence()
            .map(|event| json!({"code": format!("Q-{}", event.code()), "text": event.to_string()}));
        if divergence.is_some() {
            // The node hears the leader, but replicates nothing.
            object.insert("role".into(), "none".into());
            object.insert("standing".into(), "diverged".into());
        }
        object.insert("diverged".into(), divergence.into());
    }
    status
}

/// What this node's word is worth, in words.
fn standing(machine: &Election) -> &'static str {
    match machine.standing() {
        _ if !machine.is_voter() => "observer",
        Standing::Clean => "voter",
        Standing::Provisional => "provisional",
        Standing::Stateless => "stateless",
    }
}
