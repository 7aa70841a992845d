//! A typed service that keeps orders. Its messages have enums, a UUID, a time, a map and optional
//! fields, and so show what `orders schema --json-schema` and the clients make of those.

use std::collections::BTreeMap;

use quorate::typed::prelude::*;
use uuid::Uuid;

#[derive(Serialize, Deserialize, Clone, Copy)]
enum Side {
    Buy,
    SellShort,
}

#[derive(Serialize, Deserialize, Clone)]
struct Order {
    id: Uuid,
    side: Side,
    quantity: u32,
    /// A decimal number. A market order has none.
    price: Option<String>,
    expires: Timestamp,
    /// The quantity for each account.
    allocations: BTreeMap<u64, u32>,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Place(Order),
    Reduce { id: Uuid, from: u32, to: u32 },
    Ping,
}

#[derive(Serialize, Deserialize)]
enum Reply {
    Resting(Order),
    Pong { time: Timestamp, load: f64, nonce: u128, range: (i8, char) },
}

#[derive(Serialize, Deserialize, Debug)]
enum Reject {
    Exists,
    NoOrder,
    Quantity { resting: u32 },
}

const PLACED: TypedStream<Order> = TypedStream::public("placed");

state! {
    struct Orders {
        orders: Map<Uuid, Order>,
    }
}

impl Machine for Orders {
    const NAME: &'static str = "orders";
    type Command = Command;
    type Reply = Reply;
    type Error = Reject;
    type Query = Uuid;
    type Answer = Option<Order>;
    type Event = ();

    fn declare(types: &mut Types) {
        PLACED.declare(types);
    }

    fn apply(&mut self, cx: &mut Cx<'_, Self>, command: Command) -> Result<Reply, Reject> {
        let order = match command {
            Command::Place(order) if self.orders.contains_key(&order.id) => {
                return Err(Reject::Exists);
            }
            Command::Place(order) => {
                PLACED.publish(cx, &order);
                order
            }
            Command::Reduce { id, from, to } => {
                let order = self.orders.get(&id).ok_or(Reject::NoOrder)?;
                if order.quantity != from || to > from {
                    return Err(Reject::Quantity { resting: order.quantity });
                }
                Order { quantity: to, ..order.clone() }
            }
            // These are the values whose JSON is the least obvious.
            Command::Ping => {
                let (load, nonce, range) = (f64::INFINITY, u128::MAX, (i8::MIN, 'é'));
                return Ok(Reply::Pong { time: cx.time, load, nonce, range });
            }
        };
        self.orders.insert(order.id, order.clone());
        Ok(Reply::Resting(order))
    }

    fn query(&self, id: Uuid) -> Option<Order> {
        self.orders.get(&id).cloned()
    }
}

fn main() -> std::process::ExitCode {
    quorate::main(Orders::default)
}
