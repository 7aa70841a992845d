// The output streams, and their subscribers.

import { badge, html, placeholder, table } from "./dom.js";
import { UNKNOWN, count } from "./format.js";

/** @typedef {import("./api.js").State} State */
/** @typedef {import("./dom.js").Child} Child */

/**
 * The serving node's streams and subscribers. The lists may be shorter than the counts.
 * @typedef {object} Output
 * @property {number} stream_count
 * @property {{name: string, last: number, subscribers: number}[]} streams
 * @property {number} subscriber_count
 * @property {{address: string, identity: string | null, stream: string, lag: number | null, stalled: boolean}[]} subscribers
 */

/** @type {(shown: number, all: number) => Child} */
const omitted = (shown, all) => all > shown && placeholder(`And ${count(all - shown)} more.`);

/**
 * @param {State} state
 * @returns {Child[]}
 */
export function streamsView({ output, status }) {
  if (!output) return [placeholder("Log in to see the streams.")];
  const rows = output.streams.map(({ name, last, subscribers }) => ({
    id: `stream-${name}`,
    cells: [[html("strong", {}, name)], [count(last)], [count(subscribers)]],
  }));
  const columns = ["Stream", "Last message", `Subscribers at ${status.name}`];
  return [table(columns, rows), omitted(rows.length, output.stream_count)];
}

/**
 * @param {State} state
 * @returns {Child[]}
 */
export function subscribersView({ output, members, status }) {
  const counts = members.flatMap(({ name, subscribers }) => (subscribers === null ? [] : `${subscribers} at ${name}`));
  const totals = placeholder(counts.length ? `Connected: ${counts.join(", ")}.` : "No member reports an output port.");
  if (!output?.subscribers.length) return [totals];
  const rows = output.subscribers.map(({ address, identity, stream, lag, stalled }) => ({
    id: `subscriber-${address}`,
    cells: [
      [html("strong", {}, identity ?? "no identity"), html("small", {}, address)],
      [stream],
      [lag === null ? UNKNOWN : count(lag)],
      [stalled ? badge("warning", "stalled") : badge("good", "reading")],
    ],
  }));
  const columns = [`Subscriber at ${status.name}`, "Stream", "Unsent messages", "State"];
  return [totals, table(columns, rows), omitted(rows.length, output.subscriber_count)];
}
