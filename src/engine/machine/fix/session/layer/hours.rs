//! Holds a counterparty to its schedule by cluster time, so that no gateway's clock or delay matters.

use serde::{Deserialize, Serialize};

use crate::fix::input::Policy;
use crate::fix::record::{Instruction, Stored};
use crate::fix::schedule::{Period, Schedule};
use crate::fix::session::turn::Turn;
use crate::fix::session::{Application, BusinessReject, Party, publish};
use crate::fix::terms::Terms;
use crate::fix::value::{Buffer, to_buffer};
use crate::fix::{Message, Outgoing, tag};
use quorate_base::types::Timestamp;

pub(in crate::fix::session) const CLOSED: &str = "The session is closed";
const STALE: &str = "The message was first sent before the session opened";

/// Unlike the terms, this stays after the Logon of an older gateway, which is then bound by it too.
#[derive(Clone, Serialize, Deserialize)]
pub(in crate::fix::session) struct Hours {
    schedule: Schedule,
    /// The period of the last accepted Logon. Its connection cannot continue into a later one.
    period: Period,
    /// When that Logon was accepted or its schedule was amended.
    since: Timestamp,
}

impl<A: Application> Turn<'_, '_, A> {
    fn hours(&mut self) -> Option<&Hours> {
        self.service.sessions().hours.get(&self.name)
    }

    /// Returns why a Logon cannot be accepted at this time.
    pub(in crate::fix::session) fn refusal_by_schedule(
        &mut self,
        terms: Option<&Terms>,
    ) -> Option<Buffer> {
        let now = self.cx.time;
        let schedule = match terms {
            Some(terms) => &terms.schedule,
            None => &self.hours()?.schedule,
        };
        let opens_at = schedule.period_at(now).err()?;
        Some(to_buffer((CLOSED, opens_at.map(|time| (" until ", (time, " UTC"))))))
    }

    /// Refuses a Logon that an engine may repeat for hours.
    ///
    /// QuickFIX counts any Logout as the message that it expects next, so each would make it skip a
    /// waiting report. Engines count no other message before a Logon, and resends ignore number 0.
    pub(in crate::fix::session) fn turn_away(&mut self, text: &[u8]) {
        if self.service.sessions().unconfirmed.is_settled(self.name) {
            return self.abort(text);
        }
        let mut news = Outgoing::new("B");
        news.field(tag::HEADLINE, "Logon refused").field(tag::LINES_OF_TEXT, 1);
        let record = to_buffer(Stored::encode(news.field(tag::TEXT, text), 0, self.cx.time));
        publish(self.cx, self.name, &record);
        self.close(text);
    }

    /// Makes a reset due if it was configured, and its time has passed, since the last Logon.
    pub(in crate::fix::session) fn catch_up_on_resets(
        &mut self,
        party: &mut Party,
        terms: Option<&Terms>,
    ) {
        let now = self.cx.time;
        let (Some(terms), Some(hours)) = (terms, self.hours()) else { return };
        if hours.schedule.reset_rule != terms.schedule.reset_rule && party.received > 0 {
            let since = hours.since.max(party.unconfirmed_reset.unwrap_or(hours.since));
            let passed = terms.policy.resets.into_iter().flatten().rfind(|&due| due <= now);
            party.reset_at = passed.filter(|&due| due > since).or(party.reset_at);
        }
    }

    /// Starts the period of an accepted Logon.
    pub(in crate::fix::session) fn start_period(&mut self, terms: Option<&Terms>) {
        let new = terms.map(|terms| terms.schedule.clone());
        if let Some(schedule) = new.or_else(|| self.hours().map(|hours| hours.schedule.clone())) {
            self.keep(schedule, None);
        }
    }

    fn keep(&mut self, schedule: Schedule, opened_at: Option<Timestamp>) {
        let since = self.cx.time;
        let ended = Period { opens_at: since, closes_at: since };
        let mut period = schedule.period_at(since).unwrap_or(ended);
        period.opens_at = opened_at.unwrap_or(period.opens_at);
        self.service.sessions().hours.insert(self.name, Hours { schedule, period, since });
    }

