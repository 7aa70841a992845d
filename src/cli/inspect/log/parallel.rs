//! Reads a long log on several cores.
//!
//! Each segment header records the entry before the segment, so segments (*pieces*) can be read
//! independently. The results and their order are those of a sequential walk. If a piece does not
//! end where the next one begins, the rest of the log is read sequentially.

use core::ops::ControlFlow;
use core::time::Duration;
use std::io::{self, IsTerminal, Write};
use std::num::NonZeroUsize;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::Instant;

use quorate_base::frame::Predecessor;
use quorate_base::types::Position;
use quorate_io::log_reader::LogReader;

use crate::log::list::starts;
use crate::log::problem::What;
use crate::log::walk::{End, Step, Why, skim};

/// The most results that one worker can have queued.
const RESULTS_WAITING: usize = 2;
/// The delay before the first progress line, and the interval between updates.
const SAY_EVERY: Duration = Duration::from_millis(250);

/// On how many cores.
#[derive(clap::Args, Clone, Copy, Default)]
pub struct Jobs {
    /// Read with N threads [default: one per core, or 1 while the node is running]
    #[arg(long, short, value_name = "N")]
    jobs: Option<NonZeroUsize>,
}

impl Jobs {
    fn number(self, reader: &LogReader) -> usize {
        let all = || thread::available_parallelism().map_or(1, NonZeroUsize::get);
        let live = reader.is_live();
        self.jobs.map_or_else(|| if live { 1 } else { all() }, NonZeroUsize::get)
    }
}

/// The part of the log from `start` to `next`. The last piece has no `next`, and runs to the end.
#[derive(Clone, Copy, Debug)]
struct Piece {
    start: Predecessor,
    next: Option<Predecessor>,
}

impl Piece {
    fn end(&self) -> Option<Position> {
        self.next.map(|next| next.position)
    }

    /// Whether the walk of this piece reached the next one. It may have ended further on, if
    /// retention deleted the pieces in between.
    fn goes_on(&self, end: End) -> bool {
        end.why == Why::Enough && self.end().is_some_and(|next| next <= end.at.position)
    }
}

/// A computation that runs separately on each piece of a log.
pub trait Pieces: Sync {
    /// The result for one piece.
    type Found: Send;

