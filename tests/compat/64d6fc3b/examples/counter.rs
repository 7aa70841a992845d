//! A durable counter in a single embedded node. Each run adds one: `counter DIRECTORY`.

use quorate::typed::prelude::*;

state! {
    struct Counter {
        total: Cell<u64>,
    }
}

impl Machine for Counter {
    const NAME: &'static str = "counter";
    type Command = u64;
    type Reply = u64;
    type Error = String;
    type Query = ();
    type Answer = u64;
    type Event = ();

    fn apply(&mut self, _: &mut Cx<'_, Self>, amount: u64) -> Result<u64, String> {
        let total = self.total.get().checked_add(amount).ok_or("the counter would overflow")?;
        self.total.set(total);
        Ok(total)
    }

    fn query(&self, (): ()) -> u64 {
        *self.total.get()
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let directory = std::env::args().nth(1).ok_or("usage: counter DIRECTORY")?;
    let engine = quorate::Engine::open(directory, Counter::default())?;
    let config = quorate::client::ClientConfig::of(engine.settings());
    let client = quorate::Client::<Counter>::connect_with(config).wait()?;
    println!("{}", client.execute(&1).wait()?);
    Ok(client.close().wait()?)
}
