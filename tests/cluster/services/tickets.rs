//! A node program for the tests of `trace`. Its service has its own encoding and printer, assigns
//! ids, and prints. With `FRAGILE` set, it panics on 13 seats. `ID` chooses the id that it declares.

use std::io::{self, Read, Write};

use quorate::service::{IdFields, MessageKind, StreamName, TextForm};
use quorate::{Context, Rejection, Reply, Service};

#[derive(Clone, Default)]
struct Tickets {
    sold: u32,
}

fn number(bytes: &[u8]) -> Option<u32> {
    bytes.try_into().ok().map(u32::from_le_bytes)
}

impl TextForm for Tickets {
    fn parse(&self, _: MessageKind, line: &str) -> Result<Vec<u8>, String> {
        Ok(line.parse::<u32>().map_err(|error| error.to_string())?.to_le_bytes().to_vec())
    }
    fn describe(&self, kind: MessageKind, message: &[u8]) -> Option<String> {
        Some(match (kind, number(message)) {
            (MessageKind::Rejection(_), _) => "no \x1b[31mseats".to_owned(),
            (MessageKind::Command, Some(seats @ ..9000)) => format!("buy seats={seats}"),
            (MessageKind::Command, ticket) => format!("return ticket={}", ticket?),
            (_, ticket) => format!(r#"{{"ticket":{}}}"#, ticket?),
        })
    }
    fn id_fields(&self) -> Option<&'static [IdFields]> {
        const TICKET: &[IdFields] = &[IdFields::Global(&["ticket"])];
        std::env::var_os("ID").map(|id| if id == "ticket" { TICKET } else { &[] })
    }
    fn message_text(&self, _: StreamName, message: &[u8]) -> Option<String> {
        Some(format!("noted {}", number(message)?))
    }
}

impl Service for Tickets {
    fn name(&self) -> &'static str {
        "tickets"
    }
    fn text_form(&self) -> Option<&dyn TextForm> {
        Some(self)
    }
    fn begin(&mut self) {}
    fn keep(&mut self) {}
    fn roll_back(&mut self) {}
    fn apply(
        &mut self,
        context: &Context<'_>,
        command: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<(), Rejection> {
        let seats = number(command).filter(|seats| *seats > 0).ok_or(Rejection(7))?;
        let _ = writeln!(io::stdout(), "chatter");
        assert!(seats != 13 || std::env::var_os("FRAGILE").is_none(), "unlucky");
        if seats == 77 {
            std::thread::sleep(std::time::Duration::from_millis(30));
        }
        context.publish(StreamName::public("sales"), command)?;
        self.sold += 1;
        reply.write(&(9000 + self.sold).to_le_bytes())
    }
    fn query(&self, _: &[u8], _: &mut Reply<'_>) -> Result<(), Rejection> {
        Ok(())
    }
    fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()> {
        writer.write_all(&self.sold.to_le_bytes())
    }
    fn restore(&mut self, reader: &mut dyn Read) -> io::Result<()> {
        let mut bytes = [0; 4];
        reader.read_exact(&mut bytes)?;
        self.sold = u32::from_le_bytes(bytes);
        Ok(())
    }
    fn state_hash(&self) -> u64 {
        self.sold.into()
    }
}

fn main() -> std::process::ExitCode {
    quorate::main(Tickets::default)
}
