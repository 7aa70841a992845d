//! The smallest service that sends orders through a dialled FIX session.

use quorate::Timestamp;
use quorate::fix::{self, BusinessReject, Message, Outgoing, tag};
use quorate::service::IdentityName;
use quorate::typed::prelude::*;

#[derive(Serialize, Deserialize)]
#[allow(clippy::large_enum_variant)]
pub(crate) enum Command {
    Fix(fix::Input),
    Send { kind: char, id: u8, original: Option<u8> },
}

state! {
    pub(crate) struct Firm {
        sessions: fix::Sessions,
        open: OrderedMap<u64, ()>,
    }
}

impl Machine for Firm {
    const NAME: &'static str = "firm";
    type Command = Command;
    type Reply = ();
    type Error = ();
    type Query = ();
    type Answer = ();
    type Event = ();

    fn apply(&mut self, cx: &mut Cx<'_, Self>, command: Command) -> Result<(), ()> {
        let venue = cx.identity().ok_or(())?;
        match command {
            Command::Fix(input) => fix::apply(self, cx, &input),
            Command::Send { kind, id, original } => {
                if kind == 'D' {
                    self.open.insert(id.into(), ());
                }
                let request = request(&kind.to_string(), id.into(), original.map(u64::from));
                self.sessions.send(cx, venue, &request);
            }
        }
        Ok(())
    }

    fn session_closed(&mut self, cx: &mut Cx<'_, Self>, _: CloseReason) {
        fix::session_closed(self, cx);
    }

    fn query(&self, (): ()) {}
}

impl fix::Application for Firm {
    fn command(input: fix::Input) -> Command {
        Command::Fix(input)
    }

    fn sessions(&mut self) -> &mut fix::Sessions {
        &mut self.sessions
    }

    fn message(
        &mut self,
        _: &mut Cx<'_, Self>,
        _: IdentityName,
        message: Message<'_>,
    ) -> Result<(), BusinessReject> {
        let id = message.number(tag::ORIG_CL_ORD_ID).or(message.number(tag::CL_ORD_ID));
        let id = id.ok_or(BusinessReject::UNSUPPORTED)?;
        if matches!(message.text(tag::ORD_STATUS), Some("2" | "4" | "8")) {
            self.open.remove(&id);
        }
        Ok(())
    }

    fn cancel_orders(&mut self, cx: &mut Cx<'_, Self>, venue: IdentityName) {
        for &id in self.open.keys() {
            self.sessions.send(cx, venue, &request("F", id + 100, Some(id)));
        }
    }

    fn open_orders(&self, _: &Cx<'_, Self>, _: IdentityName, _: Timestamp) -> Option<u64> {
        Some(self.open.len() as u64)
    }
}

fn request(kind: &str, id: u64, original: Option<u64>) -> Outgoing {
    let mut request = Outgoing::new(kind);
    request.field(tag::CL_ORD_ID, id).field(tag::ORIG_CL_ORD_ID, original);
    request
}
