/** What the option `storage` accepts. */

/** A storage of texts by key. React Native's AsyncStorage fits, and "wukong-im-client/indexeddb" has one for browsers. */
export interface ClientStorage {
  getAllKeys(): Promise<readonly string[]>;
  getItem(key: string): Promise<string | null | undefined>;
  setItem(key: string, value: string): Promise<unknown>;
  /** Removes the text or the blob with this key. */
  removeItem(key: string): Promise<unknown>;
  /** With `getBlob` and `setBlob`, files that wait for their upload survive a reload. `getAllKeys` also lists their keys. */
  getBlob?(key: string): Promise<Blob | null | undefined>;
  setBlob?(key: string, blob: Blob): Promise<unknown>;
}

/** The part of the Web Storage API that the client uses. */
export interface OutboxStorage {
  readonly length: number;
  key(index: number): string | null;
  getItem(key: string): string | null;
  setItem(key: string, value: string): void;
  removeItem(key: string): void;
}