    /// The initial result for a piece.
    fn empty(&self) -> Self::Found;
    /// Handles the next frame or problem of a piece.
    fn step(&self, found: &mut Self::Found, step: Step<'_>) -> io::Result<ControlFlow<()>>;
    /// Whether it is enough to visit the last of the frames in these bytes: see [`skim`].
    fn is_dull(&self, _position: Position, _bytes: &[u8]) -> bool {
        false
    }
    /// Finishes a piece after its last step, with access to the reader.
    fn done(&self, found: &mut Self::Found, reader: &LogReader, end: End);
    /// Whether nothing is wanted from a piece that ends where `next` begins.
    fn may_skip(&self, next: &Predecessor) -> bool;
}

/// Walks a log from the reader's position, and passes the result of each piece to `take`, in order.
/// `open` opens another reader for a worker.
pub fn each<P: Pieces>(
    reader: &mut LogReader,
    jobs: Jobs,
    pieces: &P,
    open: impl Fn() -> Option<LogReader> + Sync,
    mut take: impl FnMut(P::Found) -> io::Result<()>,
) -> io::Result<End> {
    let plan = plan(reader, pieces);
    let jobs = jobs.number(reader).min(plan.len());
    let mut progress = Progress::new(&plan, reader);
    if jobs > 1 {
        let left = side_by_side(pieces, &plan, jobs, &open, |piece, (found, end)| {
            progress.say(piece);
            take(found).map(|()| end)
        })?;
        match left {
            Left::Nothing(end) => {
                reader.restart(end.at);
                return Ok(end);
            }
            Left::From(before) => reader.restart(before),
        }
    }
    // The sequential walk also goes piece by piece, so that memory use does not grow with the log.
    loop {
        let start = reader.before();
        let above = |piece: &&Piece| piece.start.position > start.position;
        let piece = Piece { start, next: plan.iter().find(above).map(|piece| piece.start) };
        let (found, end) = one(reader, pieces, piece)?;
        take(found)?;
        progress.say(piece);
        if !piece.goes_on(end) {
            return Ok(end);
        }
        reader.restart(end.at);
    }
}

/// Splits the log into pieces, from the reader's position on.
fn plan<P: Pieces>(reader: &LogReader, pieces: &P) -> Vec<Piece> {
    let here = reader.before();
    let above = starts(reader).into_iter().filter(|start| start.position > here.position);
    let starts: Vec<_> = [here].into_iter().chain(above).collect();
    let next = starts.iter().skip(1).copied().map(Some).chain([None]);
    let all = starts.iter().zip(next).map(|(&start, next)| Piece { start, next });
    // Only leading pieces can be skipped: those before the start of the selected range.
    all.skip_while(|piece| piece.next.is_some_and(|next| pieces.may_skip(&next))).collect()
}

/// Walks one piece.
fn one<P: Pieces>(reader: &mut LogReader, pieces: &P, piece: Piece) -> io::Result<(P::Found, End)> {
    let mut found = pieces.empty();
    let mut after = piece.start;
    let mut stopped = None;
    let end = skim(
        reader,
        |position, bytes| pieces.is_dull(position, bytes),
        #[inline(always)]
        |step| {
            let from = match step {
                Step::Frame(before, ..) => before.position,
                // Retention may outrun the reader. Report the whole deleted range in this piece, so
                // that the next one does not report part of it again.
                Step::Problem(problem) if problem.what == What::Left => piece.start.position,
                Step::Problem(problem) => problem.from,
            };
            if let Some(next) = piece.next.filter(|next| from >= next.position) {
                stopped = Some(match step {
                    Step::Frame(before, ..) => before,
                    Step::Problem(_) if after.position == from => after,
                    Step::Problem(_) => next,
                });
                return Ok(ControlFlow::Break(()));
            }
            if let Step::Frame(.., end) = step {
                after = end;
            }
            pieces.step(&mut found, step)
        },
    )?;
    let end = stopped.map_or(end, |at| End { at, why: Why::Enough });
    pieces.done(&mut found, reader, end);
    Ok((found, end))
}

/// The part of the log that remains to be read after the workers have finished.
enum Left {
    Nothing(End),
    From(Predecessor),
}

/// What a worker sends.
type Sent<F> = io::Result<(F, End)>;

fn side_by_side<P: Pieces>(
    pieces: &P,
    plan: &[Piece],
    jobs: usize,
    open: &(impl Fn() -> Option<LogReader> + Sync),
    mut take: impl FnMut(Piece, (P::Found, End)) -> io::Result<End>,
) -> io::Result<Left> {
    thread::scope(|scope| {
        let mut results: Vec<Receiver<Sent<P::Found>>> = Vec::new();
        for number in 0..jobs {
            let (sender, receiver): (SyncSender<Sent<P::Found>>, _) = sync_channel(RESULTS_WAITING);
            results.push(receiver);
            scope.spawn(move || {
                let Some(mut reader) = open() else { return };
                reader.end_here();
                for &piece in plan.iter().skip(number).step_by(jobs) {
                    reader.restart(piece.start);
                    if sender.send(one(&mut reader, pieces, piece)).is_err() {
                        return;
                    }
                }
            });
        }
        let mut before = plan[0].start;
        for (number, &piece) in plan.iter().enumerate() {
            // Continue sequentially if a worker has failed, or if a segment's header disagrees with
            // the end of the previous piece.
            let Ok(result) = results[number % jobs].recv() else { return Ok(Left::From(before)) };
            if piece.start != before {
                return Ok(Left::From(before));
            }
            let end = take(piece, result?)?;
            before = end.at;
            if !piece.goes_on(end) {
                return Ok(Left::Nothing(end));
            }
        }
        Ok(Left::From(before))
    })
}

/// A progress line on stderr, shown only on a terminal.
struct Progress {
    begun: Instant,
    said: Instant,
    done: u64,
    whole: u64,
    shown: bool,
    segment_bytes: u64,
}

impl Progress {
    fn new(plan: &[Piece], reader: &LogReader) -> Self {
        let segment_bytes = reader.segment_bytes();
        let now = Instant::now();
        let whole = plan.len() as u64 * segment_bytes;
        let shown = io::stderr().is_terminal();
        Self { begun: now, said: now, done: 0, whole, shown, segment_bytes }
    }

    fn say(&mut self, piece: Piece) {
        let bytes = piece.end().map_or(self.segment_bytes, |end| end.since(piece.start.position));
        self.done += bytes;
        if !self.shown || self.said.elapsed() < SAY_EVERY {
            return;
        }
        self.said = Instant::now();
        let seconds = self.begun.elapsed().as_secs_f64();
        let rate = self.done as f64 / seconds;
        let gibibytes = rate / f64::from(1 << 30);
        let left = self.whole.saturating_sub(self.done) as f64 / rate;
        let percent = 100 * self.done / self.whole.max(1);
        let line = format!("\r{percent:3} %  {gibibytes:.2} GiB/s  {left:.0} s left \x1b[K");
        // A failure to write to stderr cannot be reported anywhere.
        let _ = io::stderr().write_all(line.as_bytes());
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.shown && self.said > self.begun {
            let _ = io::stderr().write_all(b"\r\x1b[K");
        }
    }
}
