// Serves the page from the device, and fetches a newer one for the next load. API calls pass by.

/** @typedef {Event & {request: Request, waitUntil(work: Promise<unknown>): void, respondWith(response: Promise<Response>): void}} WorkerEvent */

const FILES = ["./", "panel.js"].map((name) => new URL(name, location.href).href);

/** Replaces all files or none, so that an error page never takes the place of the panel. */
async function store() {
  await (await caches.open("panel")).addAll(FILES);
}

addEventListener("install", (event) => /** @type {WorkerEvent} */ (event).waitUntil(store()));

addEventListener("fetch", (untyped) => {
  const event = /** @type {WorkerEvent} */ (untyped);
  const file = event.request.url.split(/[?#]/)[0];
  if (!FILES.includes(file)) return;
  event.respondWith(caches.match(file).then((stored) => stored ?? fetch(event.request)));
  if (event.request.mode === "navigate") event.waitUntil(store().catch(() => undefined));
});
