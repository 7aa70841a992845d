//! Clients of a location: each asks the side that it believes in charge, and is told where to go if that is the other one.

use super::token::Side;

/// What a side does for a client that wants something of a module.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Reception {
    /// It has the module do it: it is in charge.
    Here,
    /// It asks the other side for the client.
    PassOn,
    /// It says where the other side is.
    Point,
    /// It says that it cannot ask the other side, and where that was.
    Offline,
}

impl Reception {
    /// By whether this side is in charge, whether it can ask the other one, and whether the client wants it to.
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

/// Why a side did not do what a client wanted. Nothing was done.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Refused {
    /// The client cannot reach it.
    Unreachable,
    /// It pointed to the other side.
    Pointed,
    /// It is not in charge, and cannot ask the other side.
    Offline,
}

/// What a client does next.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Step {
    /// Ask whom [`Route::whom`] names.
    Ask,
    /// The same after a pause: the sides are just handing over.
    AskAgain,
    /// Nobody who is in charge can be asked.
    GiveUp,
}

/// The way of one request: from the side that was right last, to where it is pointed.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Route {
    whom: Side,
    pass_on: bool,
    /// The client wants it passed on wherever it is asked.
    always: bool,
    /// What the edge and the group have said since the last pause.
    heard: [Option<Refused>; 2],
}

impl Route {
    /// One that begins there. `pass_on`: whoever is asked is to ask the other side, if that is in charge.
    #[must_use]
    pub const fn new(first: Side, pass_on: bool) -> Self {
        Self { whom: first, pass_on, always: pass_on, heard: [None; 2] }
    }

    /// Who is asked now, and whether it is to pass on what it cannot do.
    #[must_use]
    pub const fn whom(&self) -> (Side, bool) {
        (self.whom, self.pass_on)
    }

    /// That side did nothing.
    pub fn refused(&mut self, why: Refused) -> Step {
        let other = self.whom.other();
        self.heard[self.whom as usize] = Some(why);
        let Some(said) = self.heard[other as usize] else {
            self.whom = other;
            return Step::Ask;
        };
        match (why, said) {
            // One says that the other is in charge, whom the client cannot reach: that one can.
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

    /// What a client meets: who is in charge, whether the sides reach each other, and whether it reaches each of them.
    #[derive(Clone, Copy, Debug)]
    struct World {
        in_charge: Option<Side>,
        linked: bool,
        reaches: [bool; 2],
    }

    /// Whom a client asked, and who did it in the end; None: nobody, and it knows.
    fn go(world: World, first: Side, pass_on: bool) -> (Vec<(Side, bool)>, Option<Side>) {
        let mut route = Route::new(first, pass_on);
        let mut asked = Vec::new();
        loop {
            let (whom, pass_on) = route.whom();
            asked.push((whom, pass_on));
            assert!(asked.len() <= 4, "{world:?}: {asked:?}");
            let refused = if world.reaches[whom as usize] {
                match Reception::of(world.in_charge == Some(whom), world.linked, pass_on) {
                    Reception::Here => return (asked, Some(whom)),
                    Reception::PassOn if world.in_charge.is_some() => {
                        return (asked, Some(whom.other()));
                    }
                    // Nobody has it for a moment.
                    Reception::PassOn | Reception::Point => Refused::Pointed,
                    Reception::Offline => Refused::Offline,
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
    fn whoever_is_in_charge_does_it_if_there_is_any_way_to_him() {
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
    fn a_client_at_the_wrong_side_goes_where_it_is_pointed_or_is_passed_on() {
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
    fn while_the_sides_hand_over_it_is_asked_again_and_else_given_up() {
        let mut route = Route::new(Side::Edge, false);
        assert_eq!(route.refused(Refused::Pointed), Step::Ask);
        assert_eq!(route.refused(Refused::Pointed), Step::AskAgain);
        assert_eq!(route.refused(Refused::Offline), Step::Ask, "a new round");
        assert_eq!(route.refused(Refused::Unreachable), Step::GiveUp);
    }
}
