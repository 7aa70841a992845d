// The table of edge locations, with their owners and incidents.

import { actionButton, badge, html, placeholder, table } from "./dom.js";
import { UNKNOWN, dateTime } from "./format.js";

/** @typedef {import("./api.js").Location} Location */

/** @type {Record<string, import("./dom.js").Tone>} */
const OWNER_TONES = { edge: "good", group: "accent" };

/**
 * @param {Location} location
 * @returns {HTMLElement}
 */
function incidents({ in_charge: { incidents }, spans }) {
  if (incidents === 0) return html("span", { class: "muted" }, "none");
  const periods = (spans ?? []).map(({ side, began, until, state, tasks }) => {
    const end = state === "goes_on" ? "now" : dateTime(until).slice(0, 19);
    return html(
      "li",
      {},
      `${side} acted alone, ${tasks} tasks`,
      html("small", {}, `${dateTime(began).slice(0, 19)} to ${end}`),
    );
  });
  return html("details", {}, html("summary", {}, badge("error", `${incidents} open`)), html("ul", {}, ...periods));
}

/**
 * @param {Location[]} locations
 * @returns {HTMLElement}
 */
export function locationsView(locations) {
  if (locations.length === 0) return placeholder("This cluster has no edge locations.");
  const rows = locations.map((location) => {
    const { id, name, description, in_charge: owner } = location;
    const failover = location.failover ? `after ${location.timeout_ms / 1000} s` : "off";
    const buttons = [
      owner.incidents > 0 && actionButton("acknowledge", "Acknowledge", id),
      owner.who !== "group" && actionButton("takeOver", "Take over", id),
      owner.who !== "edge" && actionButton("restore", "Restore", id),
    ];
    const cells = [
      [html("strong", {}, name), html("small", {}, [id !== name && id, description].filter(Boolean).join(" · "))],
      [badge(OWNER_TONES[owner.who] ?? "warning", owner.who), location.held && html("small", {}, "held")],
      [owner.since ? dateTime(owner.since).slice(0, 19) : UNKNOWN, owner.by && html("small", {}, `by ${owner.by}`)],
      [failover, html("small", {}, `profile ${location.profile}`)],
      [incidents(location)],
      [html("div", { class: "buttons" }, ...buttons)],
    ];
    return { id: `location-${id}`, cells };
  });
  return table(["Location", "Owner", "Since (UTC)", "Failover", "Incidents", ""], rows);
}
