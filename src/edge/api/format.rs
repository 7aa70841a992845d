//! Human-readable output for locations, systems and modules.

use std::io::{self, Write};

use serde_json::Value;

use super::views::{Incidents, LocationList, Module, Ownership, Span, view};
use quorate_base::text::escape;

/// Writes the result of [`locations_json`](crate::api::views::locations_json) as a tree of
/// locations, systems and modules.
///
/// # Errors
/// Writing to `out` fails.
pub fn write_locations(out: &mut dyn Write, all: &Value) -> io::Result<()> {
    let LocationList { locations, systems, modules } = view(all);
    let line = |out: &mut dyn Write, name: &str, details: &str| {
        writeln!(out, "{}", escape::text(&format!("{name:<40}  {details}")))
    };
    let systems_at = |out: &mut dyn Write, location: Option<&str>, indent: &str| {
        for system in systems.iter().filter(|one| one.fields.location.as_deref() == location) {
            line(out, &format!("{indent}system {}", system.id), &system.fields.name)?;
            for module in modules.iter().filter(|module| module.fields.system == system.id) {
                let Module { name, index, stage, address, .. } = &module.fields;
                let details = format!("{name} {index}, {stage}, {address}");
                line(out, &format!("{indent}  module {}", module.id), &details)?;
            }
        }
        io::Result::Ok(())
    };
    for location in locations {
        let owner = ownership_text(&location.in_charge.unwrap_or_default());
        let details = format!("{}; owner: {owner}", location.fields.name);
        line(out, &format!("location {}", location.id), &details)?;
        systems_at(out, Some(&location.id), "  ")?;
    }
    systems_at(out, None, "")
}

/// Describes a location's owner in one line, given its `in_charge` object.
#[must_use]
pub fn charge_text(charge: &Value) -> String {
    ownership_text(&view(charge))
}

fn ownership_text(ownership: &Ownership) -> String {
    let Ownership { who, alone, epoch, since, by, incidents, offer, .. } = ownership;
    let alone = if *alone { ", acting alone" } else { "" };
    let offer = offer.map(|epoch| format!("; {epoch} offered")).unwrap_or_default();
    let by = if by.is_empty() { String::new() } else { format!(", requested by {by}") };
    let incidents = match incidents {
        0 => String::new(),
        count => format!("; BOTH SIDES were active, open incidents: {count}"),
    };
    format!("{who}{alone}, since {since} (epoch {epoch}{offer}){by}{incidents}")
}

/// Writes the result of [`LocationCaller::incidents`](crate::api::admin::LocationCaller::incidents).
///
/// # Errors
/// Writing to `out` fails.
pub fn write_incidents(out: &mut dyn Write, all: &Value) -> io::Result<()> {
    let all: Vec<Incidents> = view(all);
    if all.is_empty() {
        return writeln!(out, "no open incidents");
    }
    for Incidents { id, incidents, spans } in all {
        writeln!(out, "location {}: open incidents: {incidents}", escape::text(&id))?;
        for Span { side, token, began, until, state, tasks } in spans {
            let end = match state.as_str() {
                "goes_on" => " (ongoing)",
                "interrupted" => " or later",
                _ => "",
            };
            let period = format!("from {began} to {until}{end}");
            writeln!(out, "  {side:<5} acted alone {period}, token {token}, tasks: {tasks}")?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn list_is_a_tree_and_escapes_terminal_controls() {
        let all = json!({
            "locations": [{"id": "a", "name": "A", "in_charge": {"who": "edge", "by": "x\u{1b}[2J\ny"}}],
            "systems": [{"id": "free", "location": null}, {"id": "room", "location": "a"}],
            "modules": [{"id": "lamp", "system": "room", "name": "L\u{202e}", "future_key": 1}],
        });
        let mut out = Vec::new();
        write_locations(&mut out, &all).expect("a vector accepts everything");
        let text = String::from_utf8(out).expect("UTF-8");
        let names: Vec<_> = text.lines().map(|line| line[..40].trim_end()).collect();
        assert_eq!(names, ["location a", "  system room", "    module lamp", "system free"]);
        assert!(!text.contains(['\u{1b}', '\u{202e}']), "{text:?}");
    }
}
