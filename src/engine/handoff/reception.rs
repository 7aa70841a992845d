//! Routes client requests. A client asks the side that it believes owns the location, and is
//! redirected if the other side does.

use super::token::Side;

/// How a side handles a client's request for a module.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Routing {
    /// Execute it here, because this side owns the location.
    Here,
    /// Forward it to the other side.
    PassOn,
    /// Redirect the client to the other side.
    Point,
    /// Reply that the other side is unreachable, with its last address.
    Offline,
}

impl Routing {
    /// Chooses from whether this side is the owner, is connected to the other, and was asked to forward.
    #[must_use]
    pub const fn of(in_charge: bool, linked: bool, pass_on: bool) -> Self {
        match (in_charge, linked, pass_on) {
            (true, _, _) => Self::Here,
            (false, true, true) => Self::PassOn,
            (false, true, false) => Self::Point,
            (false, false, _) => Self::Offline,
        }
    }
}

/// Why a side did not execute a client's request.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Refused {
    /// The client cannot reach it.
    Unreachable,
    /// It redirected the client to the other side.
    Pointed,
    /// It is not the owner and cannot reach the other side.
    Offline,
}

/// What a client does next.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Step {
    /// Send the request to the side that [`Route::whom`] names.
    Ask,
    /// Send the request again after a pause, because a handoff is in progress.
    AskAgain,
    /// No owner is reachable.
    GiveUp,
}

/// The routing state of one request. It starts at the last known owner and follows redirects.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Route {
    whom: Side,
    pass_on: bool,
    /// The client always asks for forwarding.
    always: bool,
    /// The replies of the edge and the cluster since the last pause.
    heard: [Option<Refused>; 2],
}

impl Route {
    /// A route that starts at `first`. With `pass_on`, a side that is not the owner forwards the request.
    #[must_use]
    pub const fn new(first: Side, pass_on: bool) -> Self {
        Self { whom: first, pass_on, always: pass_on, heard: [None; 2] }
    }

    /// The side to ask next, and whether it should forward the request.
    #[must_use]
    pub const fn whom(&self) -> (Side, bool) {
        (self.whom, self.pass_on)
    }

    /// Records that the side did not execute the request, and returns the next step.
    pub fn refused(&mut self, why: Refused) -> Step {
        let other = self.whom.other();
        self.heard[self.whom as usize] = Some(why);
        let Some(said) = self.heard[other as usize] else {
            self.whom = other;
            return Step::Ask;
        };
        match (why, said) {
            // The client cannot reach the owner, so ask the side that redirected it to forward.
            (Refused::Unreachable, Refused::Pointed) if !self.pass_on => {
                (self.whom, self.pass_on) = (other, true);
                Step::Ask
            }
            (Refused::Pointed, Refused::Unreachable) if !self.pass_on => {
                self.pass_on = true;
                Step::Ask
            }
            (Refused::Pointed, _) | (_, Refused::Pointed) => {
                (self.heard, self.pass_on) = ([None; 2], self.always);
                Step::AskAgain
            }
            _ => Step::GiveUp,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The owner, whether the sides are connected, and whether the client reaches each of them.
    #[derive(Clone, Copy, Debug)]
    struct World {
        in_charge: Option<Side>,
        linked: bool,
        reaches: [bool; 2],
    }

    /// Returns the sides that the client asked, and the side that executed the request, if any.
    fn go(world: World, first: Side, pass_on: bool) -> (Vec<(Side, bool)>, Option<Side>) {
        let mut route = Route::new(first, pass_on);
        let mut asked = Vec::new();
        loop {
            let (whom, pass_on) = route.whom();
            asked.push((whom, pass_on));
            assert!(asked.len() <= 4, "{world:?}: {asked:?}");
            let refused = if world.reaches[whom as usize] {
                match Routing::of(world.in_charge == Some(whom), world.linked, pass_on) {
                    Routing::Here => return (asked, Some(whom)),
                    Routing::PassOn if world.in_charge.is_some() => {
                        return (asked, Some(whom.other()));
                    }
                    // During a handoff there is no owner.
                    Routing::PassOn | Routing::Point => Refused::Pointed,
                    Routing::Offline => Refused::Offline,
                }
            } else {
                Refused::Unreachable
            };
            match route.refused(refused) {
                Step::Ask => {}
                Step::AskAgain | Step::GiveUp => return (asked, None),
            }
        }
    }

    #[test]
    fn request_reaches_the_owner_whenever_a_path_exists() {
        let sides = [Side::Edge, Side::Master];
        for bits in 0..32 {
            let bit = |at: u32| bits >> at & 1 == 1;
            let world = World {
                in_charge: Some(sides[usize::from(bit(0))]),
                linked: bit(1),
                reaches: [bit(2), bit(3)],
            };
            for first in sides {
                let (asked, done) = go(world, first, bit(4));
                let there = world.reaches[world.in_charge.unwrap() as usize];
                let is_way = there || world.linked && world.reaches.contains(&true);
                assert_eq!(done, world.in_charge.filter(|_| is_way), "{world:?}: {asked:?}");
            }
        }
    }

    #[test]
    fn request_at_the_wrong_side_is_redirected_or_forwarded() {
        let world = World { in_charge: Some(Side::Master), linked: true, reaches: [true, true] };
        let (asked, _) = go(world, Side::Edge, false);
        assert_eq!(asked, [(Side::Edge, false), (Side::Master, false)]);
        assert_eq!(go(world, Side::Edge, true).0, [(Side::Edge, true)]);
        let cut_off = World { reaches: [true, false], ..world };
        let (asked, _) = go(cut_off, Side::Edge, false);
        assert_eq!(asked, [(Side::Edge, false), (Side::Master, false), (Side::Edge, true)]);
        let (asked, _) = go(cut_off, Side::Master, false);
        assert_eq!(asked, [(Side::Master, false), (Side::Edge, false), (Side::Edge, true)]);
    }

    #[test]
    fn client_retries_during_a_handoff_and_otherwise_gives_up() {
        let mut route = Route::new(Side::Edge, false);
        assert_eq!(route.refused(Refused::Pointed), Step::Ask);
        assert_eq!(route.refused(Refused::Pointed), Step::AskAgain);
        assert_eq!(route.refused(Refused::Offline), Step::Ask, "a new round");
        assert_eq!(route.refused(Refused::Unreachable), Step::GiveUp);
    }
}
