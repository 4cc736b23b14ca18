/** Keeps the page's own files, so that it loads without a network. vite.config.ts defines PATHS. */
const PREFIX = "team-chat ";
const CACHE = PREFIX + PATHS.join();
const NETWORK_WAIT_MS = 3_000;

async function install() {
  const cache = await caches.open(CACHE);
  await cache.addAll(PATHS.map((path) => new Request(path, { cache: "no-cache" })));
  await self.skipWaiting();
}

async function deleteOldCaches() {
  const names = (await caches.keys()).filter((name) => name.startsWith(PREFIX) && name !== CACHE);
  await Promise.all(names.map((name) => caches.delete(name)));
}

async function respond(request, path) {
  const stored = await caches.match(path, { cacheName: CACHE, ignoreVary: true });
  if (!stored || path !== "/") {
    return stored ?? fetch(request);
  }
  // The page itself comes from the network if possible, so that a reload shows a new build.
  const fresh = fetch(request).then((response) => (response.status < 500 ? response : stored));
  const late = new Promise((resolve) => setTimeout(resolve, NETWORK_WAIT_MS, stored));
  return Promise.race([fresh.catch(() => stored), late]);
}

self.addEventListener("install", (event) => event.waitUntil(install()));
self.addEventListener("activate", (event) => event.waitUntil(deleteOldCaches()));
self.addEventListener("fetch", (event) => {
  const { origin, pathname } = new URL(event.request.url);
  if (origin === location.origin && PATHS.includes(pathname)) {
    event.respondWith(respond(event.request, pathname));
  }
});
