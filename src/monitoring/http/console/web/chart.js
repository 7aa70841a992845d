// Draws the samples of the last minutes as a line chart.

import { html, render, svg } from "./dom.js";
import { UNKNOWN, clock } from "./format.js";

/** @typedef {import("./history.js").Sample} Sample */

/**
 * @typedef {object} Chart
 * @property {string} title
 * @property {{key: "rate" | "p50" | "p99", label: string, tone: import("./dom.js").Tone}[]} series
 * @property {(value: number) => string} format
 * @property {number} least The smallest upper end of the value axis.
 */

const HEIGHT = 150;
const MARGIN = { top: 14, right: 14, bottom: 24, left: 62 };
const SPAN_MIN_MS = 60_000;
const TICKS_MS = [15_000, 30_000, 60_000, 120_000, 300_000];
const TICK_WIDTH_MIN = 80;

/**
 * The next round number whose half is round too.
 * @param {number} value
 * @returns {number}
 */
function roundUp(value) {
  const unit = 10 ** Math.floor(Math.log10(value));
  return unit * ([1, 2, 3, 4, 6, 8].find((factor) => factor * unit >= value) ?? 10);
}

/**
 * Splits a series at its gaps.
 * @param {Sample[]} samples
 * @param {Chart["series"][number]["key"]} key
 * @returns {[number, number][][]} Runs of times and values.
 */
function runs(samples, key) {
  /** @type {[number, number][][]} */
  const found = [[]];
  for (const { time, [key]: value } of samples) {
    if (value === null) found.push([]);
    else found[found.length - 1].push([time, value]);
  }
  return found.filter((run) => run.length > 0);
}

/**
 * @param {HTMLElement} panel
 * @param {Chart} chart
 * @param {Sample[]} samples Oldest first.
 * @param {number | null} pointer The pointer's distance from the panel's left edge. The legend shows the values there.
 * @returns {void}
 */
export function drawChart(panel, { title, series, format, least }, samples, pointer) {
  const width = panel.clientWidth;
  const [left, right, top, bottom] = [MARGIN.left, width - MARGIN.right, MARGIN.top, HEIGHT - MARGIN.bottom];
  const end = samples.at(-1)?.time ?? Date.now();
  const span = Math.max(SPAN_MIN_MS, end - (samples[0]?.time ?? end));
  const highest = roundUp(Math.max(least, ...series.flatMap(({ key }) => samples.map((sample) => sample[key] ?? 0))));
  /** @type {(time: number) => number} */
  const x = (time) => Math.round(right - ((end - time) / span) * (right - left));
  /** @type {(value: number) => number} */
  const y = (value) => Math.round(bottom - (value / highest) * (bottom - top));
  /** @type {(time: number) => SVGElement} */
  const marker = (time) => svg("line", { class: "marker", x1: x(time), x2: x(time), y1: top, y2: bottom });

  const parts = [0, highest / 2, highest].flatMap((value) => [
    svg("line", { class: "grid", x1: left, x2: right, y1: y(value) + 0.5, y2: y(value) + 0.5 }),
    svg("text", { x: left - 8, y: y(value) + 4, "text-anchor": "end" }, format(value)),
  ]);
  const tick = TICKS_MS.find((ms) => (ms / span) * (right - left) >= TICK_WIDTH_MIN) ?? span;
  for (let time = Math.ceil((end - span) / tick) * tick; x(time) < right - 14; time += tick) {
    parts.push(svg("text", { x: x(time), y: HEIGHT - 8, "text-anchor": "middle" }, clock(time)));
  }
  for (const { key, tone } of series) {
    for (const run of runs(samples, key)) {
      const points = run.map(([time, value]) => `${x(time)},${y(value)}`);
      const floor = `V${bottom}H${x(run[0][0])}Z`;
      parts.push(svg("path", { class: `area ${tone}`, d: `M${points.join("L")}${floor}` }));
      parts.push(svg("path", { class: `curve ${tone}`, d: `M${points.join("L")}h0` }));
    }
  }
  samples.forEach(({ time, term }, index) => {
    if (index === 0 || term === samples[index - 1].term) return;
    parts.push(marker(time), svg("text", { x: x(time), y: top - 4, "text-anchor": "end" }, `term ${term}`));
  });

  const pointed = pointer === null ? undefined : samples.find(({ time }) => x(time) >= pointer);
  if (pointed) parts.push(marker(pointed.time));
  const legend = series.map(({ key, label, tone }) => {
    const value = (pointed ?? samples.at(-1))?.[key] ?? null;
    return html(
      "span",
      { class: `legend ${tone}` },
      `${label} `,
      html("b", {}, value === null ? UNKNOWN : format(value)),
    );
  });
  render(
    panel,
    html(
      "div",
      { class: "heading" },
      html("h2", {}, title),
      pointed && html("time", {}, clock(pointed.time)),
      ...legend,
    ),
    svg("svg", { width, height: HEIGHT, role: "img", "aria-label": title }, ...parts),
  );
}
