// The table of sites, with their readiness and lag.

import { badge, html, table } from "./dom.js";
import { UNKNOWN, count } from "./format.js";

/** @type {Record<string, import("./dom.js").Tone>} */
const STATE_TONES = { active: "accent", activating: "warning", deactivating: "warning" };

/**
 * @param {import("./api.js").Site[]} sites
 * @param {(node: number) => string} nameOf
 * @returns {HTMLElement}
 */
export function sitesView(sites, nameOf) {
  const rows = sites.map((site) => {
    const tone = STATE_TONES[site.state];
    const apart = site.other_history.length;
    const cells = [
      [html("strong", {}, site.name), html("small", {}, site.members.map(nameOf).join(", "))],
      [tone ? badge(tone, site.state) : site.state],
      [
        site.ready ? badge("good", "ready") : badge("error", "not ready"),
        apart > 0 && html("small", {}, `${apart} in another generation`),
      ],
      [`${site.reachable.length} of ${site.members.length}`],
      [site.lag_entries === null ? UNKNOWN : `${count(site.lag_entries)} entries`],
      [site.lag_seconds === null ? UNKNOWN : `${site.lag_seconds.toFixed(3)} s`],
    ];
    return { id: `site-${site.name}`, cells };
  });
  return table(["Site", "State", "Readiness", "Reachable", "Lag", "Behind by"], rows);
}
