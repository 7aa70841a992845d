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
const ADMIN_COMMAND = "Q-1140";
const AUDIT_CODES = [ADMIN_COMMAND, "Q-1141"];
const TERMS_SHOWN = 8;
/** The most characters in the headline of a routine event, and in the command of an audit record. */
const HEADLINE_MAX = 120;
const COMMAND_MAX = 60;

/** A string in quotes. It may be a user's text, whose punctuation means nothing. */
const QUOTED = String.raw`"(?:[^"\\]|\\.)*"`;
/** A certificate or a key in Base64. A path begins with a slash. */
const ENCODED = /(?<![\w+/.-])[A-Za-z0-9][A-Za-z0-9+/]{99,}=*/g;
/** A hash or the id of a key. */
const HASH = /(?<= )(?=\d*[a-f])[0-9a-f]{16,}(?= |$)/g;
/** What a routine headline omits, outside quotes. */
const DETAIL = new RegExp(
  [
    `(${QUOTED})`,
    String.raw` \([^()"]*[,=][^()"]*\)`, // A list in parentheses, such as diagnostics or addresses.
    String.raw`, (?:at )?position \d+|, state hash \w+`,
    "[;.] .*", // Everything after the first clause.
  ].join("|"),
  "gs",
);
const AUDIT_RESULT = new RegExp(`${QUOTED}: (.*)`, "s");

/** @type {(event: NodeEvent) => boolean} */
const isProblem = ({ severity }) => severity === "warning" || severity === "error";

/** @type {Record<string, (event: NodeEvent) => boolean>} */
const FILTERS = {
  all: () => true,
  elections: ({ code }) => ELECTION_CODES.includes(code),
  problems: isProblem,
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
 * @param {string} text
 * @param {number} limit
 * @returns {string}
 */
function shortened(text, limit) {
  const characters = [...text.replace(ENCODED, "…").replace(HASH, "…").replace(/…( …)+/g, "…")];
  return characters.length > limit ? `${characters.slice(0, limit).join("")}…` : characters.join("");
}

/**
 * An admin command as words. Of arguments in JSON, the first two say what is done, and to what.
 * @param {string} command
 * @returns {string}
 */
function commandWords(command) {
  return command.replace(/\{.*\}$/s, (json) => {
    try {
      const values = Object.values(JSON.parse(json));
      const words = values.slice(0, 2).filter((value) => typeof value === "string" || typeof value === "number");
      return [...words, ...(words.length < values.length ? ["…"] : [])].join(" ");
    } catch {
      return json;
    }
  });
}

/**
 * What an operator reads without a click. A warning, an error and the result of a command keep all their sentences,
 * because any of them may be the remedy.
 * @param {NodeEvent} event
 * @param {(node: number) => string} nameOf
 * @returns {string}
 */
function headline(event, nameOf) {
  const { code, text } = event;
  const { who, order, role, leader, term } = event.details ?? {};
  if (isProblem(event)) return text.replace(ENCODED, "…");
  const result = code === ADMIN_COMMAND && AUDIT_RESULT.exec(text)?.[1];
  if (result && typeof order === "string") {
    return `${who} sent "${shortened(commandWords(order), COMMAND_MAX)}": ${result.replace(ENCODED, "…")}`;
  }
  if (code === ROLE_CHANGED && typeof leader === "number") {
    return `this node ${role === "leader" ? "leads" : `follows ${nameOf(leader)}`} in term ${term}`;
  }
  return shortened(text.replace(DETAIL, "$1"), HEADLINE_MAX);
}

/**
 * The headline of an event, which opens to its full text and its fields.
 * @param {NodeEvent} event
 * @param {(node: number) => string} nameOf
 * @returns {HTMLElement}
 */
function row(event, nameOf) {
  const { time, severity = "info", code, text, details } = event;
  const summary = html(
    "summary",
    {},
    html("time", { class: "muted", title: "UTC" }, dateTime(time)),
    html("span", { class: `toned ${severity === "info" ? "neutral" : severity}` }, severity),
    html("code", { class: "muted" }, code),
    html("span", {}, headline(event, nameOf)),
  );
  const fields = Object.entries(details ?? {}).flatMap(([name, value]) => [
    html("dt", {}, name),
    html("dd", {}, typeof value === "string" ? value : JSON.stringify(value)),
  ]);
  const body = html("div", {}, html("p", {}, text), fields.length > 0 && html("dl", {}, ...fields));
  return html("li", { "data-key": `${time} ${code} ${text}` }, html("details", {}, summary, body));
}

/**
 * @param {NodeEvent[]} events Newest first.
 * @param {string} filter A key of FILTERS.
 * @param {(node: number) => string} nameOf
 * @returns {HTMLElement[]}
 */
export function timelineView(events, filter, nameOf) {
  const items = events.filter(FILTERS[filter]).map((event) => row(event, nameOf));
  const list =
    items.length > 0 ? html("ol", { class: "events", tabindex: 0 }, ...items) : placeholder("No such events recently.");
  return [terms(events, nameOf), list];
}