    /// Applies changed settings to the current connection.
    pub(in crate::fix::session) fn amend(&mut self, policy: &Policy, schedule: &Schedule) {
        let (now, opened_at) = (self.cx.time, self.hours().map(|hours| hours.period.opens_at));
        self.service.sessions().terms.update(&self.name, |terms| {
            (terms.policy, terms.schedule) = (*policy, schedule.clone());
        });
        self.keep(schedule.clone(), opened_at);
        self.update(|party| {
            party.reset_at = policy.resets.into_iter().flatten().find(|&due| due > now);
            if let Some(connection) = &mut party.connection {
                connection.cancels_orders = policy.cancel_on_disconnect;
                connection.resets_on_logon = policy.reset_on_logon;
            }
        });
        if self.is_closed() {
            return self.log_out(CLOSED);
        }
        let reset_at = self.next_due();
        self.instruct(Instruction::Open { reset_at });
    }

    /// Returns when the gateway must send `CheckSchedule`: at the next reset or closing time.
    pub(in crate::fix::session) fn next_due(&mut self) -> Option<Timestamp> {
        let closes_at = self.hours().map(|hours| hours.period.closes_at);
        let closes_at = closes_at.filter(|&time| time != Period::ALWAYS.closes_at);
        closes_at.into_iter().chain(self.party().reset_at).min()
    }

    /// Whether the period of the current connection has ended.
    pub(in crate::fix::session) fn is_closed(&mut self) -> bool {
        let now = self.cx.time;
        self.hours().is_some_and(|hours| hours.period.closes_at <= now)
    }

