//! Human-readable output for locations, systems and modules.

use std::io::{self, Write};

use serde_json::Value;

/// Writes what [`locations_json`](crate::runtime::locations_json) gives: what belongs together stands together.
///
/// # Errors
/// Those of `out`.
pub fn write_locations(out: &mut dyn Write, all: &Value) -> io::Result<()> {
    let of = |key: &str| all[key].as_array().into_iter().flatten();
    let line = |out: &mut dyn Write, depth: usize, record: &Value, what: &str| {
        let (kind, id) = (text_of(&record["kind"]), text_of(&record["id"]));
        let first = format!("{:depth$}{kind} {id}", "");
        writeln!(out, "{first:<40}  {what}")
    };
    let below = |out: &mut dyn Write, location: &Value, depth: usize| -> io::Result<()> {
        for system in of("systems").filter(|system| system["location"] == *location) {
            line(out, depth, system, text_of(&system["name"]))?;
            for module in of("modules").filter(|module| module["system"] == system["id"]) {
                let (name, index) = (text_of(&module["name"]), &module["index"]);
                let (stage, address) = (text_of(&module["stage"]), text_of(&module["address"]));
                line(out, depth + 2, module, &format!("{name} {index}, {stage}, {address}"))?;
            }
        }
        Ok(())
    };
    for location in of("locations") {
        let (name, charge) = (text_of(&location["name"]), charge_text(&location["in_charge"]));
        line(out, 0, location, &format!("{name}; in charge: {charge}"))?;
        below(out, &location["id"], 2)?;
    }
    below(out, &Value::Null, 0)
}

/// Who is in charge of a location, from its field `in_charge`.
#[must_use]
pub fn charge_text(charge: &Value) -> String {
    let [who, since, by] = ["who", "since", "by"].map(|key| text_of(&charge[key]));
    let alone = if charge["alone"] == true { ", by itself" } else { "" };
    let by = if by.is_empty() { String::new() } else { format!(", as {by} wanted") };
    let incidents = match charge["incidents"].as_u64() {
        None | Some(0) => String::new(),
        Some(number) => {
            format!("; BOTH SIDES were in charge at once, {number} times: see `incidents`")
        }
    };
    let offer = charge["offer"].as_u64().map(|epoch| format!("; {epoch} is offered"));
    let offer = offer.unwrap_or_default();
    format!("{who}{alone}, since {since} (epoch {}{offer}){by}{incidents}", charge["epoch"])
}

/// Writes what [`LocationCaller::incidents`](crate::runtime::LocationCaller::incidents) gives.
///
/// # Errors
/// Those of `out`.
pub fn write_incidents(out: &mut dyn Write, all: &Value) -> io::Result<()> {
    let all = all.as_array().map_or(&[][..], Vec::as_slice);
    if all.is_empty() {
        return writeln!(out, "no incident is open");
    }
    for one in all {
        writeln!(out, "location {}: open incidents: {}", text_of(&one["id"]), one["incidents"])?;
        for span in one["spans"].as_array().into_iter().flatten() {
            let [side, began, until, token] =
                ["side", "began", "until", "token"].map(|key| text_of(&span[key]));
            let end = match text_of(&span["state"]) {
                "goes_on" => " and on",
                "interrupted" => " at least",
                _ => "",
            };
            let what = format!("with {token}, tasks: {}", span["tasks"]);
            writeln!(out, "  {side:<5} by itself from {began} to {until}{end}, {what}")?;
        }
    }
    Ok(())
}

fn text_of(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
