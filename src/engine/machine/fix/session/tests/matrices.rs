//! The scenarios of the order state matrices in volume 4 of FIX 4.4, reduced to what decides whether
//! an order can trade. Each has the specification's reference, and follows its main path. Where a request
//! may be rejected instead, the tests add that.
//!
//! A step begins with a mark and a message type, and goes on with its `ClOrdID` and any `OrigClOrdID`.
//! An ExecutionReport then has `ExecType`, `OrdStatus` and `LeavesQty`, and an OrderCancelReject has
//! `OrdStatus`, `CxlRejResponseTo` and `CxlRejReason`. Further fields have their tags.
//!
//! | Mark | The step is |
//! |---|---|
//! | `>` | a request |
//! | `!` | a request after which the order can trade |
//! | `+` | an answer after which the order can trade |
//! | `-` | an answer after which it cannot, unless the venue later corrects a trade |

const SCENARIOS: [(&str, &str); 47] = [
    ("A.1.a", "!D X; +8 X 0 0 100; +8 X F 1 80; +8 X F 1 70; -8 X F 2 0"),
    ("A.1.b", "!D X; +8 X 0 0 100; +8 X F 1 80; -8 X 3 3 0"),
    ("B.1.a", "!D X; +8 X 0 0 100; >F Y,X; +8 Y,X 6 6 100; -8 Y,X 4 4 0"),
    ("B.1.b", "!D X; +8 X 0 0 100; >F Y,X; +8 X F 1 50; +8 Y,X 6 6 50; +8 X F 6 40; -8 Y,X 4 4 0"),
    ("B.1.c", "!D X; +8 X 0 0 100; >F Y,X; +8 Y,X 6 6 100; -8 X F 6 0; -9 Y,X 2 1 0"),
    ("B.1.d", "!D X; >F Y,X; +8 Y,X 6 6 100; +8 X 0 6 100; -8 Y,X 4 4 0"),
    ("B.1.e", "!D X; >F Y,X; +8 X 0 0 100; +8 Y,X 6 6 100; -8 Y,X 4 4 0"),
    ("B.1.f", ">F Y,X; -9 Y,X 8 1 1"),
    ("C.1.a", "!D X; +8 X 0 0 100; >G Y,X; +8 Y,X E E 100; +8 Y,X 5 0 110; +8 Y F 1 100"),
    ("C.1.b", "!D X; +8 X F 1 90; >G Y,X; +8 Y,X E E 90; +8 X F E 80; +8 Y,X 5 1 100; -8 Y F 2 0"),
    ("C.1.c", "!D X; -8 X F 2 0; !G Y,X; +8 Y,X E E 0; +8 Y,X 5 1 10; -8 Y F 2 0"),
    ("C.2.a", "!D X; +8 X F 1 90; >G Y,X; -8 X F 2 0; -9 Y,X 2 2 0"),
    ("C.3.a", "!D X; +8 X F 1 90; >G Y,X; +8 X F 1 85; +8 Y,X E E 85; +8 Y,X 5 1 65; -8 Y F 2 0"),
    ("C.3.b", "!D X; +8 X 0 0 100; >G Y,X; +8 X F 1 30; -8 Y,X 5 2 0"),
    ("C.3.c", "!D X; +8 X 0 0 100; >G Y,X; +8 X F 1 20; -8 Y,X 5 2 0"),
    (
        "D.1.a",
        "!D X; +8 X F 1 90; >G Y,X; +8 Y,X E E 90; +8 Y,X 5 1 70; >G Z,Y; +8 Z,Y E E 70; +8 Z,Y 5 1 50; -8 Z F 2 0",
    ),
    (
        "D.1.b",
        "!D X; +8 X F 1 90; >G Y,X; +9 Y,X 1 2 2; +8 X F 1 85; >G Z,X; +8 Z,X E E 85; +8 Z,X 5 1 45",
    ),
    (
        "D.1.c",
        "!D X; +8 X F 1 90; >G Y,X; +8 Y,X E E 90; +9 Y,X 1 2 2; >G Z,X; +8 Z,X E E 90; +8 Z,X 5 1 50",
    ),
    (
        "D.2.a",
        "!D X; +8 X F 1 90; >G Y,X; >G Z,Y; +8 Y,X E E 90; +8 Y,X 5 1 70; +8 Z,Y E E 70; +8 Z,Y 5 1 60; -8 Z F 2 0",
    ),
    (
        "D.2.b",
        "!D X; +8 X F 1 90; >G Y,X; >G Z,Y; +8 Y,X E E 90; +8 Z,X E E 90; +8 Y,X 5 E 70; +8 Z,Y 5 1 60; -8 Z F 2 0",
    ),
    (
        "D.2.c",
        "!D X; +8 X F 1 90; >G Y,X; >G Z,Y; +8 Y,X E E 90; +9 Y,X 1 2 2; +8 Z,X E E 90; +9 Z,X 1 2 2; +8 X F 1 30",
    ),
    (
        "D.2.d",
        "!D X; +8 X F 1 90; >G Y,X; >G Z,Y; +8 Y,X E E 90; +9 Z,X E 2 3; +8 Y,X 5 1 70; +8 Y F 1 50",
    ),
    ("E.1.a", "+8 X 0 0 100; +8 X F 1 80; -8 X F 2 0"),
    ("E.1.b", "!D X; +8 X 0 0 100; +8 X F 1 90; -8 X 4 4 0"),
    ("E.1.c", "!D X; +8 X 0 0 100; +8 X D 0 110; +8 X F 1 100; +8 X D 1 110"),
    ("E.1.d", "!D X; +8 X 0 0 100; +8 X D 0 90; -8 X F 2 0"),
    ("E.1.e", "!D X; +8 X 0 0 100; +8 X F 1 90; -8 X 4 4 0 378=9"),
    ("E.1.f", "!D X; +8 X 0 0 100 636=N; +8 X D 0 100 636=Y; +8 X F 1 90"),
    ("F.1.a", "!D X; +8 X 0 0 100; +8 X F 1 90; >D X; +8 X 8 1 90 103=6"),
    ("F.1.b", "!D X; +8 X 0 0 100; >D X 97=Y; +8 X I 0 100"),
    ("F.1.c", "!D X; -8 X 8 8 0 103=8"),
    ("G.1.a", "!D X; +8 X F 1 90; >H Y; +8 Y I 8 0 103=5"),
    ("G.1.b", "!D X; +8 X 0 0 100; >H X; +8 X I 0 100"),
    (
        "G.1.c",
        "!D X; >H X; +8 X I A 100; +8 X 0 0 100; +8 X F 1 80; >H X; +8 X I 1 80; -8 X F 2 0; >H X; -8 X I 2 0; !G Y,X; +8 Y,X E E 0; +8 Y,X 5 1 20; >H X; +8 Y,X I 1 20",
    ),
    ("H.1.a", "!D X 59=1; +8 X F 1 80; +8 X 3 3 80; +8 X D 1 80; +8 X F 1 70"),
    ("H.1.b", "!D X 59=1; +8 X F 1 80; +8 X 3 3 80; +8 X D 1 160; +8 X F 1 110; -8 X F 2 0"),
    (
        "H.1.c",
        "!D X 59=1; +8 X F 1 80; +8 X 3 3 80; +8 X D 1 80; >F Y,X; +8 Y,X 6 6 80; -8 Y,X 4 4 0",
    ),
    (
        "H.1.d",
        "!D X 59=1; +8 X F 1 80; +8 X 3 3 80; +8 X D 1 80; >G Y,X; +8 Y,X E E 80; +8 X F E 70; +8 Y,X 5 1 120",
    ),
    ("I.1.a", "!D X 59=4; +8 X 0 0 100; -8 X 4 4 0"),
    ("I.1.b", "!D X 59=3; +8 X 0 0 100; +8 X F 1 90; -8 X 4 4 0"),
    ("J.1.a", "!D X; +8 X F 1 90; -8 X F 2 0; +8 X H 1 10; +8 X G 1 10; +8 X F 1 5; -8 X F 2 0"),
    ("J.1.b", "!D X; +8 X F 1 50; >F Y,X; +8 Y,X 6 6 50; -8 Y,X 4 4 0; -8 X H 4 0; -8 X F 4 0"),
    (
        "J.1.c",
        "!D X 59=1; +8 X F 1 80; +8 X 3 3 80; +8 X D 1 80; +8 X F 1 70; +8 X G 1 75; +8 X G 1 80",
    ),
    ("J.1.d", "!D X; +8 X F 1 50; -8 X 3 3 0; -8 X G 3 0; -8 X H 3 0"),
    ("K.1.a", "!D X 18=H; +8 X 0 0 100; -8 X F 2 0"),
    ("K.1.b", "!D X 18=K; +8 X 0 0 100; -8 X 4 4 0 378=6"),
    ("L.1.a", "!D X; +8 X 0 0 100; +8 X 7 7 100; +8 X F 7 90"),
];

