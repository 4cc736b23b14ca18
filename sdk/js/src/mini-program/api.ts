/** The part of `wx` and `uni` that the adapter uses. */

interface Failure {
  errMsg?: string;
}

export interface Callbacks<Result = unknown> {
  success: (result: Result) => void;
  fail: (failure: Failure) => void;
}

interface SocketTask {
  send: (options: { data: string; fail: Callbacks["fail"] }) => void;
  close: (options: { code: number; fail: Callbacks["fail"] }) => void;
  onOpen: (listener: () => void) => void;
  onMessage: (listener: (event: { data: unknown }) => void) => void;
  onClose: (listener: () => void) => void;
  onError: (listener: Callbacks["fail"]) => void;
}

export interface Answer {
  statusCode: number;
  data: unknown;
}

export interface RequestOptions {
  url: string;
  method: "GET" | "POST" | "PUT";
  header?: Record<string, string>;
  data?: string | ArrayBuffer;
  responseType?: "arraybuffer";
}

interface UploadOptions extends Callbacks<Answer> {
  url: string;
  filePath: string;
  name: string;
  header: Record<string, string>;
  formData: Record<string, string>;
  timeout: number;
}

interface FileSystemManager {
  readFile: (options: { filePath: string; position?: number; length?: number } & Callbacks<{ data: unknown }>) => void;
  getFileInfo?: (options: { filePath: string } & Callbacks<{ size: number }>) => void;
}

/** The API of a mini program's platform, such as `wx` or `uni`. */
export interface MiniProgramApi {
  connectSocket: (options: { url: string } & Callbacks) => SocketTask;
  request: (options: RequestOptions & { dataType: "其他"; timeout: number } & Callbacks<Answer>) => {
    abort: () => void;
  };
  uploadFile: (options: UploadOptions) => {
    abort: () => void;
    onProgressUpdate: (listener: (event: { progress: number }) => void) => void;
  };
  /** Returns the file system. uni-app has this function only in mini programs. */
  getFileSystemManager?: (() => FileSystemManager) | undefined;
  getStorageInfo: (options: Callbacks<{ keys: string[] }>) => void;
  getStorage: (options: { key: string } & Callbacks<{ data: unknown }>) => void;
  setStorage: (options: { key: string; data: string } & Callbacks) => void;
  removeStorage: (options: { key: string } & Callbacks) => void;
  onAppShow: (listener: () => void) => void;
  offAppShow: (listener: () => void) => void;
  onAppHide: (listener: () => void) => void;
  offAppHide: (listener: () => void) => void;
  onNetworkStatusChange: (listener: () => void) => void;
  offNetworkStatusChange: (listener: () => void) => void;
}

declare const uni: MiniProgramApi;

/** @internal In a build for the web, `uni` is empty, and the compiler supplies each function that a file names in full. */
export function resolveApi(api: MiniProgramApi): MiniProgramApi {
  if (typeof api?.connectSocket === "function") {
    return api;
  }
  if (typeof uni === "undefined" || api !== uni) {
    throw new TypeError("pass the global wx or uni object to createMiniProgramOptions");
  }
  return {
    connectSocket: uni.connectSocket,
    request: uni.request,
    uploadFile: uni.uploadFile,
    getStorageInfo: uni.getStorageInfo,
    getStorage: uni.getStorage,
    setStorage: uni.setStorage,
    removeStorage: uni.removeStorage,
    onAppShow: uni.onAppShow,
    offAppShow: uni.offAppShow,
    onAppHide: uni.onAppHide,
    offAppHide: uni.offAppHide,
    onNetworkStatusChange: uni.onNetworkStatusChange,
    offNetworkStatusChange: uni.offNetworkStatusChange,
  };
}

/** @internal Their own promises differ between versions, and come in place of the task that can be aborted. */
export function toPromise<Result>(call: (callbacks: Callbacks<Result>) => void): Promise<Result> {
  return new Promise((success, reject) => call({ success, fail: (failure) => reject(new Error(failure?.errMsg)) }));
}
