// Formats numbers and times for display.

/** Shown in place of an unknown value. */
export const UNKNOWN = "–";

/** The names of the priorities 0 to 3. */
export const PRIORITIES = ["never", "normal", "high", "highest"];

/**
 * @param {number} value
 * @param {number} step
 * @param {string[]} units
 * @returns {string}
 */
function scaled(value, step, units) {
  let index = 0;
  for (; value >= step && index < units.length - 1; index += 1) value /= step;
  return `${Number(value.toPrecision(3))}${units[index]}`;
}

/** @type {(value: number) => string} */
export const count = (value) => Math.round(value).toLocaleString("en-US");

/** @type {(value: number) => string} */
export const shortCount = (value) => scaled(value, 1000, ["", "k", "M"]);

/** @type {(value: number) => string} */
export const bytes = (value) => scaled(value, 1024, [" B", " KiB", " MiB", " GiB", " TiB"]);

/** @type {(ns: number) => string} */
export const duration = (ns) => (ns === 0 ? "0" : scaled(ns, 1000, [" ns", " µs", " ms", " s"]));

/** @type {(value: number) => string} */
export const priority = (value) => PRIORITIES[value] ?? String(value);

/**
 * The time of day in UTC, as in the event file.
 * @type {(time: string | number) => string}
 */
export const clock = (time) => dateTime(time).slice(11, 19);

/** @type {(time: string | number) => string} */
export const dateTime = (time) => new Date(time).toJSON()?.replace("T", " ").slice(0, 23) ?? UNKNOWN;
