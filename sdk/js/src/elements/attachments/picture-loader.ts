/**
 * The downloads of pictures and of videos' covers. Each begins near the screen, and ends when its element leaves.
 *
 * The browser's lazy loading begins several screens ahead, and never ends a download.
 */
import { h, type Props, type VNode } from "../dom.js";
import { findWindow } from "../windows.js";
import { withoutKey } from "./attachment-model.js";

const NEAR_PX = 300;
/** WebKit finishes each picture that it has begun, so there the list begins only a few at a time. */
const WEBKIT_DOWNLOADS_LIMIT_COUNT = 3;

type Target = HTMLImageElement | HTMLVideoElement;

interface Load {
  /** The URL that the last drawing has given. */
  wanted: string | undefined;
  /** Undefined until the element is observed. */
  isNear: boolean | undefined;
}

const isImage = (target: Target): target is HTMLImageElement => target.localName === "img";
const isUnderWay = (target: Target) => isImage(target) && target.hasAttribute("src") && !target.complete;

export class PictureLoader {
  #isLazy: boolean;
  #takesTurns: boolean;
  #loads = new Map<Target, Load>();
  #observer: IntersectionObserver | undefined;

  /** isLazy: the elements are in the list of messages. Others load at once. */
  constructor(isLazy: boolean) {
    this.#isLazy = isLazy;
    this.#takesTurns = isLazy && /^Apple/.test(navigator.vendor);
  }

  draw(src: string | undefined, props: Props, onLoaded?: (image: HTMLImageElement) => void): VNode {
    const onload = ({ target }: Event) => {
      (target as Element).setAttribute("data-loaded", "");
      this.#beginWaiting();
      onLoaded?.(target as HTMLImageElement);
    };
    return h("img", { ...props, onload, ref: (image: Target) => this.show(image, src) });
  }

  show(target: Target, wanted: string | undefined): void {
    const load = { isNear: this.#isLazy ? undefined : true, ...this.#loads.get(target), wanted };
    this.#loads.set(target, load);
    this.#update(target, load);
  }

  onDrawn(): void {
    for (const [target, load] of this.#loads) {
      if (!target.closest(".history")) {
        this.#end(target);
      } else if (load.isNear === undefined) {
        load.isNear = false;
        this.#observer ??= this.#createObserver(target);
        this.#observer.observe(target);
      }
    }
    this.#beginWaiting();
  }

  /** An observer belongs to one window. */
  onMoved(): void {
    this.#observer?.disconnect();
    this.#observer = undefined;
    for (const load of this.#loads.values()) {
      load.isNear = undefined;
    }
  }

  close(): void {
    for (const target of this.#loads.keys()) {
      this.#end(target);
    }
    this.onMoved();
  }

  #update(target: Target, load: Load): void {
    if (this.#takesTurns && isImage(target)) {
      const hasRoom = () => [...this.#loads.keys()].filter(isUnderWay).length < WEBKIT_DOWNLOADS_LIMIT_COUNT;
      update(target, { ...load, isNear: isUnderWay(target) || (load.isNear && hasRoom()) });
    } else {
      update(target, load);
    }
  }

  #beginWaiting(): void {
    for (const [target, load] of this.#takesTurns ? this.#loads : []) {
      if (load.isNear && !target.hasAttribute("src")) {
        this.#update(target, load);
      }
    }
  }

  #end(target: Target): void {
    this.#loads.delete(target);
    this.#observer?.unobserve(target);
    update(target, { wanted: undefined, isNear: false });
  }

  #createObserver(first: Target): IntersectionObserver {
    const onChange = (entries: IntersectionObserverEntry[]) => {
      for (const { target, isIntersecting } of entries) {
        const load = this.#loads.get(target as Target);
        if (load) {
          load.isNear = isIntersecting;
          this.#update(target as Target, load);
        }
      }
    };
    const options = { root: first.closest(".log"), rootMargin: `${NEAR_PX}px 0px` };
    return new (findWindow(first).IntersectionObserver)(onChange, options);
  }
}

/** A source stays while it works and only its key has changed. */
function update(target: Target, { wanted, isNear }: Load): void {
  const attribute = isImage(target) ? "src" : "poster";
  const present = target.getAttribute(attribute);
  // A video does not report on its cover.
  const isUseful = !isImage(target) || (target.complete ? target.naturalWidth > 0 : isNear);
  if (present && wanted && withoutKey(present) === withoutKey(wanted) && isUseful) {
    return;
  }
  if (!wanted || !isNear) {
    target.removeAttribute(attribute);
    target.removeAttribute("data-loaded");
  } else if (wanted !== present) {
    target.setAttribute(attribute, wanted);
  }
}
