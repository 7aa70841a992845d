//! The guard server. It durably records the highest fencing token it has seen and rejects lower
//! ones.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{IpAddr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use zerocopy::{FromZeros, IntoBytes};

use super::{DeadlineStream, GuardKey};
use crate::net::secret::random_bytes;
use quorate_base::frame::crc::crc32c;
use quorate_handoff::{
    Admission, AnswerFrame, Guard, GuardAnswer, GuardQuestion, QuestionFrame, Token, answer_text,
    question_text,
};
use quorate_io::clock::SystemClock;
use quorate_io::disk::files::Held;
use quorate_io::net::eviction::{self, Candidate};
use quorate_sdk::security::key_file::replace;

/// The most connections that are served at once.
const CALLERS_MAX: usize = 256;
/// How long a caller may be silent.
const SILENCE: Duration = Duration::from_secs(60);
/// The time limit for receiving a question and sending its answer, from the first byte on.
const FRAME_TIME: Duration = Duration::from_secs(3);
/// How often the stop flag is checked.
const LOOK_INTERVAL: Duration = Duration::from_millis(50);

/// Settings for [`run_guard`].
#[derive(Clone, Debug)]
pub struct GuardOptions {
    /// TCP address to listen on.
    pub listen: SocketAddr,
    /// File that stores the highest token across restarts.
    pub state: PathBuf,
    /// The location's guard key.
    pub key: GuardKey,
    /// Set this flag from any thread to stop the guard.
    pub stop: Arc<AtomicBool>,
}

struct GuardServer {
    guard: Mutex<Guard>,
    state: PathBuf,
    key: GuardKey,
    callers: Mutex<Callers>,
}

struct Caller {
    stream: Arc<TcpStream>,
    address: IpAddr,
    since: Instant,
    /// It has asked a question with the right key.
    is_proven: bool,
}

#[derive(Default)]
struct Callers {
    /// Numbers rise, so the first is the oldest.
    open: BTreeMap<u64, Caller>,
    last: u64,
}

impl Callers {
    /// Returns the connection's number, or `None` if it gets no place.
    fn admit(&mut self, stream: &Arc<TcpStream>, address: IpAddr) -> Option<u64> {
        if self.open.len() >= CALLERS_MAX {
            let candidates = self.open.iter().map(|(&key, it)| Candidate {
                key,
                source: it.address,
                is_idle: !it.is_proven && it.since.elapsed() >= eviction::STALLED,
            });
            let victim = eviction::displaced_by(address, candidates)?;
            // This ends its thread. It fails only if the connection has ended already.
            let _ = self.open.remove(&victim)?.stream.shutdown(Shutdown::Both);
        }
        self.last += 1;
        let stream = Arc::clone(stream);
        let caller = Caller { stream, address, since: Instant::now(), is_proven: false };
        self.open.insert(self.last, caller);
        Some(self.last)
    }
}

/// Runs a guard on the calling thread until [`GuardOptions::stop`] is set. `tell` receives one line
/// with the listening address, one for each new highest token, and one for each connection that is
/// closed because no thread can be created.
///
/// # Errors
/// The state file is locked or damaged, or the address cannot be bound.
pub fn run_guard(options: &GuardOptions, tell: &(dyn Fn(&str) + Sync)) -> Result<(), String> {
    let named = |error: String| format!("{}: {error}", options.state.display());
    let lock = File::create(options.state.with_extension("lock"));
    let lock = lock.map_err(|error| named(error.to_string()))?;
    lock.try_lock().map_err(|_| named("locked by another running guard".into()))?;
    let _lock = Held(lock);
    let highest = read_state(&options.state).map_err(named)?;
    let at = |error: io::Error| format!("{}: {error}", options.listen);
    let listener = TcpListener::bind(options.listen).map_err(at)?;
    listener.set_nonblocking(true).map_err(at)?;
    let address = listener.local_addr().map_err(at)?;
    let seen = highest.map_or_else(|| "none".into(), |token| token.to_string());
    tell(&format!("listening on {address}; highest token: {seen}"));
    let post = GuardServer {
        guard: Mutex::new(Guard::new(SystemClock.now(), highest)),
        state: options.state.clone(),
        key: options.key.clone(),
        callers: Mutex::default(),
    };
    std::thread::scope(|scope| {
        while !options.stop.load(Ordering::Acquire) {
            match listener.accept() {
                Ok((stream, from)) => {
                    let stream = Arc::new(stream);
                    let Some(number) = post.callers().admit(&stream, from.ip()) else { continue };
                    let (post, stop) = (&post, &options.stop);
                    let started = std::thread::Builder::new().spawn_scoped(scope, move || {
                        // An error closes the connection, which the caller sees.
                        let _ = post.serve(number, &stream, stop, tell);
                        post.callers().open.remove(&number);
                    });
                    if let Err(error) = started {
                        post.callers().open.remove(&number);
                        tell(&format!("closed a connection: cannot create a thread: {error}"));
                        std::thread::sleep(LOOK_INTERVAL);
                    }
                }
                // No connection is waiting, or the process is out of file descriptors.
                Err(_) => std::thread::sleep(LOOK_INTERVAL),
            }
        }
    });
    Ok(())
}

