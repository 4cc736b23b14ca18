/** Storages in memory. */

/** It has the interface of React Native's AsyncStorage. */
export class MemoryStorage {
  values = new Map();
  /** Runs before each operation, and may delay it or throw. */
  intercept = () => {};

  async getAllKeys() {
    await this.intercept("getAllKeys");
    return [...this.values.keys()];
  }

  async getItem(key) {
    await this.intercept("getItem", key);
    return this.values.get(key) ?? null;
  }

  async setItem(key, value) {
    await this.intercept("setItem", key, value);
    this.values.set(key, value);
  }

  async removeItem(key) {
    await this.intercept("removeItem", key);
    this.values.delete(key);
  }

  /** The key and the text of the stored chats of the first user who has some. */
  get chats() {
    return [...this.values].find(([key]) => key.startsWith("wukong-chats:"));
  }

  /** Whether a value has these words, plainly or in a payload. */
  has(words) {
    const text = [...this.values.values()].join("\n");
    const payloads = [...text.matchAll(/"(?:payload|stream_data)":"([^"]*)"/g)];
    return text.includes(words) || payloads.some(([, payload]) => atob(payload).includes(words));
  }
}

/** Returns a storage with the interface of localStorage. */
export function createWebStorage() {
  const values = new Map();
  return {
    get length() {
      return values.size;
    },
    key: (index) => [...values.keys()][index] ?? null,
    getItem: (key) => values.get(key) ?? null,
    setItem: (key, value) => values.set(key, value),
    removeItem: (key) => values.delete(key),
  };
}
