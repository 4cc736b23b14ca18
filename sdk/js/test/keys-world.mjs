/** A server with private files for `chatTest` and `pageTest`. */
export const BASE = "https://im.example.com/wukong-files/";
export const HOUR_MS = 3_600_000;

const idOf = (number) => `wkfile${`${number}`.padStart(36, "0")}`;
export const urlOf = (number, key) => `${BASE}${idOf(number)}/a.png${key ? `?key=${key}` : ""}`;
export const pictureOf = (number, fields) => ({ type: 2, url: urlOf(number), name: "a.png", ...fields });

/** Returns the server's state. Each file gets `key` unless a test has refused it, or no visible message names it. */
export function makePrivate(world) {
  const server = {
    key: "first",
    refused: [],
    setAccess(access) {
      world.files = { url: BASE, max_bytes: 100, can_upload: true, access };
    },
    answer(_, { channel_id, urls }) {
      const { rows, state } = world.group(channel_id);
      const payloads = rows.map((row) => atob(row.payload));
      const isShown = (id) =>
        payloads.findIndex((each) => each.includes(id)) + 1 >= state.first_seq &&
        !server.refused.map(idOf).includes(id);
      const query = world.files.access === "members" ? `?key=${server.key}` : "";
      const renew_in_s = query ? 600 : 0;
      return { urls: urls.map((id) => (isShown(id) ? `${BASE}${id}/file${query}` : null)), renew_in_s };
    },
    /** The number of files in each call so far. */
    get counts() {
      return world.calls.filter((each) => each.name === "file_urls").map((each) => each.urls.length);
    },
  };
  server.setAccess("members");
  world.answers.file_urls = server.answer;
  return server;
}
