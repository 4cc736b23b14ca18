/** The viewer of a chat's pictures. It is no part of a row, which new messages displace. */
import type { Chat, Message } from "../../wukong-client.js";
import type { Context } from "../context.js";
import { drawIconButton, drawSpinner, EXTERNAL_LINK } from "../controls.js";
import { type Child, h, type VNode } from "../dom.js";
import { drawIcon } from "../icons.js";
import { describeAttachment, fitInViewer, type Picture } from "./attachment-model.js";
import { LoadFailures } from "./load-failures.js";
import { PictureLoader } from "./picture-loader.js";
import { Zoom } from "./zoom.js";

const KEY_FACTORS: Readonly<Record<string, number>> = { "+": 1.5, "=": 1.5, "-": 1 / 1.5, 0: 0 };
const KEY_STEPS: Readonly<Record<string, number>> = { ArrowLeft: -1, ArrowRight: 1 };
const UNKNOWN_SIZE = { width: 800, height: 600 };

interface Slide {
  message: Message;
  picture: Picture;
}

/** Returns the width of a slide in the unit of `scrollLeft`. A bounding box has another unit on a page with CSS `zoom`. */
function measureSlide(slides: HTMLElement): number {
  return slides.scrollWidth / slides.childElementCount;
}

export class Viewer {
  #context: Context;
  #listMessages: () => readonly Message[];
  /** The bubble keeps its cover if only the whole picture fails. */
  #failures: LoadFailures;
  #loader = new PictureLoader(false);
  #zoom: Zoom;
  /** The key of the message that the user looks at. */
  #key: string | undefined;
  #slides: Slide[] = [];
  /** The slide to which the dialog is scrolled. */
  #scrolledIndex: number | undefined;
  /** The real sizes of the pictures that have loaded, by key. Only the viewed one and its neighbours stay. */
  #sizes = new Map<string, { width: number; height: number }>();
  #dialog: HTMLDialogElement | undefined;
  #opener: HTMLElement | undefined;
  /** The user has chosen a picture since the last drawing. */
  #isOpening = false;

  constructor(context: Context, chat: Chat, listMessages: () => readonly Message[]) {
    this.#context = context;
    this.#listMessages = listMessages;
    this.#failures = new LoadFailures(context, chat);
    this.#zoom = new Zoom(context.redraw, this.hide);
  }

  /** Whether the viewer covers the messages. */
  get isOpen(): boolean {
    return this.#key !== undefined;
  }

  /** opener: gets the focus back. Safari gives a clicked button none, so the dialog would not know it. */
  show({ key }: Message, opener: HTMLElement): void {
    this.#key = key;
    this.#opener = opener;
    this.#isOpening = true;
    this.#context.redraw();
  }

  readonly hide = (): void => {
    this.#key = undefined;
    this.#context.redraw();
  };

  close(): void {
    this.#failures.clear();
    this.#loader.close();
  }

