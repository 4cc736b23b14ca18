/**
 * A small virtual DOM. It never parses HTML, so strings always become text, and pages can require Trusted Types.
 *
 * The elements use no library, because they ship as one file without imports or third-party code.
 */
import { countCommonStart } from "./text-model/characters.js";

/** Attributes, and `key` for lists, `ref` to get the element, `style` as an object, and listeners such as `onclick`. */
export type Props = Readonly<Record<string, unknown>>;

export interface VNode {
  readonly tag: string;
  readonly props: Props;
  readonly children: readonly Child[];
}

/** An absent child keeps its position, so that its siblings keep their elements when it appears. */
export type Child = VNode | string | false | null | undefined;

interface Mounted {
  node: Element | Text;
  drawn?: VNode | string;
}

const SVG_TAGS = ["svg", "path"];
const mountedChildren = new WeakMap<Node, Map<string, Mounted>>();

/** Describes an element. The selector is a tag with classes, such as "p.hint". */
export function h(selector: string, props: Props = {}, ...children: Child[]): VNode {
  const [tag = "", ...classes] = selector.split(".");
  const className = [...classes, props.class].filter(Boolean).join(" ");
  return { tag, props: className ? { ...props, class: className } : props, children };
}

/** Returns the names whose values are true, for `class`. */
export function toClasses(flags: Record<string, boolean>): string {
  return Object.keys(flags)
    .filter((name) => flags[name])
    .join(" ");
}

/** Updates the children of a node. It skips a description that is the same object as last time. */
export function patch(parent: Node, children: readonly Child[]): void {
  const before = mountedChildren.get(parent);
  const after = new Map<string, Mounted>();
  for (const [index, child] of children.entries()) {
    if (child) {
      const key = toKey(child, index);
      const mounted = before?.get(key) ?? { node: createNode(child) };
      before?.delete(key);
      after.set(key, mounted);
      update(mounted, child);
    }
  }
  for (const { node } of before?.values() ?? []) {
    node.remove();
  }
  let next = parent.firstChild;
  for (const { node } of after.values()) {
    if (node === next) {
      next = node.nextSibling;
    } else {
      parent.insertBefore(node, next);
    }
  }
  mountedChildren.set(parent, after);
}

function toKey(child: VNode | string, index: number): string {
  if (typeof child === "string") {
    return `${index}`;
  }
  return child.props.key === undefined ? `${index} ${child.tag}` : `${child.tag} ${child.props.key}`;
}

function createNode(child: VNode | string): Element | Text {
  if (typeof child === "string") {
    return document.createTextNode("");
  }
  return SVG_TAGS.includes(child.tag)
    ? document.createElementNS("http://www.w3.org/2000/svg", child.tag)
    : document.createElement(child.tag);
}

function update(mounted: Mounted, child: VNode | string): void {
  const { node, drawn } = mounted;
  if (drawn === child) {
    return;
  }
  mounted.drawn = child;
  if (typeof child === "string") {
    // A selection survives only in the characters that are not replaced.
    const { data } = node as Text;
    const keptCount = countCommonStart(data, child);
    (node as Text).replaceData(keptCount, data.length, child.slice(keptCount));
    return;
  }
  const old = (drawn as VNode | undefined)?.props ?? {};
  for (const name of Object.keys({ ...old, ...child.props })) {
    if (name !== "key" && old[name] !== child.props[name]) {
      setProp(node as HTMLElement, name, child.props[name], old[name]);
    }
  }
  patch(node, child.children);
}

function setProp(element: HTMLElement, name: string, value: unknown, old: unknown): void {
  if (name === "ref") {
    (value as ((element: HTMLElement) => void) | undefined)?.(element);
  } else if (name === "style") {
    // A Content-Security-Policy forbids the attribute, but not the object.
    Object.assign(element.style, value);
  } else if (name.startsWith("on")) {
    element.removeEventListener(name.slice(2), old as EventListener);
    element.addEventListener(name.slice(2), value as EventListener);
  } else if (value === undefined || (value === false && !name.startsWith("aria-"))) {
    element.removeAttribute(name);
  } else {
    element.setAttribute(name, `${value}`);
  }
}

/** A cache of the rows of a list, so that `patch` skips those that have not changed. */
export class RowCache {
  #rows = new WeakMap<object, { inputs: readonly unknown[]; row: VNode }>();

  /** Returns the subject's previous row if all inputs are the same, and otherwise draws it. */
  get(subject: object, inputs: readonly unknown[], draw: () => VNode): VNode {
    let cached = this.#rows.get(subject);
    if (cached?.inputs.length !== inputs.length || cached.inputs.some((each, index) => each !== inputs[index])) {
      cached = { inputs, row: draw() };
      this.#rows.set(subject, cached);
    }
    return cached.row;
  }
}
