//! A service that asks an outside system. A request emits an event, and the event's handler answers
//! with a command. The "bank" is the file named by `CREDIT_LIMIT_FILE`, which holds one number.

use std::error::Error;

use quorate::events::EventKey;
use quorate::typed::prelude::*;
use quorate::{Client, Program};

#[derive(Serialize, Deserialize)]
enum Command {
    Request { id: u64, amount: u64 },
    Decide { id: u64, granted: bool },
}

state! {
    struct Credit {
        decisions: Map<u64, bool>,
    }
}

impl Machine for Credit {
    const NAME: &'static str = "credit";
    type Command = Command;
    type Reply = ();
    type Error = ();
    type Query = u64;
    type Answer = Option<bool>;
    type Event = (u64, u64);

    fn declare(types: &mut Types) {
        types.stream::<(u64, bool)>("decided");
    }

    fn apply(&mut self, cx: &mut Cx<'_, Self>, command: Command) -> Result<(), ()> {
        match command {
            Command::Request { id, amount } => cx.emit(&(id, amount)),
            // An event can be handled twice, so the first decision stands.
            Command::Decide { id, .. } if self.decisions.get(&id).is_some() => {}
            Command::Decide { id, granted } => {
                self.decisions.insert(id, granted);
                cx.publish(StreamName::public("decided"), &(id, granted));
            }
        }
        Ok(())
    }

    fn query(&self, id: u64) -> Option<bool> {
        self.decisions.get(&id).copied()
    }
}

fn ask_bank(
    key: EventKey,
    (id, amount): (u64, u64),
    client: &Client<Credit>,
) -> Result<(), Box<dyn Error>> {
    // A real bank would get the key, and drop a request that it has seen before.
    eprintln!("asking the bank with the key {key}");
    let limit: u64 =
        std::fs::read_to_string(std::env::var("CREDIT_LIMIT_FILE")?)?.trim().parse()?;
    Ok(client.execute(&Command::Decide { id, granted: amount <= limit }).wait()?)
}

fn main() -> std::process::ExitCode {
    Program::new(Credit::default).version("1.2.0").on_keyed_event(ask_bank).main()
}