    /// Returns the text of the Logout at a reset.
    pub(in crate::fix::session) fn reset_text(&mut self) -> &'static str {
        if self.hours().is_some_and(|hours| hours.schedule.resets_weekly) {
            "Weekly reset of sequence numbers"
        } else {
            "Daily reset of sequence numbers"
        }
    }

    /// Refuses an application message outside the period. That includes one that an engine has kept
    /// while the session was closed, and resends after its next Logon.
    pub(in crate::fix::session) fn check_hours(
        &mut self,
        message: Message<'_>,
    ) -> Result<(), BusinessReject> {
        let Some(period) = self.hours().map(|hours| hours.period) else { return Ok(()) };
        if period.closes_at <= self.cx.time {
            Err(BusinessReject::new(4, CLOSED))
        } else if period.opens_at > Period::ALWAYS.opens_at
            && message.time(tag::ORIG_SENDING_TIME).is_some_and(|sent| sent < period.opens_at)
        {
            Err(BusinessReject::new(4, STALE))
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fix;
    use crate::fix::input::{Input, Request};
    use crate::fix::{Dictionary, Sessions};
    use crate::service::IdentityName;
    use crate::service::fix_acceptor::{Action, Ending, Operation, Ticket, Who};
    use crate::testing::Harness;
    use crate::typed::{Cell, Cx, Machine};
    use quorate_base::types::{Nanos, SessionId};

    crate::state! {
        struct Desk {
            sessions: Sessions,
            orders: Cell<u32>,
            cancellations: Cell<u32>,
        }
    }

    impl Machine for Desk {
        const NAME: &'static str = "desk";
        type Command = Input;
        type Reply = ();
        type Error = ();
        type Query = ();
        type Answer = ();
        type Event = ();

        fn apply(&mut self, cx: &mut Cx<'_, Self>, input: Input) -> Result<(), ()> {
            fix::apply(self, cx, &input);
            Ok(())
        }

        fn query(&self, (): ()) {}
    }

    impl Application for Desk {
        fn command(input: Input) -> Input {
            input
        }

        fn sessions(&mut self) -> &mut Sessions {
            &mut self.sessions
        }

        fn message(
            &mut self,
            cx: &mut Cx<'_, Self>,
            from: IdentityName,
            _: Message<'_>,
        ) -> Result<(), BusinessReject> {
            self.orders.update(|count| *count += 1);
            self.sessions.send(cx, from, &Outgoing::new("8"));
            Ok(())
        }

        fn cancel_orders(&mut self, _: &mut Cx<'_, Self>, _: IdentityName) {
            self.cancellations.update(|count| *count += 1);
        }
    }

    const LOGON: &str = "98=0|108=0|";
    const ORDER: &str = "11=a|55=A|54=1|60=20300101-00:00:00|38=1|40=2|44=1|";

    /// The harness starts at hour 0, which is midnight on 1 January 2030.
    fn hour(hour: u64) -> Timestamp {
        Timestamp((1_893_456_000 + hour * 3600) * Nanos::SECOND)
    }

    fn open(hours: &[(u64, u64)]) -> Terms {
        let period =
            |&(from, to): &(u64, u64)| Period { opens_at: hour(from), closes_at: hour(to) };
        let periods = Some(hours.iter().map(period).collect());
        Terms { schedule: Schedule { periods, ..Schedule::default() }, ..Terms::default() }
    }

    fn reset_at(hours: [u64; 4]) -> Terms {
        let policy = Policy { resets: hours.map(|at| Some(hour(at))), ..Policy::default() };
        let reset_rule = hours[0].to_string();
        let schedule = Schedule { reset_rule, resets_weekly: true, periods: None };
        Terms { policy, schedule, ..Terms::default() }
    }

    struct Alice {
        desk: Harness<Desk>,
        dictionary: Dictionary,
        connection: SessionId,
    }

    impl Alice {
        fn new() -> Self {
            let xml = include_str!("../../../../../../tools/examples/exchange/fix.xml");
            let (desk, dictionary) =
                (Harness::new(Desk::default()), Dictionary::parse(xml).unwrap());
            Self { desk, dictionary, connection: SessionId(0) }
        }

        fn at(&mut self, time: u64) -> &mut Self {
            self.desk.advance_to(hour(time)).unwrap();
            self
        }

        fn message(&self, kind: &str, number: u64, fields: &str) -> fix::input::Received {
            let header = format!("35={kind}|34={number}|49=ALICE|52=20300105-00:00:00|56=VENUE|");
            let body = (header + fields).replace('|', "\x01");
            self.dictionary.validate(body.as_bytes()).unwrap().0
        }

        /// Returns the records that the request publishes.
        fn request(&mut self, request: Request) -> String {
            let (before, input) =
                (self.desk.messages().len(), Input { request, transmitted: u64::MAX });
            self.desk.execute(self.connection, &input).unwrap();
            let records = self.desk.messages()[before..].iter();
            records.filter_map(|it| fix::message_text(&it.bytes)).collect::<Vec<_>>().join("\n")
        }

        fn send(&mut self, kind: &str, number: u64, fields: &str) -> String {
            self.request(Request::Message(self.message(kind, number, fields)))
        }

        /// Without terms, it is the Logon of an older gateway.
        fn log_on(&mut self, number: u64, terms: Option<&Terms>) -> String {
            self.connection = self.desk.open(Some("alice"));
            let logon = self.message("A", number, LOGON);
            self.request(match terms {
                Some(terms) => Request::Open(logon, terms.clone()),
                None => Request::Logon(logon, Policy::default()),
            })
        }

        fn amend(&mut self, terms: &Terms) -> String {
            self.request(Request::Amend(terms.policy, terms.schedule.clone()))
        }

        fn next_inbound(&self) -> u64 {
            self.desk.state().sessions.next_inbound("alice".parse().unwrap())
        }

        fn orders(&self) -> u32 {
            *self.desk.state().orders.get()
        }
    }

    #[track_caller]
    fn assert_has(records: &str, wanted: &str) {
        assert!(records.contains(wanted), "{records} lacks {wanted}");
    }

    #[test]
    fn order_that_arrives_after_closing_time_is_not_applied() {
        let terms = open(&[(0, 17), (32, 41)]);
        // At hour 33 the session is open again, but not for a gateway that has stalled until then.
        for late in [17, 33] {
            let mut alice = Alice::new();
            assert_has(&alice.log_on(1, Some(&terms)), &hour(17).0.to_string());
            assert_has(&alice.at(16).send("D", 2, ORDER), "35=8");
            assert_has(&alice.at(late).send("D", 3, ORDER), "58=The session is closed");
            alice.send("D", 4, ORDER);
            assert_eq!(alice.orders(), 1);
        }
    }

    #[test]
    fn order_that_an_engine_kept_overnight_is_rejected() {
        let (mut alice, terms) = (Alice::new(), open(&[(0, 17), (32, 41)]));
        alice.log_on(1, Some(&terms));
        alice.request(Request::Disconnect);
        assert_has(&alice.at(33).log_on(4, Some(&terms)), "35=2");
        assert_has(&alice.send("D", 2, &format!("43=Y|122=20300101-18:00:00|{ORDER}")), STALE);
        assert_has(&alice.send("D", 3, &format!("43=Y|122=20300102-08:00:00|{ORDER}")), "35=8");
        assert_eq!((alice.orders(), alice.next_inbound()), (1, 5));
    }

    #[test]
    fn logon_in_a_closed_period_is_refused_at_every_gateway() {
        let (mut alice, terms) = (Alice::new(), open(&[(0, 17), (32, 41)]));
        alice.log_on(1, Some(&terms));
        alice.request(Request::Disconnect);
        for terms in [Some(&terms), None] {
            let records = alice.at(20).log_on(2, terms);
            assert_has(&records, "The session is closed until 20300102-08:00:00");
            assert!(!records.contains("35=A"), "{records}");
            alice.request(Request::Disconnect);
            assert_eq!(alice.next_inbound(), 2);
        }
        assert_has(&alice.at(32).log_on(2, None), "35=A");
        assert_has(&alice.at(41).send("D", 3, ORDER), "58=The session is closed");
        assert_eq!(alice.orders(), 0);
    }

    #[test]
    fn refusal_has_no_number_while_a_report_waits() {
        let (mut alice, terms) = (Alice::new(), open(&[(0, 17), (32, 41)]));
        alice.log_on(1, Some(&terms));
        assert_has(&alice.send("D", 2, ORDER), "35=8|34=2");
        alice.request(Request::Disconnect);
        for number in 3..6 {
            let records = alice.at(20).log_on(number, Some(&terms));
            assert_has(&records, "35=B|34=0");
            assert_has(&records, "58=The session is closed until");
            assert!(!records.contains("35=5"), "{records}");
        }
        assert_has(&alice.at(32).log_on(3, Some(&terms)), "35=A|34=3");
    }

    #[test]
    fn amendment_moves_closing_time_and_cancels_nothing() {
        let (mut alice, mut terms) = (Alice::new(), open(&[(0, 30)]));
        alice.log_on(1, Some(&open(&[(0, 17)])));
        terms.policy.cancel_on_disconnect = true;
        assert_has(&alice.amend(&terms), &hour(30).0.to_string());
        assert_has(&alice.at(20).send("D", 2, ORDER), "35=8");
        assert_eq!(*alice.desk.state().cancellations.get(), 0);
        terms.schedule = open(&[(0, 19)]).schedule;
        assert_has(&alice.amend(&terms), "58=The session is closed");
        alice.request(Request::Disconnect);
        assert_eq!(*alice.desk.state().cancellations.get(), 1);
    }

    #[test]
    fn amendment_moves_the_reset() {
        let mut alice = Alice::new();
        alice.log_on(1, Some(&reset_at([0, 24, 48, 72])));
        alice.amend(&reset_at([0, 168, 336, 504]));
        assert_has(&alice.at(100).send("D", 2, ORDER), "35=8");
        assert_has(&alice.at(168).request(Request::CheckSchedule), "58=Weekly reset");
    }

    #[test]
    fn reset_that_was_configured_during_a_disconnection_happens() {
        for (time, number) in [(4, 3), (6, 1), (60, 1)] {
            let mut alice = Alice::new();
            alice.log_on(1, Some(&Terms::default()));
            alice.send("0", 2, "");
            alice.request(Request::Disconnect);
            let records = alice.at(time).log_on(number, Some(&reset_at([5, 29, 53, 77])));
            assert_has(&records, "35=A");
            assert_eq!(alice.next_inbound(), number + 1);
        }
    }

    #[test]
    fn operator_sees_and_changes_the_numbers_that_follow_a_reset() {
        let (mut alice, party) = (Alice::new(), "alice".parse().unwrap());
        alice.log_on(1, Some(&reset_at([0, 24, 48, 72])));
        alice.request(Request::Disconnect);
        let row = alice.at(25).desk.fix_session(party).unwrap();
        let numbers = [23, 25].map(|time| row.at(hour(time)));
        assert_eq!(numbers.map(|it| (it.next_inbound, it.next_outbound)), [(2, 2), (1, 1)]);

        let action = Action::SetNumbers { inbound: 0, outbound: 7 };
        let ticket = Ticket { id: 9, revision: 0, next_inbound: 1 };
        let operation = Operation { party, action, ticket, by: Who::new(b"ann") };
        let row = alice.desk.operate_fix_session(&operation).unwrap().at(hour(25));
        assert_eq!((row.last.1, row.next_inbound, row.next_outbound), (Ending::Done, 1, 7));
    }

    #[test]
    fn throttled_order_uses_its_number_also_behind_a_gap() {
        let mut alice = Alice::new();
        alice.log_on(1, Some(&Terms::default()));
        let mut order = alice.message("D", 3, ORDER);
        order.mark_throttled();
        assert_has(&alice.request(Request::Message(order)), "35=2");
        let records = alice.send("0", 2, "");
        for wanted in ["35=j", "45=3", "379=a", "58=Throttle limit exceeded"] {
            assert_has(&records, wanted);
        }
        assert_eq!((alice.orders(), alice.next_inbound()), (0, 4));
    }
}