impl GuardServer {
    fn callers(&self) -> MutexGuard<'_, Callers> {
        self.callers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn serve(
        &self,
        number: u64,
        stream: &TcpStream,
        stop: &AtomicBool,
        tell: &(dyn Fn(&str) + Sync),
    ) -> io::Result<()> {
        stream.set_nonblocking(false)?;
        stream.set_nodelay(true)?;
        let greeting = random_bytes()?;
        DeadlineStream { stream, until: Instant::now() + FRAME_TIME }.write_all(&greeting)?;
        let mut asked: Vec<[u8; 16]> = Vec::new();
        while wait(stream, stop)? {
            let mut timed = DeadlineStream { stream, until: Instant::now() + FRAME_TIME };
            let mut frame = QuestionFrame::new_zeroed();
            timed.read_exact(frame.as_mut_bytes())?;
            let known = self.key.is_tagged(&question_text(&greeting, &frame), &frame.tag);
            let question = frame.question().filter(|_| known && !asked.contains(&frame.nonce));
            let question = question.ok_or(ErrorKind::InvalidData)?;
            if asked.len() == QUESTIONS_MAX {
                return Ok(());
            }
            asked.push(frame.nonce);
            self.callers().open.entry(number).and_modify(|caller| caller.is_proven = true);
            let mut answer = AnswerFrame::new(self.answer(question, tell)?);
            let text = answer_text(&greeting, &frame, &answer);
            answer.tag.copy_from_slice(self.key.tag(&text).as_ref());
            timed.write_all(answer.as_bytes())?;
        }
        Ok(())
    }

    /// Saves a new highest token before it answers. If that fails, no answer is sent.
    fn answer(
        &self,
        question: GuardQuestion,
        tell: &(dyn Fn(&str) + Sync),
    ) -> io::Result<GuardAnswer> {
        let now = SystemClock.now();
        // The state changes only after it is saved, so it is valid even if the lock is poisoned.
        let mut guard = self.guard.lock().unwrap_or_else(PoisonError::into_inner);
        let mut next = guard.clone();
        let outcome = match question {
            GuardQuestion::Act(token) => next.admit(now, token),
            GuardQuestion::Speak(epoch, silence_ns) => {
                next.speak(now, epoch, silence_ns).map(|()| Admission::New)
            }
        };
        match outcome {
            Ok(Admission::New) if next.highest() != guard.highest() => {
                write_state(&self.state, next.highest())?;
                let seen = next.highest().map(|token| token.to_string()).unwrap_or_default();
                tell(&format!("now rejecting tokens below {seen}"));
            }
            Ok(_) => {}
            Err(refusal) => return Ok(GuardAnswer::Refused(refusal)),
        }
        *guard = next;
        Ok(GuardAnswer::Passes)
    }
}

/// The most questions on one connection. After that the caller must reconnect.
const QUESTIONS_MAX: usize = 4096;

/// Waits for input. Returns false if the peer closes or stays silent, or the guard must stop.
fn wait(stream: &TcpStream, stop: &AtomicBool) -> io::Result<bool> {
    let until = Instant::now() + SILENCE;
    stream.set_read_timeout(Some(LOOK_INTERVAL))?;
    while !stop.load(Ordering::Acquire) && Instant::now() < until {
        match stream.peek(&mut [0]) {
            Ok(count) => return Ok(count > 0),
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(false)
}

/// Reads the highest token. A damaged file is an error, because a guard without its state would
/// accept any token.
fn read_state(path: &Path) -> Result<Option<Token>, String> {
    let text = match std::fs::read_to_string(path) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error.to_string()),
    };
    let read = || {
        let (token, sum) = text.trim_end().split_once(' ')?;
        let good = u32::from_str_radix(sum, 16).ok()? == crc32c(0, token.as_bytes());
        token.parse().ok().filter(|_| good)
    };
    let why = "the guard's state file is damaged. Make sure that no former owner is still active, \
         then delete the file: a guard without it accepts any token";
    read().map(Some).ok_or_else(|| why.into())
}

