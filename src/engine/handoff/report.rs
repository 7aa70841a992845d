//! What an edge tells the leader about its code, its certificate and its copy of the log. It is never logged.

use zerocopy::little_endian::U16;
use zerocopy::{FromBytes, IntoBytes};

use super::wire::{EdgeFrameError, HandoffFrame};
use quorate_base::frame::locations::Text;
use quorate_base::limits::LOG_MAX;
use quorate_base::types::Position;

/// The name of a Git commit, as a location records it. It is empty if none is recorded.
pub type Commit = Text<64>;

/// The most running commits that a report names.
pub(super) const RUNNING_MAX: usize = 8;
/// The longest error in a report, in bytes.
pub(super) const ERROR_BYTES_MAX: usize = 512;

/// Whether a host has checked a commit out.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum CheckoutState {
    /// The checkout has failed, or has not finished.
    #[default]
    Missing = 0,
    /// The checkout exists.
    Present = 1,
    /// No commit is recorded, or no driver of the host uses a repository.
    Unneeded = 2,
}

/// The result of a host's attempt to check a commit out.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Checkout {
    /// The commit that the host knows as the recorded one.
    pub commit: Commit,
    /// Whether modules can start from it.
    pub state: CheckoutState,
    /// Why the host cannot run that commit, or may run another one. Otherwise it is empty.
    pub error: String,
}

/// What is wrong with the certificate that an edge shows to panels.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CertificateProblem {
    /// Panels cannot connect. Otherwise the text is a warning.
    pub is_rejected: bool,
    text: String,
}

impl CertificateProblem {
    /// Shortens `text` to what a report can carry.
    #[must_use]
    pub fn new(is_rejected: bool, text: &str) -> Self {
        Self { is_rejected, text: error_line(text) }
    }

    /// The explanation for an operator.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }

    fn line(&self) -> String {
        format!("{}{}", if self.is_rejected { '!' } else { '?' }, self.text)
    }

    fn read(line: &str) -> Result<Self, EdgeFrameError> {
        let text = line.strip_prefix(['!', '?']).filter(|text| error_line(text) == *text);
        Ok(Self::new(line.starts_with('!'), text.ok_or(EdgeFrameError("certificate"))?))
    }
}

/// Makes `text` fit one line of a report.
pub(super) fn error_line(text: &str) -> String {
    let mut line = text.replace(char::is_control, " ");
    while line.len() > ERROR_BYTES_MAX {
        line.pop();
    }
    line
}

/// The modules of a location that need an operator's attention.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ModuleCounts {
    /// The modules that keep exiting, failing their checks or failing to start.
    pub failing: u16,
    /// The modules that run from a checkout that `reload --file` has changed.
    pub edited: u16,
}

/// An edge's report. The leader invites it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct EdgeReport {
    /// The state of the recorded commit.
    pub checkout: Checkout,
    /// The commits from which modules run.
    pub running: Vec<Commit>,
    /// The number of modules that cannot start for lack of code.
    pub without_code: u16,
    /// The number of modules that were started before the last reload.
    pub awaiting_reload: u16,
    /// The end of the edge's copy of the log. `None` if it keeps none.
    pub copied: Option<Position>,
    /// `None` also if the edge serves no panels.
    pub certificate: Option<CertificateProblem>,
}

impl EdgeReport {
    /// The `facts` and `number` fields of the header.
    pub(super) fn facts(&self) -> (u8, u64) {
        (self.checkout.state as u8, self.copied.map_or(0, |end| end.0 + 1))
    }

    /// The two counts follow the header. The commit, the error, the certificate's problem and each running
    /// commit then take one line.
    pub(super) fn append(&self, head: HandoffFrame, to: &mut Vec<u8>) {
        to.extend_from_slice(head.as_bytes());
        to.extend(self.without_code.to_le_bytes());
        to.extend(self.awaiting_reload.to_le_bytes());
        let certificate =
            self.certificate.as_ref().map(CertificateProblem::line).unwrap_or_default();
        let mut lines =
            vec![self.checkout.commit.as_str(), self.checkout.error.as_str(), certificate.as_str()];
        lines.extend(self.running.iter().map(Commit::as_str));
        to.extend(lines.join("\n").bytes());
    }

    pub(super) fn read(head: &HandoffFrame, body: &[u8]) -> Result<Self, EdgeFrameError> {
        let state = match head.facts {
            0 => CheckoutState::Missing,
            1 => CheckoutState::Present,
            2 => CheckoutState::Unneeded,
            _ => return Err(EdgeFrameError("facts")),
        };
        if head.number.get() > LOG_MAX {
            return Err(EdgeFrameError("position"));
        }
        let (counts, text) =
            <[U16; 2]>::read_from_prefix(body).map_err(|_| EdgeFrameError("length"))?;
        let mut lines = core::str::from_utf8(text).map_err(|_| EdgeFrameError("text"))?.split('\n');
        let commit = lines.next().and_then(Commit::new).ok_or(EdgeFrameError("commit"))?;
        let fits = |line: &&str| line.len() <= ERROR_BYTES_MAX && !line.contains(char::is_control);
        let error = lines.next().filter(fits).ok_or(EdgeFrameError("error"))?.to_owned();
        let certificate = match lines.next().ok_or(EdgeFrameError("certificate"))? {
            "" => None,
            line => Some(CertificateProblem::read(line)?),
        };
        let running: Option<Vec<_>> = lines.map(Commit::new).collect();
        Ok(Self {
            checkout: Checkout { commit, state, error },
            running: running
                .filter(|all| all.len() <= RUNNING_MAX)
                .ok_or(EdgeFrameError("running"))?,
            without_code: counts[0].get(),
            awaiting_reload: counts[1].get(),
            copied: head.number.get().checked_sub(1).map(Position),
            certificate,
        })
    }
}
