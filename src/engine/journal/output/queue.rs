//! The ring buffer that carries messages from the core thread to the catalog.
//!
//! Each record starts with a word that holds an argument and either a message length or a tag.
//! The core passes all messages of a run in one record, whose argument is their size.

use core::array::from_fn;
use core::hint::black_box;
use core::sync::atomic::AtomicBool;
use core::sync::atomic::AtomicU64;
use core::sync::atomic::Ordering::{Acquire, Relaxed, Release, SeqCst};
use std::sync::{Arc, OnceLock};

use super::holes::History;
use super::{Mark, OutputSettings};
use quorate_base::frame::lineage::{Fork, Stamp, TermRecord};
use quorate_base::frame::output::{NAME_BYTES, StreamName};
use quorate_base::link::Wake;
use quorate_base::mutants::Mutant;
use quorate_base::types::{Chain, Generation, Position, Sequence, Timestamp};

const WORD_BYTES: usize = size_of::<u64>();
/// The smallest page of any supported host.
const PAGE_WORDS: usize = 4096 / WORD_BYTES;
/// Twice what the core publishes before it wakes the writer.
const PREPARED_WORDS_MIN: u64 = (1 << 20) / WORD_BYTES as u64;
const TAG_NAME: u32 = u32::MAX;
const TAG_MARK: u32 = u32::MAX - 1;
const TAG_GENERATION_END: u32 = u32::MAX - 2;
const TAG_STAMP: u32 = u32::MAX - 3;
const TAG_TERM: u32 = u32::MAX - 4;
const TAG_FORK: u32 = u32::MAX - 5;
const TAG_COLLECTED: u32 = u32::MAX - 6;
/// The size of the record that names a new stream.
pub(super) const NAME_RECORD_BYTES: usize = WORD_BYTES + NAME_BYTES;
/// Room for the tag of collected messages, a mark, a stamp, a term, a fork and the end of a
/// generation.
const CLOSING_WORDS: u64 = 25;

/// The threads that the queue wakes.
#[derive(Clone, Debug)]
pub struct QueueWakers {
    /// Woken when a full queue has room again.
    pub core: Arc<dyn Wake>,
    /// Woken when there is enough to write.
    pub writer: Arc<dyn Wake>,
}

/// Keeps a word that one thread writes away from the words of other threads.
#[derive(Debug, Default)]
#[repr(align(128))]
struct Padded(AtomicU64);

pub(super) struct Queue {
    words: Box<[AtomicU64]>,
    /// The producer may start an entry while at most this many words are queued.
    usable: u64,
    /// The end of the committed records, in words since the start.
    head: Padded,
    /// The end of the consumed records.
    tail: Padded,
    /// The head at which the writer wants to be woken.
    wake_writer_at: Padded,
    /// The position of the last entry that changed the store.
    pub(super) published: AtomicU64,
    /// Outputs up to this position are durable, or were dropped.
    pub(super) synced: AtomicU64,
    /// The log after this position is needed to fill a hole.
    pub(super) needed: AtomicU64,
    /// A deletion waits for the outputs up to this position.
    pub(super) required: AtomicU64,
    /// A segment has been lost since the writer's last step.
    pub(super) writer_alerted: AtomicBool,
    core_waits: AtomicBool,
    pub(super) watcher: OnceLock<Arc<dyn Wake>>,
    /// Whether the watcher wants to be woken for each message.
    pub(super) live: AtomicBool,
    wakers: QueueWakers,
}

impl core::fmt::Debug for Queue {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        let mut queue = f.debug_struct("Queue");
        queue.field("head", &self.head).field("tail", &self.tail).finish_non_exhaustive()
    }
}

/// Receives the records of a queue.
pub(super) trait Consumer {
    fn new_stream(&mut self, name: StreamName);
    fn message(&mut self, stream: u32, bytes: &[u8]);
    /// Takes messages in the layout of [`quorate_base::frame::collected`]. The last stamp is that of their
    /// first entry.
    fn collected(&mut self, messages: &[u8]);
    fn generation_ended(&mut self, generation: Generation, last_entry: Sequence);
    fn stamp(&mut self, stamp: Stamp);
    fn term(&mut self, term: TermRecord);
    fn fork(&mut self, fork: Fork);
    fn mark(&mut self, mark: Mark);
}