  /** Draws the viewer while its message has the picture. mayShow: false for a message that the app may have hidden. */
  draw(mayShow: (message: Message) => boolean): Child {
    this.#slides = this.isOpen ? this.#listSlides(mayShow) : [];
    const index = this.#index;
    const viewed = this.#slides[index];
    const nearKeys = this.#slides.slice(Math.max(index - 1, 0), index + 2).map(({ message }) => message.key);
    this.#sizes = new Map([...this.#sizes].filter(([key]) => viewed && nearKeys.includes(key)));
    if (!viewed) {
      this.#key = undefined;
      return undefined;
    }
    this.#failures.followConnection();
    const { words } = this.#context;
    const { message, picture } = viewed;
    const failure = this.#failures.find(message)?.failure;
    const slides = this.#slides.map((each) =>
      nearKeys.includes(each.message.key) ? this.#drawSlide(each) : h("div.slide", { key: each.message.key }),
    );
    return h(
      "dialog.viewer",
      { ref: this.#setDialog, "aria-label": picture.name, onclose: this.hide, onkeydown: this.#onKey },
      h("div.slides", { onscroll: this.#onScroll, ...this.#zoom.listeners }, ...slides),
      this.#drawBar(viewed),
      index > 0 &&
        drawIconButton("back", words.get("previousPicture"), { class: "step", onclick: () => this.#step(-1) }),
      index < slides.length - 1 &&
        drawIconButton("back", words.get("nextPicture"), { class: "step forward", onclick: () => this.#step(1) }),
      this.#failures.drawNotice(message, failure),
      !failure && !this.#sizes.has(message.key) && drawSpinner(words.get("loading")),
    );
  }

  onDrawn(): void {
    this.#loader.onDrawn();
    const dialog = this.isOpen ? this.#dialog : undefined;
    const slide = dialog?.querySelector<HTMLElement>(".slide.viewed") ?? undefined;
    // Only a dialog that is in the page can open.
    if (this.#isOpening && dialog?.isConnected) {
      dialog.showModal();
    }
    if (dialog && slide) {
      this.#goToSlide(dialog, slide);
    } else {
      this.#failures.clear();
      this.#opener?.focus({ preventScroll: true });
      this.#opener = this.#dialog = this.#scrolledIndex = undefined;
    }
    this.#zoom.setSlide(slide);
    this.#isOpening = false;
  }

  get #index(): number {
    return this.#slides.findIndex(({ message }) => message.key === this.#key);
  }

  #listSlides(mayShow: (message: Message) => boolean): Slide[] {
    return this.#listMessages().flatMap((message) => {
      const isListed = message.image && (message.key === this.#key || mayShow(message));
      const picture = isListed && describeAttachment(this.#context, message);
      return picture && picture.kind === "picture" ? [{ message, picture }] : [];
    });
  }

  /** A neighbour shows during a swipe. It loads only its cover, but keeps a picture that it already has. */
  #drawSlide({ message, picture: { name, src, cover } }: Slide): VNode {
    const { key, image } = message;
    const isViewed = key === this.#key;
    const size = this.#sizes.get(key);
    const { width, height } = size ?? (image?.width && image.height ? image : UNKNOWN_SIZE);
    const { failure, isChecking } = this.#failures.find(message) ?? {};
    const onLoaded = ({ naturalWidth, naturalHeight }: HTMLImageElement) => {
      this.#sizes.set(key, naturalWidth ? { width: naturalWidth, height: naturalHeight } : UNKNOWN_SIZE);
      this.#context.redraw();
    };
    const props = { alt: name, draggable: "false", onerror: () => this.#failures.add(message) };
    const style = { width: `calc(var(--_zoom) * ${fitInViewer(width, height)})`, aspectRatio: `${width} / ${height}` };
    return h(
      "div.slide",
      { key, class: isViewed && "viewed", tabindex: isViewed ? 0 : -1, "aria-hidden": !isViewed },
      h(
        "div.sheet",
        { style },
        (isViewed || size) && this.#loader.draw(failure || isChecking ? undefined : src, props, onLoaded),
        !size && cover && this.#loader.draw(cover, { class: "cover", alt: "", draggable: "false" }),
      ),
    );
  }

  #drawBar({ message, picture: { href } }: Slide): VNode {
    const { words } = this.#context;
    const zoom = this.#zoom.isZoomed ? "zoomOut" : "zoomIn";
    const saving = { href, ...EXTERNAL_LINK, title: words.get("download") };
    return h(
      "div.viewer-bar",
      {},
      h(
        "p.clipped",
        { "aria-live": "polite" },
        h("strong", { dir: "auto" }, words.nameUser(message.fromUid)),
        ` · ${words.formatMoment(message.timestamp)}`,
      ),
      drawIconButton(zoom, words.get(zoom), { onclick: () => this.#zoom.toggle() }),
      href && message.image?.isStored && h("a.round", { ...saving, "aria-label": saving.title }, drawIcon("download")),
      drawIconButton("close", words.get("close"), { onclick: this.hide }),
    );
  }

  /** Scrolls after a key, and when earlier pictures have come or gone. The slide's focus lets the keys scroll it. */
  #goToSlide(dialog: HTMLDialogElement, slide: HTMLElement): void {
    const slides = slide.parentElement as HTMLElement;
    if (this.#scrolledIndex !== this.#index) {
      this.#scrolledIndex = this.#index;
      slides.scrollLeft = this.#index * measureSlide(slides);
    }
    if (this.#isOpening || !dialog.querySelector(":is(.viewed, button, a):focus")) {
      slide.focus({ preventScroll: true });
    }
  }

  #step(count: number): void {
    this.#key = this.#slides[this.#index + count]?.message.key ?? this.#key;
    this.#context.redraw();
  }

  #onScroll = ({ target }: Event): void => {
    const slides = target as HTMLElement;
    const index = Math.round(slides.scrollLeft / measureSlide(slides));
    if (this.isOpen && this.#slides[index] && index !== this.#scrolledIndex) {
      this.#scrolledIndex = index;
      this.#step(index - this.#index);
    }
  };

  #onKey = (event: KeyboardEvent): void => {
    const [factor, step] = [KEY_FACTORS[event.key], KEY_STEPS[event.key]];
    // With a zoom, the arrows move the picture.
    const isStep = step !== undefined && !this.#zoom.isZoomed;
    if (event.ctrlKey || event.metaKey || event.altKey || !(isStep || factor !== undefined)) {
      return;
    }
    event.preventDefault();
    event.stopPropagation();
    if (isStep) {
      this.#step(step);
    } else {
      this.#zoom.scale(factor ?? 1);
    }
  };

  #setDialog = (dialog: HTMLDialogElement): void => {
    this.#dialog = dialog;
  };
}
