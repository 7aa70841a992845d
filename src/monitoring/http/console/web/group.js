// The group at a glance: its health, a summary and the table of members.

import { actionButton, badge, html, table } from "./dom.js";
import { UNKNOWN, bytes, count, dateTime, priority } from "./format.js";

/** @typedef {import("./api.js").State} State */
/** @typedef {import("./api.js").Member} Member */
/** @typedef {import("./dom.js").Tone} Tone */

/**
 * @param {State} state
 * @param {number} node
 * @returns {string}
 */
export function nameOf({ members }, node) {
  return members.find((member) => member.node === node)?.name ?? `node ${node}`;
}

/**
 * @param {State} state
 * @returns {[Tone, string]}
 */
export function health({ status, members, locations, waits }) {
  if (!members.some(({ node }) => node === status.node)) return ["warning", "Removed"];
  if (status.histories.split_brain !== null) return ["error", "Split brain"];
  if (status.histories.rival !== null) return ["error", "Rival history"];
  if (status.histories.can_rejoin) return ["error", "Diverged"];
  if (!status.quorum) return ["error", "No quorum"];
  if (Array.isArray(locations) && locations.some(({ in_charge }) => in_charge.incidents > 0)) {
    return ["error", "Open incidents"];
  }
  if (waits.calls_held) return ["error", "Calls held"];
  const degraded = members.some(({ reachable, problems }) => !reachable || problems.length > 0);
  return degraded ? ["warning", "Degraded"] : ["good", "Healthy"];
}

/**
 * The summary's entry for an upgrade that is not finalized, if there is one.
 * @param {State} state
 * @returns {string[][]}
 */
function upgradeTile({ status: { upgrade } }) {
  if (upgrade.state === "not_finalized") return [["Upgrade", "not finalized", "run quorate upgrade finalize"]];
  return upgrade.state === "finalizing" ? [["Upgrade", "finalizing", "see quorate upgrade status"]] : [];
}

/**
 * The summary's entries for waiting timers and held calls.
 * @param {State} state
 * @returns {string[][]}
 */
function waitTiles({ waits: { timers_waiting_ms: late, holds_calls: holds, calls_held: held } }) {
  const tiles = [];
  if (late) tiles.push(["Timers waiting", `${count(late)} ms`, "raise events_max"]);
  if (holds || held) tiles.push(["Calls held", count(held ?? 0), "run quorate calls list"]);
  return tiles;
}

/**
 * @param {State} state
 * @returns {HTMLElement[]}
 */
export function summaryView(state) {
  const { leader, quorum, since, term, generation, sequence, service, durability } = state.status;
  const voters = state.members.filter(({ voter }) => voter);
  const up = voters.filter(({ reachable }) => reachable).length;
  const began = `since ${dateTime(since).slice(5, 19)} UTC`;
  return [
    ["Leader", leader !== null && quorum ? nameOf(state, leader) : "none", began],
    ["Voters reachable", `${up} of ${voters.length}`, `quorum is ${Math.floor(voters.length / 2) + 1}`],
    ["Term", String(term), `generation ${generation}`],
    ["Applied entry", count(sequence), `on ${state.status.name}`],
    ["Durability", `${durability.leader}/${durability.follower}`, "leader/followers"],
    ["Service", service, `cluster ${state.status.group_name}`],
    ...upgradeTile(state),
    ...waitTiles(state),
  ].map(([label, value, note]) =>
    html("div", {}, html("dt", {}, label), html("dd", {}, value, html("small", {}, note))),
  );
}

/**
 * @param {Member} member
 * @returns {HTMLElement}
 */
function roleBadge({ reachable, role, voter }) {
  if (!reachable) return badge("error", "unreachable");
  if (role === "leader") return badge("accent", "leader");
  if (role === null) return badge("neutral", voter ? "voter" : "observer");
  if (role === "none") return badge("warning", "no leader");
  return voter ? badge("good", "follower") : badge("neutral", "observer");
}

/**
 * @param {State} state
 * @returns {HTMLElement}
 */
export function membersView({ members, status }) {
  const voters = members.filter(({ voter }) => voter).length;
  const rows = members.map((member) => {
    const { node, name, voter, solo, lag_bytes: lag, problems } = member;
    const build = member.restart?.build;
    const canLead = voter && member.reachable && member.priority > 0 && node !== status.leader;
    const site = status.sites.find((listed) => listed.members.includes(node));
    const buttons = [
      canLead && actionButton("transfer", "Make leader", node),
      voter && voters === 2 && actionButton("solo", solo ? "Revoke solo" : "Allow solo", node),
      voter && actionButton("priority", "Priority", node),
      // A current member of a standby site already votes whenever that site is active.
      !voter &&
        !(site?.state === "standby" && site.current.includes(node)) &&
        actionButton("promote", "Promote", node),
      actionButton("remove", "Remove", node),
    ];
    const cells = [
      [html("strong", {}, name), html("small", {}, [`id ${node}`, member.address].filter(Boolean).join(" · "))],
      ...(status.sites.length > 0 ? [[site?.name ?? UNKNOWN]] : []),
      [roleBadge(member)],
      [voter ? priority(member.priority) : "no vote", solo && html("small", {}, "may run solo")],
      [lag === null ? UNKNOWN : bytes(lag)],
      [member.transport ?? UNKNOWN],
      [
        member.version ?? UNKNOWN,
        build?.running ? html("small", {}, ["build", build.running, build.version].filter(Boolean).join(" ")) : null,
        build?.staged ? html("small", {}, `staged ${build.staged}`) : null,
        build?.declined ? html("small", {}, `declined ${build.declined}`) : null,
      ],
      [
        problems.length === 0
          ? html("span", { class: "muted" }, "none")
          : html("ul", { class: "toned warning" }, ...problems.map((problem) => html("li", {}, problem))),
      ],
      [html("div", { class: "buttons" }, ...buttons)],
    ];
    return { id: `member-${node}`, cells };
  });
  const siteColumn = status.sites.length > 0 ? ["Site"] : [];
  return table(["Member", ...siteColumn, "Role", "Priority", "Lag", "Transport", "Version", "Problems", ""], rows);
}