impl Queue {
    pub(super) fn new(settings: &OutputSettings, wakers: QueueWakers) -> Self {
        assert!(settings.queue_bytes.is_power_of_two(), "indices are masked");
        let length = settings.queue_bytes / WORD_BYTES;
        let reserve = settings.entry_bytes.div_ceil(WORD_BYTES) as u64 + CLOSING_WORDS;
        // An optimised build reuses the zeroed allocation, so unused pages are not resident.
        let words = vec![0; length].into_iter().map(AtomicU64::new).collect();
        Self {
            words,
            usable: length as u64 - reserve,
            head: Padded::default(),
            tail: Padded::default(),
            wake_writer_at: Padded::default(),
            published: AtomicU64::new(0),
            synced: AtomicU64::new(0),
            needed: AtomicU64::new(u64::MAX),
            required: AtomicU64::new(0),
            writer_alerted: AtomicBool::new(false),
            core_waits: AtomicBool::new(false),
            watcher: OnceLock::new(),
            live: AtomicBool::new(false),
            wakers,
        }
    }

    #[inline]
    fn word(&self, at: u64) -> &AtomicU64 {
        &self.words[at as usize & (self.words.len() - 1)]
    }

    /// The `count` words from `at` on. The second part is empty unless they wrap around.
    #[inline]
    fn span(&self, at: u64, count: usize) -> [&[AtomicU64]; 2] {
        let rest = &self.words[at as usize & (self.words.len() - 1)..];
        let adjacent = count.min(rest.len());
        [&rest[..adjacent], &self.words[..count - adjacent]]
    }

    /// Copies `length` bytes from the word `at` into `buffer`, and advances `at`.
    fn read<'a>(
        &self,
        at: &mut u64,
        length: u32,
        buffer: &'a mut Vec<[u8; WORD_BYTES]>,
    ) -> &'a [u8] {
        buffer.clear();
        for words in self.span(*at, (length as usize).div_ceil(WORD_BYTES)) {
            buffer.extend(words.iter().map(|word| word.load(Relaxed).to_le_bytes()));
        }
        *at += buffer.len() as u64;
        &buffer.as_flattened()[..length as usize]
    }

    pub(super) fn head(&self) -> u64 {
        self.head.0.load(SeqCst)
    }

    pub(super) fn tail(&self) -> u64 {
        self.tail.0.load(SeqCst)
    }

    /// Makes the pages that the core writes next resident, so that it takes no page fault. The more it
    /// has published, the further ahead that reaches. Takes and returns the number of prepared words.
    pub(super) fn prepare(&self, prepared: usize) -> usize {
        let end = (2 * self.head() + PREPARED_WORDS_MIN).min(self.words.len() as u64) as usize;
        for word in self.words[prepared.min(end)..end].iter().step_by(PAGE_WORDS) {
            // A write that changes nothing, even if the core stores this word at the same time. The
            // compiler would turn it into a read if it saw the 0.
            word.fetch_or(black_box(0), Relaxed);
        }
        prepared.max(end)
    }

    /// Whether the committed records leave no room for another entry.
    pub(super) fn is_full(&self) -> bool {
        self.head() > self.tail() + self.usable
    }

    /// Asks for a wake-up once `bytes` are committed after the word `seen`; `None` asks for none.
    pub(super) fn wake_writer_after(&self, seen: u64, bytes: Option<usize>) {
        let words = |bytes: usize| ((bytes / WORD_BYTES) as u64).clamp(1, self.usable / 2);
        self.wake_writer_at.0.store(bytes.map_or(u64::MAX, |bytes| seen + words(bytes)), SeqCst);
    }

    pub(super) fn wake_watcher(&self) {
        if self.live.load(SeqCst)
            && let Some(watcher) = self.watcher.get()
        {
            watcher.wake();
        }
    }

    pub(super) fn alert_writer(&self) {
        self.writer_alerted.store(true, SeqCst);
        self.wakers.writer.wake();
    }

    pub(super) fn writer_is_due(&self) -> bool {
        self.head() >= self.wake_writer_at.0.load(SeqCst)
    }

    /// Passes on every committed record. Only one thread at a time may call it.
    pub(super) fn drain(&self, consumer: &mut impl Consumer) {
        let (mut at, head) = (self.tail(), self.head());
        if at == head {
            return;
        }
        let take = |at: &mut u64| {
            *at += 1;
            self.word(*at - 1).load(Relaxed)
        };
        let mut buffer = Vec::new();
        while at < head {
            let word = take(&mut at);
            let argument = (word >> 32) as u32;
            match word as u32 {
                TAG_NAME => {
                    let mut name = [0; NAME_BYTES];
                    for chunk in name.as_chunks_mut::<WORD_BYTES>().0 {
                        *chunk = take(&mut at).to_le_bytes();
                    }
                    consumer.new_stream(StreamName::from_bytes(name).expect("it was a name"));
                }
                TAG_MARK => consumer.mark(Mark {
                    chain: Chain(argument),
                    position: Position(take(&mut at)),
                    generation: Generation::from_u64(take(&mut at)),
                    time: Timestamp(take(&mut at)),
                }),
                TAG_GENERATION_END => {
                    let generation = Generation::from_u64(take(&mut at));
                    consumer.generation_ended(generation, Sequence(take(&mut at)));
                }
                TAG_STAMP => consumer.stamp(Stamp {
                    sequence: Sequence(take(&mut at)),
                    time: Timestamp(take(&mut at)),
                }),
                TAG_TERM => consumer.term(TermRecord::from_words(from_fn(|_| take(&mut at)))),
                TAG_FORK => consumer.fork(Fork::from_words(from_fn(|_| take(&mut at)))),
                TAG_COLLECTED => consumer.collected(self.read(&mut at, argument, &mut buffer)),
                length => consumer.message(argument, self.read(&mut at, length, &mut buffer)),
            }
        }
        self.tail.0.store(head, SeqCst);
        if self.core_waits.load(SeqCst) {
            self.wakers.core.wake();
        }
    }
}

