//! Passes the admin commands for calls to the core, and keeps its reports for their callers.

use std::collections::VecDeque;
use std::sync::Arc;

use quorate_admin::calls::{CallAnswer, CallPage};
use quorate_admin::protocol::{Answer, Hex, Refusal, Response};
use quorate_base::frame::controls::Who;
use quorate_base::frame::held_calls::Decision;
use quorate_base::limits::CALL_RESULT_BYTES_MAX;
use quorate_base::link::calls::{CallAction, CallChannels, CallRequest};
use quorate_base::link::{EventSender, Wake};

const REPORTS_KEPT: usize = 32;

pub(crate) struct CallHandler {
    channels: Option<CallChannels>,
    core: Arc<dyn Wake>,
    /// By ticket, newest first.
    reports: VecDeque<(u64, CallPage)>,
}

impl CallHandler {
    pub(crate) fn new(outlet: Option<&EventSender>, core: Arc<dyn Wake>) -> Self {
        let channels = outlet.map(|outlet| outlet.operator().clone());
        Self { channels, core, reports: VecDeque::new() }
    }

    pub(super) fn list(&mut self, after: u64, ticket: Hex) -> Answer {
        self.start(&CallRequest { ticket: ticket.0, action: CallAction::List { after } })
    }

    pub(super) fn decide(&mut self, decision: Decision, by: Who, ticket: Hex) -> Answer {
        self.start(&CallRequest { ticket: ticket.0, action: CallAction::Decide(decision, by) })
    }

    pub(super) fn answer(&mut self, number: u64, digits: &str, ticket: Hex) -> Answer {
        let mut command = [0; CALL_RESULT_BYTES_MAX];
        let length = digits.len() / 2;
        if command
            .get_mut(..length)
            .is_none_or(|place| hex::decode_to_slice(digits, place).is_err())
        {
            return Err(Refusal::Invalid(format!(
                "an outcome must have at most {CALL_RESULT_BYTES_MAX} bytes, in hexadecimal"
            )));
        }
        self.start(&CallRequest {
            ticket: ticket.0,
            action: CallAction::Answer { number, length, command },
        })
    }

    pub(super) fn report(&mut self, ticket: Hex) -> Response {
        self.take_reports();
        let found = self.reports.iter().find(|(known, _)| *known == ticket.0);
        Response::Calls(CallAnswer { report: found.map(|(_, page)| page.clone()) })
    }

    fn start(&mut self, request: &CallRequest) -> Answer {
        self.take_reports();
        let Some(channels) = &self.channels else {
            return Err(Refusal::declined("this service makes no calls"));
        };
        if !channels.request(request) {
            return Err(Refusal::declined("too many commands for calls wait; try again"));
        }
        self.core.wake();
        Ok(Response::Started)
    }

    fn take_reports(&mut self) {
        while let Some(report) = self.channels.as_ref().and_then(CallChannels::next_report) {
            self.reports.push_front((report.ticket, CallPage::from(&report)));
        }
        self.reports.truncate(REPORTS_KEPT);
    }
}
