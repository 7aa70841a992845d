//! A typed node program for the tests of `trace`. It declares its ids unless `UNDECLARED` is set.

use std::net::Ipv4Addr;

use quorate::service::IdFields;
use quorate::typed::prelude::*;

#[derive(Serialize, Deserialize)]
enum Command {
    Offer { token: u64, price: f64 },
    Amend { previous: u64, price: f64 },
    Take { maker: u64, host: Ipv4Addr },
    Counter { maker: u64, token: u64 },
    Book { token: u64, lots: u64 },
    Expire { which: u64 },
}

#[derive(Serialize, Deserialize)]
struct Booked {
    token: u64,
}

#[derive(Serialize, Deserialize)]
struct Done {
    deal: u64,
}

const TAKEN: TypedStream<Done> = TypedStream::public("taken");
const BOOKED: TypedStream<Booked> = TypedStream::public("booked");

state! {
    struct Deals {
        count: Cell<u64>,
    }
}

impl Machine for Deals {
    const NAME: &'static str = "deals";
    type Command = Command;
    type Reply = Done;
    type Error = ();
    type Query = ();
    type Answer = ();
    type Event = Booked;

    fn declare(types: &mut Types) {
        TAKEN.declare(types);
        BOOKED.declare(types);
    }

    fn id_fields() -> Option<&'static [IdFields]> {
        const IDS: &[IdFields] =
            &[IdFields::Global(&["deal", "maker"]), IdFields::PerSender(&["token", "previous"])];
        std::env::var_os("UNDECLARED").is_none().then_some(IDS)
    }

    fn apply(&mut self, cx: &mut Cx<'_, Self>, command: Command) -> Result<Done, ()> {
        if let Command::Take { .. } = command {
            TAKEN.publish(cx, &Done { deal: 9000 + *self.count.get() });
        }
        if let Command::Book { token, .. } | Command::Expire { which: token } = command {
            cx.emit(&Booked { token });
            BOOKED.publish(cx, &Booked { token });
        }
        self.count.update(|count| *count += 1);
        Ok(Done { deal: 9000 + *self.count.get() })
    }

    fn query(&self, (): ()) {}
}

fn main() -> std::process::ExitCode {
    quorate::main(Deals::default)
}