/// The core's end of the queue. No method blocks or allocates.
#[derive(Debug)]
pub struct Producer {
    queue: Arc<Queue>,
    /// The end of the written records; the consumer sees them after [`Producer::commit`].
    head: u64,
    /// The head up to which there is known to be room for another entry.
    limit: u64,
    waits: bool,
}

impl Producer {
    pub(super) fn new(queue: Arc<Queue>) -> Self {
        Self { limit: queue.usable, queue, head: 0, waits: false }
    }

    /// Whether the output of any entry fits. If not, the core is woken once it does.
    #[inline]
    pub fn has_room(&mut self) -> bool {
        self.head <= self.limit || self.look_for_room()
    }

    /// How many bytes of [collected](Producer::collected) messages are known to leave room for
    /// another entry.
    #[inline]
    #[must_use]
    pub fn room(&self) -> usize {
        (self.limit.saturating_sub(self.head) as usize).wrapping_mul(WORD_BYTES)
    }

    #[cold]
    fn look_for_room(&mut self) -> bool {
        self.queue.core_waits.store(true, SeqCst);
        self.limit = self.queue.tail() + self.queue.usable;
        self.waits = self.head > self.limit;
        self.queue.core_waits.store(self.waits, SeqCst);
        !self.waits
    }

    /// Whether room has appeared since [`Producer::has_room`] returned false.
    #[must_use]
    pub fn is_unblocked(&self) -> bool {
        self.waits && self.head <= self.queue.tail() + self.queue.usable
    }

    #[inline]
    fn push(&mut self, word: u64) {
        self.queue.word(self.head).store(word, Relaxed);
        self.head += 1;
    }

    #[inline]
    fn push_bytes(&mut self, bytes: &[u8]) {
        let (whole, rest) = bytes.as_chunks::<WORD_BYTES>();
        let [front, back] = self.queue.span(self.head, whole.len());
        let store = |words: &[AtomicU64], chunks: &[[u8; WORD_BYTES]]| {
            for (word, chunk) in words.iter().zip(chunks) {
                word.store(u64::from_le_bytes(*chunk), Relaxed);
            }
        };
        store(front, whole);
        store(back, &whole[front.len()..]);
        self.head += whole.len() as u64;
        if !rest.is_empty() {
            self.push(match bytes.last_chunk() {
                Some(last) => u64::from_le_bytes(*last) >> (8 * (WORD_BYTES - rest.len())),
                None => rest.iter().rev().fold(0, |word, &byte| word << 8 | u64::from(byte)),
            });
        }
    }

    /// Names the stream with the next index, before its first message.
    pub fn new_stream(&mut self, name: StreamName) {
        self.push(TAG_NAME.into());
        self.push_bytes(&name.to_bytes());
    }

