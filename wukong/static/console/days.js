// Bar chart of messages per day. Its title shows the day under the pointer, or the one selected by arrow keys.
import { get } from "./api.js";
import { formatTick, axisTicks } from "./chart.js";
import { number, formatDate } from "./format.js";
import { t } from "./i18n.js";
import { Card, Choice, Empty, Loaded, useData, useWidth } from "./ui.js";
import { html, useRef, useState } from "./view.js";

const SPANS = [30, 90, 365];
const [HEIGHT, TOP, BOTTOM, LEFT] = [160, 8, 24, 44];
const TICK_PX = 80;
const WIDEST_PX = 40;

/** day: in the server's format, 2026-03-31. */
const date = (day, more) => formatDate(new Date(`${day}T12:00`), more);
const LONG = { weekday: "short", day: "numeric", month: "short", year: "numeric" };

/** The number of messages on each of the last days, in the browser's time zone. */
export const fetchDays = (count) => get("/message/days", { count, utc_offset_minutes: -new Date().getTimezoneOffset() });

/** today: the newest count of the last day; the other days are loaded once a day. */
export function Days({ today }) {
  const [span, setSpan] = useState(SPANS[0]);
  const data = useData(() => fetchDays(span), [span, today?.day]);
  const options = SPANS.map((count) => [count, t("{n} days", { n: count })]);
  return html`<${Card} title=${t("Messages per day")} extra=${html`<${Choice} label=${t("Duration")} options=${options} value=${span} onChoose=${setSpan} />`}>
    <${Loaded} data=${data}>
      ${(days) => (days.length ? html`<${Bars} days=${days.map((each) => (each.day === today?.day ? today : each))} />` : html`<${Empty}>${t("No messages in this period.")}<//>`)}
    <//>
  <//>`;
}

function Bars({ days }) {
  const place = useRef(null);
  const [pointed, setPointed] = useState(null);
  const width = useWidth(place) || 290;
  const at = Math.min(pointed ?? days.length - 1, days.length - 1);
  const { day, messages } = days[at];
  const high = Math.max(4, ...days.map((each) => each.messages)) * 1.05;
  const bottom = HEIGHT - BOTTOM;
  const step = Math.min((width - LEFT) / days.length, WIDEST_PX);
  const y = (value) => bottom - (value / high) * (bottom - TOP);
  const ticks = days.filter((_, index) => index % Math.ceil(TICK_PX / step) === 0 && LEFT + index * step + TICK_PX * 0.7 < width);
  const point = (event) => {
    const found = Math.floor((event.clientX - place.current.getBoundingClientRect().left - LEFT) / step);
    setPointed(Math.max(0, Math.min(found, days.length - 1)));
  };
  const turn = (event) => {
    const wanted = { ArrowLeft: at - 1, ArrowRight: at + 1, Home: 0, End: days.length - 1 }[event.key];
    if (wanted === undefined) return;
    event.preventDefault();
    setPointed(Math.max(0, Math.min(wanted, days.length - 1)));
  };
  const summary = `${date(day, LONG)}: ${number(messages)}`;
  return html`<figure class="chart">
    <figcaption>
      <span class="name">${t("{n} in total", { n: number(days.reduce((all, each) => all + each.messages, 0)) })}</span>
      <span class="now">${summary}</span>
    </figcaption>
    <div ref=${place} class="plot days" tabindex="0" role="slider" aria-label=${t("Messages per day")} aria-valuemin="1" aria-valuemax=${days.length} aria-valuenow=${at + 1} aria-valuetext=${summary} onPointerMove=${point} onPointerDown=${point} onPointerLeave=${() => setPointed(null)} onKeyDown=${turn}>
      <svg width=${width} height=${HEIGHT} aria-hidden="true">
        ${axisTicks(high).map((value) => html`<path class="grid" d=${`M${LEFT} ${y(value)}H${width}`} /><text x=${LEFT - 8} y=${y(value) + 4} text-anchor="end">${formatTick(value, high)}</text>`)}
        ${ticks.map((each) => html`<text x=${LEFT + days.indexOf(each) * step} y=${HEIGHT - 7}>${date(each.day, { day: "numeric", month: "short" })}</text>`)}
        ${days.map((each, index) => html`<rect class=${index === at && pointed !== null ? "pointed" : ""} x=${LEFT + index * step} y=${y(each.messages)} width=${Math.max(step - (step > 4 ? 2 : 0), 0.5)} height=${bottom - y(each.messages)} />`)}
      </svg>
    </div>
  </figure>`;
}
