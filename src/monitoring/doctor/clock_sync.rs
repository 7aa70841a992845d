//! Checks that a time service keeps this host's clock synchronised.

use std::io;

use super::report::Check;
use quorate_io::clock_sync::ClockSync;

const NAME: &str = "clock sync";

/// An unsynchronised clock is only a note, because the cluster is safe with it. A clock that
/// differs from a peer's is a finding of that peer.
pub(super) fn check(reading: io::Result<ClockSync>) -> Check {
    match reading {
        Ok(ClockSync { is_synchronised: true, max_error_us, estimated_error_us }) => {
            let errors =
                format!("estimated error {estimated_error_us} us, at most {max_error_us} us");
            Check::good(NAME, format!("synchronised; {errors}"))
        }
        Ok(_) => Check::note(
            NAME,
            "the kernel reports an unsynchronised clock, so timestamps may be wrong",
            "run NTP or PTP on this host; chrony needs `rtcsync` to inform the kernel",
        ),
        Err(error) => Check::unknown(NAME, error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::Verdict;

    #[test]
    fn each_state_has_its_verdict_and_none_is_a_finding() {
        let sync = ClockSync { is_synchronised: true, max_error_us: 900, estimated_error_us: 12 };
        let good = check(Ok(sync));
        assert_eq!(good.verdict, Verdict::Good);
        assert_eq!(good.detail, "synchronised; estimated error 12 us, at most 900 us");
        assert_eq!(check(Ok(ClockSync { is_synchronised: false, ..sync })).verdict, Verdict::Note);
        let unknown = check(Err(io::Error::other("denied")));
        assert_eq!((unknown.verdict, unknown.detail.as_str()), (Verdict::Unknown, "denied"));
    }
}