/// The one scenario that differs only in how the quantity is stated, and two reports that the
/// definition of `LeavesQty` allows for an order that lasts several days.
const VARIANTS: [(&str, &str); 3] = [
    ("L.1.b", "!D X 152=100; +8 X 0 0 5; +8 X F 1 3; -8 X F 2 0"),
    ("H.1.a, without a quantity", "!D X 59=1; +8 X 0 0 100; +8 X 3 3 0 59=1; +8 X D 0 100"),
    ("H.1.a, with a date", "!D X 59=6; +8 X 0 0 100; +8 X B B 0 59=6; +8 X D 0 100"),
];

#[derive(Clone, Debug)]
pub(super) struct Step {
    pub(super) is_request: bool,
    pub(super) kind: &'static str,
    pub(super) id: &'static str,
    pub(super) original: Option<&'static str>,
    /// The fields after the ids, each behind a `|`.
    pub(super) fields: String,
    /// The `ExecType` of a report, and the `OrdStatus` of any answer.
    pub(super) event: &'static str,
    pub(super) status: &'static str,
    /// `None` if the step does not change that.
    pub(super) can_trade: Option<bool>,
}

impl Step {
    fn parse(text: &'static str) -> Self {
        let mark = &text[..1];
        let words: Vec<_> = text[1..].split(' ').collect();
        let mut ids = words[1].split(',');
        let tags: &[&str] = match words[0] {
            "8" => &["150=", "39=", "151="],
            "9" => &["39=", "434=", "102="],
            _ => &[],
        };
        let tags = tags.iter().chain(core::iter::repeat(&""));
        let values = tags.zip(&words[2..]).flat_map(|(tag, value)| ["|", tag, value]);
        Self {
            is_request: matches!(mark, ">" | "!"),
            kind: words[0],
            id: ids.next().unwrap(),
            original: ids.next(),
            fields: values.collect(),
            event: if words[0] == "8" { words[2] } else { "" },
            status: words.get(2 + usize::from(words[0] == "8")).unwrap_or(&""),
            can_trade: (mark != ">").then_some(mark != "-"),
        }
    }

    pub(super) fn text(&self) -> String {
        let original = self.original.map(|id| format!("|41={id}")).unwrap_or_default();
        format!("35={}|11={}{original}{}", self.kind, self.id, self.fields)
    }
}

pub(super) fn scenarios() -> impl Iterator<Item = (&'static str, Vec<Step>)> {
    let all = SCENARIOS.into_iter().chain(VARIANTS);
    all.map(|(name, steps)| (name, steps.split("; ").map(Step::parse).collect()))
}
