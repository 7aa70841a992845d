//! `quorate-log` as a program.

mod all;
mod by_hand;
mod escaping;
mod export;
mod golden;
mod live;
mod mixed_runs;
mod peer;
mod pick;
mod play;
mod runs;
mod tell;
mod verbs;
mod whole;
