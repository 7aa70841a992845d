// The table of sites, with their readiness, their lag and the actions that apply.

import { actionButton, badge, html, table } from "./dom.js";
import { UNKNOWN, count } from "./format.js";

/** @type {Record<string, import("./dom.js").Tone>} */
const STATE_TONES = { active: "accent", activating: "warning", deactivating: "warning" };

/** @type {(site: import("./api.js").Site) => string} */
export const lagOf = ({ lag_entries: lag }) =>
  lag === null ? UNKNOWN : `${count(lag)} ${lag === 1 ? "entry" : "entries"}`;

/**
 * The button for a take-over, if the serving node has no quorum and its site is not the only one with votes.
 * @param {import("./api.js").Status} status
 * @returns {HTMLElement | undefined}
 */
export function takeOverButton({ node, quorum, sites, histories }) {
  const own = sites.find(({ members }) => members.includes(node));
  if (quorum || !histories.can_restart || !own || own.state === "active") return undefined;
  return actionButton("takeOverSite", "Take over", own.name);
}

/**
 * @param {import("./api.js").Status} status
 * @param {(node: number) => string} nameOf
 * @returns {HTMLElement}
 */
export function sitesView(status, nameOf) {
  const rows = status.sites.map((site) => {
    const tone = STATE_TONES[site.state];
    const apart = site.other_history.length;
    const canSwitch = status.quorum && apart === 0 && ["standby", "deactivating"].includes(site.state);
    const buttons = [
      canSwitch && actionButton("switchSite", "Switch", site.name),
      status.quorum && apart > 0 && site.state === "standby" && actionButton("rejoinSite", "Rejoin", site.name),
      site.members.includes(status.node) && takeOverButton(status),
    ];
    const cells = [
      [html("strong", {}, site.name), html("small", {}, site.members.map(nameOf).join(", "))],
      [tone ? badge(tone, site.state) : site.state],
      [
        site.ready ? badge("good", "ready") : badge("error", "not ready"),
        apart > 0 && html("small", {}, `${apart} in another generation`),
      ],
      [`${site.reachable.length} of ${site.members.length}`],
      [lagOf(site)],
      [site.lag_seconds === null ? UNKNOWN : `${site.lag_seconds.toFixed(3)} s`],
      [html("div", { class: "buttons" }, ...buttons)],
    ];
    return { id: `site-${site.name}`, cells };
  });
  return table(["Site", "State", "Readiness", "Reachable", "Lag", "Behind by", ""], rows);
}
