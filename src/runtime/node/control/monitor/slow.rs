//! Names the commands and queries that keep the core from its other work.

use std::sync::Arc;

use crate::node::answer::answer;
use crate::node::threads::service_watch::{Query, ServiceWatch, Slow};
use crate::node::threads::slow_batches::BatchWriter;
use quorate_admin::status::{SlowRequest, SlowRequests};
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_admin::telemetry::liveness::{STALL_NS, core_age_ns};
use quorate_base::link::SharedWords;
use quorate_base::types::{Nanos, Sequence};
use quorate_control::monitor::stall::CoreSample;
use quorate_machine::typed::Schema;
use quorate_replica::apply::batch::Step;

pub(crate) struct SlowMonitor {
    pub(crate) watch: Arc<ServiceWatch>,
    batches: BatchWriter,
    /// The variants of a typed service's query.
    queries: Vec<String>,
    /// The entry that was last seen being applied, and since when.
    applying: Option<(Sequence, Nanos)>,
    /// The last entry that was seen twice. The core times several entries together.
    lingered: Option<Sequence>,
    /// The start of the request that was reported while it ran.
    reported: Option<Nanos>,
    report_at: Nanos,
    status: SlowRequests,
}

impl SlowMonitor {
    /// `schema` is the service's in JSON, or empty.
    pub(crate) fn new(watch: Arc<ServiceWatch>, batches: BatchWriter, schema: &[u8]) -> Self {
        let queries = Schema::from_json(schema).map(|it| it.query_names()).unwrap_or_default();
        let (report_at, status) = (Nanos(0), SlowRequests::default());
        Self {
            watch,
            batches,
            queries,
            applying: None,
            lingered: None,
            reported: None,
            report_at,
            status,
        }
    }

    /// Looks at the core, and reports what was slow.
    pub(crate) fn sample(
        &mut self,
        now: Nanos,
        words: &SharedWords,
        events: &mut EventSink,
    ) -> CoreSample {
        self.batches.poll(now);
        while let Some(slow) = self.watch.next_slow() {
            let request = match slow {
                Slow::Query(query, ns) => self.of_query(query, ns),
                Slow::Entries(step) => self.of_entries(step),
            };
            self.status.count += 1;
            self.report(now, request, events);
        }
        let (entry, query) = (self.watch.entry(), self.watch.query());
        let same = self.applying.filter(|(seen, _)| Some(*seen) == entry);
        self.lingered = same.map(|(entry, _)| entry).or(self.lingered);
        self.applying = same.or(entry.map(|entry| (entry, now)));

        let since = query.map(|(_, since)| since).or(self.applying.map(|(_, since)| since));
        if let Some(since) = since.filter(|since| now.since(*since) >= STALL_NS)
            && self.reported.replace(since) != Some(since)
        {
            let (ns, entry) = (now.since(since), entry.unwrap_or_default());
            let mut request = match query {
                Some((query, _)) => self.of_query(query, ns),
                None => self.of_entries(Step { first: entry, last: entry, ns }),
            };
            request.is_running = true;
            self.report(now, request, events);
        }
        CoreSample {
            cycle_ns: core_age_ns(words, now).unwrap_or(0),
            query: query.map(|(query, since)| (query.id, now.since(since))),
        }
    }

    fn of_query(&self, Query { id, head }: Query, ns: u64) -> SlowRequest {
        // The encoding starts with the number of the variant, which has one byte up to 127.
        let name = self.queries.get(usize::from(head[0])).filter(|_| head[0] < 128).cloned();
        answer!(SlowRequest {
            kind: "query".to_owned(),
            name: name.unwrap_or_else(|| format!("0x{}", hex::encode(head))),
            session: (!id.is_local).then_some(id.asker),
            duration_ms: ns / Nanos::MILLISECOND,
            is_running: false,
        })
    }

    fn of_entries(&self, Step { first, last, ns }: Step) -> SlowRequest {
        let only = self.lingered.filter(|entry| (first..=last).contains(entry));
        let name = match only.or((first == last).then_some(first)) {
            Some(entry) => entry.to_string(),
            None => format!("{first} to {last}"),
        };
        let (kind, duration_ms) = ("entry".to_owned(), ns / Nanos::MILLISECOND);
        answer!(SlowRequest { kind, name, session: None, duration_ms, is_running: false })
    }

    fn report(&mut self, now: Nanos, request: SlowRequest, events: &mut EventSink) {
        if now >= self.report_at || request.is_running {
            self.report_at = now.plus(Nanos::SECOND);
            let SlowRequest { kind, name, session, duration_ms, is_running, .. } = &request;
            events.slow_request(kind, name, *session, *duration_ms, *is_running);
        }
        self.status.last = Some(request);
    }

    pub(crate) fn status(&self) -> SlowRequests {
        self.status.clone()
    }
}
