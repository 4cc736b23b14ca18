// A line chart of the last 15 minutes. Its title shows the newest values, or those under the pointer.
import { brief, formatDate, timeOfDay } from "./format.js";
import { locale, t } from "./i18n.js";
import { useWidth } from "./ui.js";
import { html, useRef } from "./view.js";

const SPAN_S = 900;
const TICK_S = 300;
const [HEIGHT, TOP, RIGHT, BOTTOM, LEFT] = [132, 8, 18, 24, 44];

function latestValue(values) {
  for (let at = values.length - 1; at >= Math.max(0, values.length - 3); at -= 1) {
    if (values[at] !== null && values[at] !== undefined) return values[at];
  }
  return null;
}

/** Round numbers from 0 to `top` for an axis, at most five. */
export function axisTicks(top) {
  const power = 10 ** Math.floor(Math.log10(top / 4));
  const step = power * [1, 2, 5, 10].find((each) => each * power * 4 >= top);
  return Array.from({ length: Math.floor(top / step) + 1 }, (_, index) => index * step);
}

/** Format a number for an axis with at most four characters: 30,000 becomes 30K. top: the end of the axis, so that all its
 * numbers have the same form. */
export const formatTick = (value, top) => (top < 10_000 ? brief(value) : new Intl.NumberFormat(locale(), { notation: "compact" }).format(value));

/** Split points into line segments, which end where a value is missing. */
function lineSegments(points) {
  const found = [[]];
  for (const [x, y] of points) {
    if (y === null) found.push([]);
    else found.at(-1).push(`${x.toFixed(1)} ${y.toFixed(1)}`);
  }
  return found.filter((piece) => piece.length);
}

const lastOf = (times) => times.at(-1) ?? Date.now() / 1000;

function Plot({ width, unit, times, lines, pointed }) {
  const last = lastOf(times);
  const first = last - SPAN_S;
  const high = Math.max(unit === "ms" ? 2 : 4, ...lines.flatMap((line) => line.values)) * 1.1;
  const bottom = HEIGHT - BOTTOM;
  const x = (time) => LEFT + ((time - first) / SPAN_S) * (width - LEFT - RIGHT);
  const y = (value) => bottom - (value / high) * (bottom - TOP);
  const ticks = [1, 2, 3].map((each) => (Math.floor(first / TICK_S) + each) * TICK_S);
  const isLate = times[pointed] > last - SPAN_S / 2;
  const minute = (time) => formatDate(new Date(time * 1000), { hour: "2-digit", minute: "2-digit" });
  return html`<svg width=${width} height=${HEIGHT} aria-hidden="true">
    ${axisTicks(high).map((value) => html`<path class="grid" d=${`M${LEFT} ${y(value)}H${width - RIGHT}`} /><text x=${LEFT - 8} y=${y(value) + 4} text-anchor="end">${formatTick(value, high)}</text>`)}
    ${ticks.map((time) => html`<path class="grid" d=${`M${x(time)} ${TOP}V${bottom}`} /><text x=${x(time)} y=${HEIGHT - 7} text-anchor="middle">${minute(time)}</text>`)}
    ${lines.map((line, index) => {
      const points = line.values.map((value, at) => [x(times[at]), times[at] < first ? null : value === null || value === undefined ? null : y(value)]);
      return lineSegments(points).map((piece) => html`
        ${lines.length === 1 && piece.length > 1 && html`<path class="area" d=${`M${piece[0].split(" ")[0]} ${bottom}L${piece.join("L")}V${bottom}Z`} />`}
        <path class=${`${piece.length > 1 ? "line" : "point"} line-${index + 1}`} d=${piece.length > 1 ? `M${piece.join("L")}` : `M${piece[0]}h0`} />`);
    })}
    ${times[pointed] >= first && html`<path class="pointer" d=${`M${x(times[pointed])} ${TOP}V${bottom}`} />
      <text class="when" x=${x(times[pointed]) + (isLate ? -6 : 6)} y=${TOP + 8} text-anchor=${isLate ? "end" : "start"}>${timeOfDay(times[pointed] * 1000)}</text>
      ${lines.map(({ values }, index) => typeof values[pointed] === "number" && html`<path class=${`point line-${index + 1}`} d=${`M${x(times[pointed])} ${y(values[pointed])}h0`} />`)}`}
  </svg>`;
}

/** times: unix seconds, ascending. lines: [{label, values}]; a missing value is null. pointed: index of the time under the
 * pointer, which all charts of the page share. onPoint: called with that index, or null when the pointer leaves. */
export function Chart({ title, unit, times, lines, pointed, onPoint }) {
  const place = useRef(null);
  const width = useWidth(place) || 290;
  const shown = (values) => brief(times[pointed] === undefined ? latestValue(values) : values[pointed]);
  const now = lines.map((line) => `${brief(latestValue(line.values))} ${unit} ${line.label}`.trim());
  const point = (event) => {
    const share = (event.clientX - place.current.getBoundingClientRect().left - LEFT) / (width - LEFT - RIGHT);
    const time = lastOf(times) - (1 - share) * SPAN_S;
    const near = times.findIndex((each, at) => at === times.length - 1 || (each + times[at + 1]) / 2 > time);
    onPoint(near < 0 ? null : near);
  };
  return html`<figure class="chart">
    <figcaption>
      <span class="name">${title}</span>
      <span class="now">
        ${lines.map((line, index) => html`<span class=${`key key-${index + 1}`}>
          ${lines.length > 1 && html`<i></i>`}${shown(line.values)}${unit && html` <span class="unit">${line.label ? `${unit} · ${line.label}` : unit}</span>`}
        </span>`)}
      </span>
    </figcaption>
    <div ref=${place} class="plot" onPointerMove=${point} onPointerDown=${point} onPointerLeave=${() => onPoint(null)} role="img" aria-label=${t("{title}, last 15 minutes; now {value}", { title, value: now.join(", ") })}>
      <${Plot} width=${width} unit=${unit} times=${times} lines=${lines} pointed=${pointed} />
    </div>
  </figure>`;
}
