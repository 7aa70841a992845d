// The table of edge locations, with their owners, edges, code and incidents.

import { actionButton, badge, html, placeholder, table } from "./dom.js";
import { UNKNOWN, bytes, dateTime } from "./format.js";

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
 * @param {Location} location
 * @returns {(HTMLElement | string)[]}
 */
function connection({ edge }) {
  if (!edge) return [UNKNOWN];
  if (!edge.connected) return [badge("warning", "not connected")];
  const lag = edge.copy_lag_bytes === null ? "no copy" : `copy ${bytes(edge.copy_lag_bytes)} behind`;
  return [badge("good", "connected"), html("small", {}, lag)];
}

/**
 * The recorded commit, and what the edge has reported.
 * @param {Location} location
 * @returns {(HTMLElement | string)[]}
 */
function code({ commit, edge }) {
  const short = (/** @type {string} */ name) => name.replace(/^([0-9a-f]{8})[0-9a-f]{32,}$/, "$1");
  const recorded = short(commit) || UNKNOWN;
  if (!edge?.code) return [recorded, html("small", {}, "edge: unknown")];
  const { ready, checked_out: checkedOut, running, problem } = edge.code;
  let reported = ready ? "needs no checkout" : "lacks it";
  if (running.length > 0) reported = `runs ${running.map(short).join(", ")}`;
  else if (checkedOut) reported = `has ${short(checkedOut)}`;
  const cell = [recorded, html("small", {}, `edge ${reported}`)];
  if (problem) cell.push(html("details", {}, html("summary", {}, badge("warning", "outdated")), problem));
  return cell;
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
      connection(location),
      code(location),
      [failover, html("small", {}, `profile ${location.profile}`)],
      [incidents(location)],
      [html("div", { class: "buttons" }, ...buttons)],
    ];
    return { id: `location-${id}`, cells };
  });
  return table(["Location", "Owner", "Since (UTC)", "Edge", "Commit", "Failover", "Incidents", ""], rows);
}
