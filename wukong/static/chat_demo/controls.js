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
  close: "M5 5l10 10M15 5L5 15",
  members: `${circle(7.5, 6.5, 3)}M2.5 16.5a5 4.5 0 0 1 10 0M13 3.75a3 3 0 0 1 0 5.5M15 12.5a4.5 4.5 0 0 1 2.5 4`,
  moon: "M16.5 11.5a6.75 6.75 0 1 1-8-8 5.75 5.75 0 0 0 8 8z",
  sent: "M4 10.5l4 4L16 6",
  sun: `${circle(10, 10, 3.25)}M10 2v1.5M10 16.5V18M2 10h1.5M16.5 10H18M4.5 4.5l1 1M14.5 14.5l1 1M4.5 15.5l1-1M14.5 5.5l1-1`,
};

export function Icon({ name }) {
  return html`<span class="icon"><svg viewBox="0 0 20 20" aria-hidden="true"><path d=${ICONS[name]} /></svg></span>`;
}

export function IconButton({ icon, label, kind = "quiet", children, ...attributes }) {
  return html`<button type="button" class="round ${kind}" title=${label} aria-label=${label} ...${attributes}>
    <${Icon} name=${icon} />${children}
  </button>`;
}

/** The first letter of a user, in a colour that follows from that letter. */
export function Avatar({ id }) {
  const [letter = "#"] = withoutPrefix(id);
  const colour = letter.codePointAt(0) % AVATAR_COLOURS_COUNT;
  return html`<span class="avatar colour-${colour}" aria-hidden="true" data-letter=${letter.toUpperCase()}></span>`;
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
const isForInputMethod = (event) => event.isComposing || event.keyCode === INPUT_METHOD_KEY_CODE;

/** Returns a handler of keydown. In an input method, Escape only ends the composition. */
export const onEscape = (action) => (event) => {
  if (event.key === "Escape" && !isForInputMethod(event)) {
    action();
  }
};
