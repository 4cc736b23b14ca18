/** The icons of the elements. */
import { h, type VNode } from "./dom.js";

function circle(x: number, y: number, r: number): string {
  return `M${x - r} ${y}a${r} ${r} 0 1 0 ${2 * r} 0a${r} ${r} 0 1 0 ${-2 * r} 0`;
}

/** SVG paths on a grid of 20 by 20. */
const ICONS = {
  attach: "M16 9.5l-6 6a3.9 3.9 0 0 1-5.5-5.5l6.25-6.25a2.6 2.6 0 0 1 3.7 3.7L8.2 13.7a1.3 1.3 0 0 1-1.85-1.85L12 6.2",
  back: "M12.5 4l-6 6 6 6",
  bell: "M4 14h12l-1.5-2.5V8a4.5 4.5 0 0 0-9 0v3.5zM8.5 17h3",
  block: `${circle(10, 10, 7)}M5 5l10 10`,
  chat: "M4.5 3.5h11a2 2 0 0 1 2 2V12a2 2 0 0 1-2 2h-6L6 17v-3H4.5a2 2 0 0 1-2-2V5.5a2 2 0 0 1 2-2z",
  close: "M5 5l10 10M15 5L5 15",
  copy: "M7.5 7.5h9v9h-9zM4.5 12.5h-1v-9h9v1",
  down: "M4.5 7.5L10 13l5.5-5.5",
  download: "M10 3.5V13M6 9l4 4 4-4M4 16.5h12",
  edit: "M3.5 16.5l1-4 9-9 3 3-9 9zM11.5 5.5l3 3",
  failed: `${circle(10, 10, 7)}M10 6.5v4M10 13.5v.01`,
  file: "M5 2.5h6.5l4 4v11H5zM11 2.5V7h4.5",
  group: "M8.25 3l-2 14M13.75 3l-2 14M3.75 7.25H17M3 12.75h13.25",
  members: `${circle(7.5, 6.5, 3)}M2.5 16.5a5 4.5 0 0 1 10 0M13 3.75a3 3 0 0 1 0 5.5M15 12.5a4.5 4.5 0 0 1 2.5 4`,
  microphone: "M7.5 5a2.5 2.5 0 0 1 5 0v4.5a2.5 2.5 0 0 1-5 0zM4.75 9.5a5.25 5.25 0 0 0 10.5 0M10 14.75v2.75",
  more: `${circle(4.5, 10, 0.7)}${circle(10, 10, 0.7)}${circle(15.5, 10, 0.7)}`,
  muted: "M4 14h12l-1.5-2.5V8a4.5 4.5 0 0 0-9 0v3.5zM8.5 17h3M3 3l14 14",
  next: "M4 10h12M11 5l5 5-5 5",
  pause: "M6 4.5h2v11H6zM12 4.5h2v11h-2z",
  picture: `M3 4h14v12H3zM3 14l4.5-4.5L14 16${circle(13, 8, 1)}`,
  pin: "M7 3h6M8 3v5l-3 4h10l-3-4V3M10 12v5.5",
  play: "M7 4.5l9 5.5-9 5.5z",
  read: "M1.5 10.5l4 4L13 6M10 14l.5.5L18.5 6",
  recall: "M3.5 5.5h13M8 3h4M5.5 5.5L6 17h8l.5-11.5M8.5 9v4.5M11.5 9v4.5",
  reply: "M8 4.5L3 9l5 4.5M3 9h8.5a5.5 5.5 0 0 1 5.5 5.5v1",
  report: "M5 17.5v-14h10.5L13 7.5l2.5 4H5",
  search: `${circle(9, 9, 5.5)}M13 13l4 4`,
  send: "M10 16V4.5M5 9.5l5-5 5 5",
  sending: `${circle(10, 10, 6.5)}M10 6.5V10l2.5 1.5`,
  sent: "M4 10.5l4 4L16 6",
  thread:
    "M4.5 3.5h11a2 2 0 0 1 2 2V12a2 2 0 0 1-2 2h-6L6 17v-3H4.5a2 2 0 0 1-2-2V5.5a2 2 0 0 1 2-2zM6.5 7.25h7M6.5 10.25h4.5",
  zoomIn: `${circle(9, 9, 5.5)}M13 13l4 4M6.75 9h4.5M9 6.75v4.5`,
  zoomOut: `${circle(9, 9, 5.5)}M13 13l4 4M6.75 9h4.5`,
};

export type IconName = keyof typeof ICONS;

/** Draws an icon. label: for one that stands without words. */
export function drawIcon(name: IconName, label?: string): VNode {
  return h(
    "span.icon",
    { title: label },
    h("svg", { viewBox: "0 0 20 20", "aria-hidden": true }, h("path", { d: ICONS[name] })),
    label && h("span.hidden", {}, label),
  );
}
