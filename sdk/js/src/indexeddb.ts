/** A storage for the client in the browser's IndexedDB. */
import type { ClientStorage } from "./client/storage/storage.js";

const STORE = "values";
/** Unlike a Blob, an ArrayBuffer has the whole file in memory. */
const BUFFER_LIMIT_BYTES = 64 * 1024 * 1024;

/** Returns a value for the option `storage`. It opens the database `name` on first use, so servers can import it. */
export function createIndexedDbStorage(name = "wukong"): Required<ClientStorage> {
  let opening: Promise<IDBDatabase> | undefined;
  const forget = () => {
    opening = undefined;
  };

  async function begin(mode: IDBTransactionMode): Promise<IDBTransaction> {
    opening ??= open(name, forget);
    try {
      return (await opening).transaction(STORE, mode);
    } catch (error) {
      forget();
      throw error;
    }
  }

  async function run<Result>(
    mode: IDBTransactionMode,
    request: (store: IDBObjectStore) => IDBRequest,
  ): Promise<Result> {
    // Safari closes the database of a page in the background, so a second attempt opens it again.
    const transaction = await begin(mode).catch(() => begin(mode));
    const pending = request(transaction.objectStore(STORE));
    // Otherwise the browser commits only after the page has handled the result, and aborts if the page leaves first.
    transaction.commit?.();
    return new Promise((resolve, reject) => {
      // WebKit completes a committed transaction although its request has failed.
      transaction.oncomplete = () => (pending.error ? reject(pending.error) : resolve(pending.result));
      // A full disk shows only when the transaction ends.
      transaction.onabort = () =>
        reject(
          transaction.error ??
            new Error(
              "cannot access the client's storage: the browser aborted the IndexedDB transaction without giving a reason",
            ),
        );
    });
  }

  const get = <Result>(key: string) => run<Result | undefined>("readonly", (store) => store.get(key));
  const set = (key: string, value: string | Blob | ArrayBuffer) => run("readwrite", (store) => store.put(value, key));
  return {
    getAllKeys: () => run("readonly", (store) => store.getAllKeys()),
    getItem: get,
    setItem: set,
    removeItem: (key) => run("readwrite", (store) => store.delete(key)),
    getBlob: async (key) => {
      const value = await get<Blob | ArrayBuffer>(key);
      return value instanceof ArrayBuffer ? new Blob([value]) : value;
    },
    // A private window of WebKit stores no Blob, but its bytes.
    setBlob: (key, blob) =>
      set(key, blob).catch(async (error) => {
        if (blob.size > BUFFER_LIMIT_BYTES) {
          throw error;
        }
        return set(key, await blob.arrayBuffer());
      }),
  };
}

function open(name: string, onClosed: () => void): Promise<IDBDatabase> {
  return new Promise((resolve, reject) => {
    const request = indexedDB.open(name);
    request.onupgradeneeded = () => request.result.createObjectStore(STORE);
    request.onerror = () => reject(request.error);
    request.onsuccess = () => {
      const database = request.result;
      database.onclose = onClosed;
      // An open database would keep another tab from deleting it.
      database.onversionchange = () => {
        database.close();
        onClosed();
      };
      resolve(database);
    };
  });
}
