// Small parts that the whole page uses: icons, avatars and forms.
import { t } from "./i18n.js";
import { withoutPrefix } from "./names.js";
import { html } from "./view.js";

const AVATAR_COLOURS_COUNT = 6;
const INPUT_METHOD_KEY_CODE = 229;
const circle = (x, y, r) => `M${x - r} ${y}a${r} ${r} 0 1 0 ${2 * r} 0a${r} ${r} 0 1 0 ${-2 * r} 0`;

/** SVG paths on a grid of 20 by 20. */
const ICONS = {
  add: "M10 4v12M4 10h12",
  back: "M12.5 4l-6 6 6 6",
  bell: "M4 14h12l-1.5-2.5V8a4.5 4.5 0 0 0-9 0v3.5zM8.5 17h3",
  chat: "M4.5 3.5h11a2 2 0 0 1 2 2V12a2 2 0 0 1-2 2h-6L6 17v-3H4.5a2 2 0 0 1-2-2V5.5a2 2 0 0 1 2-2z",
  close: "M5 5l10 10M15 5L5 15",
  down: "M4.5 7.5L10 13l5.5-5.5",
  edit: "M3.5 16.5l1-4 9-9 3 3-9 9zM11.5 5.5l3 3",
  failed: `${circle(10, 10, 7)}M10 6.5v4M10 13.5v.01`,
  group: "M8.25 3l-2 14M13.75 3l-2 14M3.75 7.25H17M3 12.75h13.25",
  members: `${circle(7.5, 6.5, 3)}M2.5 16.5a5 4.5 0 0 1 10 0M13 3.75a3 3 0 0 1 0 5.5M15 12.5a4.5 4.5 0 0 1 2.5 4`,
  moon: "M16.5 11.5a6.75 6.75 0 1 1-8-8 5.75 5.75 0 0 0 8 8z",
  more: `${circle(4.5, 10, 0.7)}${circle(10, 10, 0.7)}${circle(15.5, 10, 0.7)}`,
  muted: "M4 14h12l-1.5-2.5V8a4.5 4.5 0 0 0-9 0v3.5zM8.5 17h3M3 3l14 14",
  pin: "M7 3h6M8 3v5l-3 4h10l-3-4V3M10 12v5.5",
  read: "M1.5 10.5l4 4L13 6M10 14l.5.5L18.5 6",
  recall: "M3.5 5.5h13M8 3h4M5.5 5.5L6 17h8l.5-11.5M8.5 9v4.5M11.5 9v4.5",
  reply: "M8 4.5L3 9l5 4.5M3 9h8.5a5.5 5.5 0 0 1 5.5 5.5v1",
  search: `${circle(9, 9, 5.5)}M13 13l4 4`,
  send: "M10 16V4.5M5 9.5l5-5 5 5",
  sending: `${circle(10, 10, 6.5)}M10 6.5V10l2.5 1.5`,
  sent: "M4 10.5l4 4L16 6",
  sun: `${circle(10, 10, 3.25)}M10 2v1.5M10 16.5V18M2 10h1.5M16.5 10H18M4.5 4.5l1 1M14.5 14.5l1 1M4.5 15.5l1-1M14.5 5.5l1-1`,
  why: `${circle(10, 10, 7.25)}M7.75 8a2.25 2.25 0 1 1 3.25 2c-.7.4-1 .7-1 1.5M10 14v.01`,
};

/** label: for an icon that stands without words. */
export function Icon({ name, label }) {
  return html`<span class="icon" title=${label}>
    <svg viewBox="0 0 20 20" aria-hidden="true"><path d=${ICONS[name]} /></svg>
    ${label && html`<span class="hidden">${label}</span>`}
  </span>`;
}

export function IconButton({ icon, label, kind = "quiet", children, ...attributes }) {
  return html`<button type="button" class="round ${kind}" title=${label} aria-label=${label} ...${attributes}>
    <${Icon} name=${icon} />${children}
  </button>`;
}

/** The first letter of a user or the sign of a group, in a colour that follows from that letter. */
export function Avatar({ id, isGroup, isOnline }) {
  const [letter = "#"] = withoutPrefix(id);
  const colour = letter.codePointAt(0) % AVATAR_COLOURS_COUNT;
  const classes = `avatar colour-${colour} ${isGroup ? "group" : ""} ${isOnline ? "online" : ""}`;
  return html`<span class=${classes} aria-hidden="true" data-letter=${isGroup ? "" : letter.toUpperCase()}>
    ${isGroup && html`<${Icon} name="group" />`}
  </span>`;
}

export function NameField({ label, value, isGroup }) {
  const pattern = isGroup ? "[^@#&]+" : "[^\\s@#&]+";
  const rule = isGroup ? t("Without @, # and &") : t("Without spaces, @, # and &");
  return html`<label>${label}
    <input name="name" required maxlength="24" autocomplete="off" pattern=${pattern} title=${rule} value=${value} />
  </label>`;
}

/** Calls onSubmit with the values of its fields, and clears them if that succeeds. */
export function Form({ user, kind, onSubmit, children }) {
  const submit = async (event) => {
    const form = event.target;
    event.preventDefault();
    if (await user.attempt(() => onSubmit(Object.fromEntries(new FormData(form))))) {
      form.reset();
    }
  };
  return html`<form class="form ${kind}" onSubmit=${submit}>${children}</form>`;
}

/** Safari ends the composition before it reports the key that ended it, so there only the key's code tells. */
export const isForInputMethod = (event) => event.isComposing || event.keyCode === INPUT_METHOD_KEY_CODE;

/** Returns a handler of keydown. In an input method, Escape only ends the composition. */
export const onEscape = (action) => (event) => {
  if (event.key === "Escape" && !isForInputMethod(event)) {
    action();
  }
};