fn write_state(path: &Path, highest: Option<Token>) -> io::Result<()> {
    let token = highest.map(|token| token.to_string()).unwrap_or_default();
    let text = format!("{token} {:08x}\n", crc32c(0, token.as_bytes()));
    replace(&path.with_extension("new"), path, &text)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;
    use crate::guard::{AskError, ask_guard, draw_guard_key};
    use quorate_base::frame::locations::RecordId;
    use quorate_handoff::{Claim, Epoch};
    use quorate_io::disk::test_directory::TestDirectory;

    const PATIENCE: Duration = Duration::from_secs(30);

    fn token(epoch: u64, claim: Claim) -> Token {
        Token { epoch: Epoch(epoch), claim, incarnation: 1 }
    }

    /// Runs a guard, and calls `body` with its address.
    fn with_guard(state: &Path, key: &GuardKey, body: impl FnOnce(SocketAddr)) {
        let stop = Arc::new(AtomicBool::new(false));
        let options = GuardOptions {
            listen: ([127, 0, 0, 1], 0).into(),
            state: state.to_owned(),
            key: key.clone(),
            stop: Arc::clone(&stop),
        };
        let (reported, tells) = mpsc::channel::<String>();
        let reported = Mutex::new(reported);
        let running = std::thread::spawn(move || {
            let tell = |text: &str| drop(reported.lock().expect("no panic").send(text.to_owned()));
            run_guard(&options, &tell)
        });
        let Ok(first) = tells.recv() else { panic!("did not start: {:?}", running.join()) };
        let address = first.split([' ', ';']).find_map(|word| word.parse().ok());
        body(address.expect("it says where"));
        stop.store(true, Ordering::Release);
        running.join().expect("no panic").expect("it ran");
    }

    #[test]
    fn guard_answers_beside_idle_connections() {
        let folder = TestDirectory::new("guard-idle");
        let location = RecordId::new("london").unwrap();
        let key = draw_guard_key().unwrap().of(location).unwrap();
        with_guard(&folder.path().join("guard.state"), &key, |address| {
            let mut idle = Vec::new();
            // The listener's backlog holds one batch, and the greeting shows that it was accepted.
            for _ in 0..4 {
                idle.extend((0..CALLERS_MAX / 4).map(|_| TcpStream::connect(address).unwrap()));
                idle.last_mut().unwrap().read_exact(&mut [0]).unwrap();
            }
            std::thread::sleep(eviction::STALLED);
            let question = GuardQuestion::Act(token(4, Claim::Autonomous));
            assert_eq!(ask_guard(address, &key, question, PATIENCE).unwrap(), GuardAnswer::Passes);
        });
    }

    #[test]
    fn a_guard_refuses_what_is_lower_also_after_a_restart_and_whoever_has_no_key() {
        let folder = TestDirectory::new("guard");
        let state = folder.path().join("guard.state");
        let group = draw_guard_key().expect("random numbers");
        let of = |name| group.of(RecordId::new(name).expect("short")).expect("of all");
        let (key, other) = (of("london"), of("paris"));
        let (edge, cluster_side) = (token(4, Claim::Autonomous), token(4, Claim::Failover));
        with_guard(&state, &key, |address| {
            let ask = |question| ask_guard(address, &key, question, PATIENCE).expect("answered");
            assert_eq!(ask(GuardQuestion::Act(edge)), GuardAnswer::Passes);
            let refused = ask(GuardQuestion::Act(cluster_side));
            assert!(matches!(refused, GuardAnswer::Refused(refusal) if refusal.seen == edge));
            let forged = ask_guard(address, &other, GuardQuestion::Act(edge), PATIENCE);
            assert!(matches!(forged, Err(AskError::Silent(_))), "{forged:?}");
        });
        with_guard(&state, &key, |address| {
            let ask = |question| ask_guard(address, &key, question, PATIENCE).expect("answered");
            assert!(matches!(ask(GuardQuestion::Act(cluster_side)), GuardAnswer::Refused(_)));
            let speak = GuardQuestion::Speak(Epoch(5), u64::MAX);
            assert!(matches!(ask(speak), GuardAnswer::Refused(_)), "it was heard just now");
            assert_eq!(ask(GuardQuestion::Speak(Epoch(5), 0)), GuardAnswer::Passes);
            assert!(matches!(ask(GuardQuestion::Act(edge)), GuardAnswer::Refused(_)));
        });
        std::fs::write(&state, "4.granted.1 00000000\n").expect("a folder of this test");
        assert!(read_state(&state).expect_err("damaged").contains("damaged"));
        std::fs::remove_file(&state).expect("as the error advises");
        with_guard(&state, &key, |address| {
            let answer = ask_guard(address, &key, GuardQuestion::Act(edge), PATIENCE);
            assert_eq!(answer.expect("answered"), GuardAnswer::Passes);
        });
    }
}
