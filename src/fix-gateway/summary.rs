//! The output of `fix-gateway check`: what a gateway would do with each counterparty.

use super::roster::{Member, Roster};
use super::timetable::Timetable;
use quorate_base::types::Timestamp;

const PERIODS_SHOWN: usize = 3;

/// Returns the lines, with the times that follow `now`.
pub(super) fn summary(roster: &Roster, now: Timestamp) -> Vec<String> {
    let mut lines = Vec::new();
    for Member { party, identity, .. } in roster.members() {
        let versions = roster.dialects.all(party).iter().map(|it| it.version.to_string());
        let versions = versions.collect::<Vec<_>>().join(" or ");
        lines.push(format!("{}: identity {identity}, {versions}", party.comp_id));
        if party.is_dialled() {
            let transport = if party.tls { "with" } else { "without" };
            lines.push(format!("  dialled at {}, {transport} TLS", party.connect.join(" or ")));
            lines.push(format!("  orders expire after {:?}", party.order_age_max()));
            if !party.cancel_types.is_empty() {
                lines.push(format!("  further cancel types: {}", party.cancel_types.join(", ")));
            }
            lines.extend(
                party.throttle_rate.map(|it| format!("  gets at most {it} messages a second")),
            );
        }
        if let Some(limit) = party.limit() {
            let (rate, burst) = (limit.rate, limit.burst);
            lines.push(format!("  throttled to {rate} orders a second, or {burst} at once"));
        }
        // The roster has checked it.
        let Ok(timetable) = Timetable::of(party) else { continue };
        if let Some(mut periods) = timetable.schedule(now).periods {
            periods.retain(|period| period.closes_at > now);
            if periods.is_empty() {
                lines.push("  closed for the next 15 days".to_owned());
            }
            for period in periods.iter().take(PERIODS_SHOWN) {
                let [from, to] = [period.opens_at.max(now), period.closes_at];
                lines.push(format!("  open {} to {}", timetable.local(from), timetable.local(to)));
            }
        }
        if let Some(reset) = timetable.resets_around(now).into_iter().flatten().find(|&it| it > now)
        {
            lines.push(format!("  next reset {}", timetable.local(reset)));
        }
    }
    lines
}
