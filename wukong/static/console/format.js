// Formatting of numbers, sizes, times and payloads.
import { readContent } from "./content.js";
import { locale, t } from "./i18n.js";
import { threadOf } from "./threads.js";

export const NOTHING = "–";
const ERASED_PAYLOAD = btoa('{"type":0}');

// Cache of Intl objects: they are slow to create, and long tables are rendered every two seconds.
const formats = {};

export function number(value, digits = 0) {
  if (value === null || value === undefined || Number.isNaN(value)) return NOTHING;
  return (formats[locale() + digits] ??= new Intl.NumberFormat(locale(), { maximumFractionDigits: digits })).format(value);
}

/** Format a number with few digits: 0.42, 3.1, 18, 12,400. */
export function brief(value) {
  if (value === null || value === undefined) return NOTHING;
  return number(value, value < 1 ? 2 : value < 10 ? 1 : 0);
}

export function bytes(value) {
  if (value === null || value === undefined) return NOTHING;
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  let at = 0;
  while (value >= 1024 && at < units.length - 1) {
    value /= 1024;
    at += 1;
  }
  return `${number(value, at && value < 10 ? 1 : 0)} ${units[at]}`;
}

export function age(seconds) {
  if (seconds === null || seconds === undefined) return NOTHING;
  const s = Math.floor(seconds);
  if (s < 60) return t("{n} s", { n: s });
  if (s < 3600) return t("{n} min", { n: Math.floor(s / 60) });
  if (s < 86400) return t("{n} h", { n: Math.floor(s / 3600) });
  return t("{n} d", { n: number(Math.floor(s / 86400)) });
}

/** Format a Date. options: of Intl.DateTimeFormat. */
export const formatDate = (at, options) => (formats[locale() + JSON.stringify(options)] ??= new Intl.DateTimeFormat(locale(), options)).format(at);

/** The date and time of a Date in the browser's time zone, such as "2026-03-01T14:05:30.000". */
const toLocalIso = (at) => new Date(at - at.getTimezoneOffset() * 60_000).toISOString().slice(0, -1);

/** The browser's time zone at a Date, such as "UTC+8" or "UTC-3:30". Abbreviations like CST are ambiguous. */
function zoneAt(at) {
  const minutes = Math.abs(at.getTimezoneOffset());
  const rest = minutes % 60 ? `:${String(minutes % 60).padStart(2, "0")}` : "";
  return minutes ? `UTC${at.getTimezoneOffset() < 0 ? "+" : "-"}${Math.floor(minutes / 60)}${rest}` : "UTC";
}

/** Format unix milliseconds with the date and the zone, so that operators can paste the time into a command on any machine. */
export function clock(ms, showsMs = false) {
  if (!ms) return NOTHING;
  const at = new Date(ms);
  return `${toLocalIso(at).replace("T", " ").slice(0, showsMs ? undefined : -4)} ${zoneAt(at)}`;
}

/** Format unix milliseconds as a time of day with the zone, where a date has no room. */
export const timeOfDay = (ms) => clock(ms).replace(/^\S+ /, "");

/** Format a Date as the value of an <input type="datetime-local">, in the browser's time zone. */
export const toInputTime = (at) => toLocalIso(at).slice(0, 16);

/** Format a range [earliest, latest] of unix milliseconds; as one time if it is shorter than a minute. */
export const timeRange = ([low, high]) => (high - low < 60_000 ? clock(low) : t("{from} to {until}", { from: clock(low), until: clock(high) }));

function describe({ text, file, quote, other, binaryBytes }) {
  const quoted = quote && `${quote.names.join(" · ")}: ${describe(quote)}`;
  const besides = [file?.name, file?.url, quoted && `> ${quoted}`, other].filter(Boolean).map((each) => `[${each}]`);
  return [binaryBytes && t("{n} bytes", { n: binaryBytes }), text, ...besides].filter(Boolean).join(" ");
}

/** Format a message's payload: its text, followed by its file, its quote and the texts of its other fields. */
export function payload(base64) {
  return base64 === ERASED_PAYLOAD ? t("(erased)") : describe(readContent(base64));
}

/** Format a value of a problem or sentence: its name ends in its unit, and a list contains slots. wukong/api/monitoring/problem.py does the same. */
function formatValue(name, value) {
  if (/_(ms|at)$/.test(name)) {
    const [low, high = low] = [value].flat();
    return low && high - low >= 60_000 ? timeRange([low, high]) : clock(high, name.endsWith("_ms"));
  }
  if (Array.isArray(value)) return value.length > 8 ? t("{n} slots", { n: number(value.length) }) : t(value.length > 1 ? "slots {list}" : "slot {list}", { list: value.join(", ") });
  if (typeof value !== "number") return t(value);
  return name.endsWith("_bytes") ? bytes(value) : name.endsWith("_s") ? age(value) : name.endsWith("_count") ? number(value) : String(value);
}

export const fillTemplate = (template, values) => t(template, Object.fromEntries(Object.entries(values).map(([name, value]) => [name, formatValue(name, value)])));

export const TYPES = [
  [1, "Person"],
  [2, "Group"],
  [3, "Customer service"],
  [4, "Community"],
  [5, "Community topic"],
  [6, "Info"],
  [7, "Data"],
  [8, "Temporary"],
  [9, "Live"],
  [10, "Visitors"],
  [11, "Agent"],
  [12, "Agent group"],
];

/** id: the channel's, because apps may also use the type of threads for channels of their own. */
export function typeName(type, id) {
  if (threadOf(id, type)) return t("Thread");
  const found = TYPES.find(([value]) => value === Number(type));
  return found ? t(found[1]) : t("Type {n}", { n: type });
}