    /// Adds the next message of the stream with this index.
    #[inline]
    pub fn message(&mut self, stream: u32, bytes: &[u8]) {
        self.push(u64::from(stream) << 32 | bytes.len() as u64);
        self.push_bytes(bytes);
    }

    /// Adds messages in the layout of [`quorate_base::frame::collected`].
    #[inline]
    pub fn collected(&mut self, messages: &[u8]) {
        self.push((messages.len() as u64) << 32 | u64::from(TAG_COLLECTED));
        self.push_bytes(messages);
    }

    #[inline]
    fn push_record<const WORDS: usize>(&mut self, tag: u32, words: [u64; WORDS]) {
        let (ring, head) = (&*self.queue.words, self.head as usize);
        let mask = ring.len() - 1;
        ring[head & mask].store(tag.into(), Relaxed);
        for (index, word) in words.into_iter().enumerate() {
            ring[head.wrapping_add(1 + index) & mask].store(word, Relaxed);
        }
        self.head += 1 + WORDS as u64;
    }

    /// Names the entry that publishes the next messages, or the first of their entries.
    #[inline]
    pub fn stamp(&mut self, stamp: Stamp) {
        self.push_record(TAG_STAMP, [stamp.sequence.0, stamp.time.0]);
    }

    /// Records the start of a term, and of the generation that begins with it.
    pub fn term_started(&mut self, term: TermRecord, fork: Option<Fork>) {
        self.push_record(TAG_TERM, term.to_words());
        if let Some(fork) = fork {
            self.push_record(TAG_FORK, fork.to_words());
        }
    }

    /// Records that `generation` ended with the messages so far.
    pub fn generation_ended(&mut self, generation: Generation, last_entry: Sequence) {
        self.push_record(TAG_GENERATION_END, [generation.to_u64(), last_entry.0]);
    }

    /// Makes the records visible. They complete the output of the entries up to `mark`.
    pub fn commit(&mut self, mark: &Mark) {
        self.push(u64::from(mark.chain.0) << 32 | u64::from(TAG_MARK));
        self.push(mark.position.0);
        self.push(mark.generation.to_u64());
        self.push(mark.time.0);
        self.queue.published.store(mark.position.0, Release);
        self.queue.head.0.store(self.head, SeqCst);
    }

    /// Whether a subscriber or the market data feed waits for new messages.
    #[inline]
    #[must_use]
    pub fn has_subscribers(&self) -> bool {
        self.queue.live.load(Relaxed)
    }

    /// Wakes the threads that wait for committed records.
    pub fn wake(&self) {
        let queue = &*self.queue;
        queue.wake_watcher();
        if queue.writer_is_due() {
            queue.wakers.writer.wake();
        }
    }
}

/// Tells retention which part of the log is needed to rebuild outputs that are not stored.
#[derive(Clone, Debug, Default)]
pub struct OutputFloor(pub(super) Option<History>);

impl OutputFloor {
    /// Whether the outputs of all applied entries up to `position` are durable, or cannot be rebuilt
    /// from the log anyway.
    #[must_use]
    pub fn covers(&self, position: Position) -> bool {
        self.0.as_ref().is_none_or(|history| {
            if history.0.settings.mutants.has(Mutant::TrimUnstoredLog) {
                return true;
            }
            let queue = &history.0.queue;
            let published = queue.published.load(Acquire).min(position.0);
            queue.synced.load(Acquire) >= published && queue.needed.load(Acquire) >= position.0
        })
    }

    /// As [`OutputFloor::covers`], for a caller that frees space once it does. The missing outputs may then be written
    /// into the reserve, because the two would otherwise wait for each other.
    #[doc(hidden)]
    #[must_use]
    pub fn require(&self, position: Position) -> bool {
        let is_covered = self.covers(position);
        if let Some(history) = self.0.as_ref().filter(|_| !is_covered) {
            history.0.queue.required.fetch_max(position.0, Release);
        }
        is_covered
    }

    /// Whether the log before `position` is needed to fill a hole.
    #[doc(hidden)]
    #[must_use]
    pub fn has_hole_before(&self, position: Position) -> bool {
        self.0.as_ref().is_some_and(|history| history.0.queue.needed.load(Acquire) < position.0)
    }

    #[must_use]
    pub fn history(&self) -> Option<&History> {
        self.0.as_ref()
    }
}
