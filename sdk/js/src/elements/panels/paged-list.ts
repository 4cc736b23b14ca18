/** A few consecutive pages of a long list on the server. The user moves them through the list. */
import { isRefusal } from "../../client/errors.js";

export interface Page<Item> {
  items: readonly Item[];
  /** The cursor of the next page; empty after the last one. */
  next: string;
  /** The server cannot list the further items yet. A later `reload` adds them. */
  isIncomplete?: boolean;
}

export interface PagedListOptions<Item> {
  readPage: (cursor: string) => Promise<Page<Item>>;
  toKey: (item: Item) => string;
  /** When the list would have more pages, it drops its first. */
  pagesLimitCount: number;
  onChange: () => void;
}

export class PagedList<Item> {
  items: readonly Item[] = [];
  /** Why the last read has failed. */
  error: unknown;
  /** A page that the user has asked for is on its way. */
  isMoving = false;
  #options: PagedListOptions<Item>;
  #pages: Page<Item>[] = [];
  /** The cursors of the dropped pages, and last that of the first page in the list. */
  #cursors = [""];
  /** Reads run one after the other, so a slow answer never replaces a newer one. */
  #turn: Promise<unknown> = Promise.resolve();
  #isClosed = false;

  constructor(options: PagedListOptions<Item>) {
    this.#options = options;
  }

  get isLoaded(): boolean {
    return this.#pages.length > 0;
  }

  get hasEarlier(): boolean {
    return this.#cursors.length > 1;
  }

  get hasMore(): boolean {
    return Boolean(this.#pages.at(-1)?.next);
  }

  get isIncomplete(): boolean {
    return Boolean(this.#pages.at(-1)?.isIncomplete);
  }

  /** Ends the reads that wait. */
  close(): void {
    this.#isClosed = true;
  }

  /** Reads the pages again, or the first one. Resolves to whether that has succeeded, as the next two methods do. */
  reload(): Promise<boolean> {
    return this.#run(async () => {
      const pages: Page<Item>[] = [];
      let cursor = this.#cursors.at(-1) ?? "";
      do {
        const page = await this.#options.readPage(cursor);
        pages.push(page);
        cursor = page.next;
      } while (cursor && pages.length < this.#pages.length && !this.#isClosed);
      this.#pages = pages;
    });
  }

  loadMore(): Promise<boolean> {
    return this.#move(async () => {
      const cursor = this.#pages.at(-1)?.next;
      if (cursor) {
        this.#pages.push(await this.#options.readPage(cursor));
      }
      if (this.#pages.length > this.#options.pagesLimitCount) {
        this.#cursors.push(this.#pages.shift()?.next ?? "");
      }
    });
  }

  /** Replaces the pages by the one before them. */
  loadEarlier(): Promise<boolean> {
    return this.#move(async () => {
      if (this.hasEarlier) {
        this.#pages = [await this.#options.readPage(this.#cursors.at(-2) ?? "")];
        this.#cursors.pop();
      }
    });
  }

  async #move(step: () => Promise<void>): Promise<boolean> {
    if (this.isMoving) {
      return false;
    }
    this.isMoving = true;
    this.#options.onChange();
    return this.#run(() =>
      step().finally(() => {
        this.isMoving = false;
      }),
    );
  }

  #run(step: () => Promise<void>): Promise<boolean> {
    const result = this.#turn.then(() => !this.#isClosed && this.#attempt(step));
    this.#turn = result;
    return result;
  }

  async #attempt(step: () => Promise<void>): Promise<boolean> {
    const { toKey, onChange } = this.#options;
    try {
      await step();
      this.error = undefined;
    } catch (error) {
      this.error = error;
      if (isRefusal(error)) {
        // The user may no longer see what the pages have.
        this.#pages = [];
        this.#cursors = [""];
      }
    }
    // An item that has moved between two reads is in two pages.
    const items = this.#pages.flatMap((page) => page.items);
    this.items = [...new Map(items.map((item) => [toKey(item), item])).values()];
    onChange();
    return this.error === undefined;
  }
}
