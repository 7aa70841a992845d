// The terms and events that the serving node has recorded.

import { html, placeholder } from "./dom.js";
import { dateTime } from "./format.js";

/** @typedef {import("./api.js").NodeEvent} NodeEvent */

const ROLE_CHANGED = "Q-1010";
const ELECTION_CODES = [
  ROLE_CHANGED,
  "Q-1007",
  "Q-1009",
  "Q-1101",
  "Q-1113",
  "Q-1115",
  "Q-1116",
  "Q-1180",
  "Q-1185",
  "Q-1305",
];
const AUDIT_CODES = ["Q-1140", "Q-1141"];
const TERMS_SHOWN = 8;

/** @type {Record<string, (event: NodeEvent) => boolean>} */
const FILTERS = {
  all: () => true,
  elections: ({ code }) => ELECTION_CODES.includes(code),
  problems: ({ severity }) => severity === "warning" || severity === "error",
  audit: ({ code }) => AUDIT_CODES.includes(code),
};

/**
 * @param {NodeEvent[]} events Newest first.
 * @param {(node: number) => string} nameOf
 * @returns {HTMLElement}
 */
function terms(events, nameOf) {
  // A node that restarts enters the same term again. The oldest event wins.
  const changes = events.filter(({ code, details }) => code === ROLE_CHANGED && details);
  const first = new Map(changes.map((event) => [`${event.details?.generation}/${event.details?.term}`, event]));
  const items = [...first.values()].slice(0, TERMS_SHOWN).map(({ time, details }, index) => {
    const leader = typeof details?.leader === "number" ? ` · ${nameOf(details.leader)}` : "";
    const title = html("strong", {}, `Term ${details?.term}`);
    return html(
      "li",
      { class: index === 0 ? "accent" : "neutral" },
      title,
      leader,
      html("small", {}, dateTime(time).slice(0, 19)),
    );
  });
  return html("ol", { class: "terms", "aria-label": "Terms and their leaders, newest first" }, ...items);
}

/**
 * @param {NodeEvent[]} events Newest first.
 * @param {string} filter A key of FILTERS.
 * @param {(node: number) => string} nameOf
 * @returns {HTMLElement[]}
 */
export function timelineView(events, filter, nameOf) {
  const items = events
    .filter(FILTERS[filter])
    .map(({ time, severity = "info", code, text }) =>
      html(
        "li",
        {},
        html("time", { class: "muted", title: "UTC" }, dateTime(time)),
        html("span", { class: `toned ${severity === "info" ? "neutral" : severity}` }, severity),
        html("code", { class: "muted" }, code),
        html("span", {}, text),
      ),
    );
  const list =
    items.length > 0 ? html("ol", { class: "events", tabindex: 0 }, ...items) : placeholder("No such events recently.");
  return [terms(events, nameOf), list];
}
