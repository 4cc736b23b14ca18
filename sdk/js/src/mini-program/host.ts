/** The network and the life cycle of a mini program. */
import type { PickedFile } from "../client/picked-file.js";
import type { Host, HostEvent, Socket, SocketListener } from "../client/platform/host.js";
import type { Cancellation } from "../client/util.js";
import { hasPosition } from "../media/position.js";
import { claimsMedia } from "../media/signatures.js";
import { type Answer, type Callbacks, type MiniProgramApi, type RequestOptions, toPromise } from "./api.js";

/** WeChat allows 10 requests at once. Calls take up to 4 and a login 1, and the app needs some. */
const UPLOADS_LIMIT_COUNT = 2;
/** The default of a minute is too short for a slow network. The client ends a request that hangs. */
const TIMEOUT_MS = 600_000;
const NORMAL_CLOSURE = 1000;
/** WeChat's name for any answer that it must not parse as JSON. */
const UNPARSED = "其他";
/** The addresses of picked files on the web. */
const WEB_ADDRESS = /^(blob|data):/;
const MISSING_FILE_TEXT = /no such file|file (error|not found|(does ?n.t|not) exist)/i;

export function createHost(api: MiniProgramApi): Host {
  return {
    name: "mini-program",
    uploadsLimitCount: UPLOADS_LIMIT_COUNT,
    prefersForms: true,
    openSocket: (url, listener) => openSocket(api, url, listener),
    async post(url, header, data, cancellation) {
      const answer = await request(api, { url, method: "POST", header, data }, cancellation);
      return { status: answer.statusCode, text: answer.data as string };
    },
    upload: (file, target, ...rest) => (target.fields ? postForm : putFile)(api, file, target, ...rest),
    readSize: (file, cancellation) => readSize(api, file.uri, cancellation),
    findPosition: (file, cancellation) => findPosition(api, file as PickedFile, cancellation),
    watch: (listener) => watch(api, listener),
  };
}

function openSocket(api: MiniProgramApi, url: string, listener: SocketListener): Socket {
  let state: "opening" | "open" | "closed" = "opening";
  const fail: Callbacks["fail"] = (failure) => {
    // No later frame may overtake one that has failed. uni-app reports a failure before its call returns.
    state = "closed";
    void Promise.resolve().then(() => listener.onClose(failure?.errMsg));
  };
  const task: ReturnType<typeof api.connectSocket> | undefined = api.connectSocket({ url, success() {}, fail });
  const close = () => {
    state = "closed";
    task?.close({ code: NORMAL_CLOSURE, fail() {} });
  };
  task?.onOpen(() => {
    if (state === "closed") {
      // Closing may have no effect before this event, and the socket would take one of WeChat's five for ever.
      close();
    } else {
      state = "open";
      listener.onOpen();
    }
  });
  task?.onMessage(({ data }) => listener.onMessage(data as string));
  task?.onClose(() => fail({}));
  task?.onError(fail);
  return { send: (data) => state === "open" && task?.send({ data, fail }), close };
}

function request(api: MiniProgramApi, options: RequestOptions, cancellation: Cancellation): Promise<Answer> {
  return toPromise((callbacks) => {
    cancellation.throwIfCancelled();
    const task = api.request({ ...options, dataType: UNPARSED, timeout: TIMEOUT_MS, ...callbacks });
    cancellation.listen(() => task?.abort());
  });
}

type Upload = (api: MiniProgramApi, ...rest: Parameters<Host["upload"]>) => ReturnType<Host["upload"]>;

const postForm: Upload = (api, file, { uploadUrl, headers = {}, fields = {} }, cancellation, onProgress) => {
  const form = { filePath: (file as PickedFile).uri, name: "file", formData: fields };
  return toPromise<Answer>((callbacks) => {
    const task = api.uploadFile({ url: uploadUrl, header: headers, timeout: TIMEOUT_MS, ...form, ...callbacks });
    task?.onProgressUpdate(({ progress }) => onProgress(progress / 100));
    cancellation.listen(() => task?.abort());
  }).then(
    (answer) => answer.statusCode,
    (error: Error) => (MISSING_FILE_TEXT.test(error.message) ? "unreadable" : Promise.reject(error)),
  );
};

/** `uploadFile` can only post a form, so a PUT has the whole file in memory, and no progress. */
const putFile: Upload = async (api, file, { uploadUrl, headers = {} }, cancellation) => {
  const data = await readFile(api, (file as PickedFile).uri, cancellation).catch(() => undefined);
  if (!data) {
    return "unreadable";
  }
  return (await request(api, { url: uploadUrl, method: "PUT", header: headers, data }, cancellation)).statusCode;
};

/** range: the part to read. Some platforms ignore it, and return the whole file. */
async function readFile(api: MiniProgramApi, filePath: string, cancellation: Cancellation, range = {}) {
  if (WEB_ADDRESS.test(filePath)) {
    const answer = await request(api, { url: filePath, method: "GET", responseType: "arraybuffer" }, cancellation);
    return answer.data as ArrayBuffer;
  }
  const files = api.getFileSystemManager?.();
  const read =
    files && (await toPromise<{ data: unknown }>((callbacks) => files.readFile({ filePath, ...range, ...callbacks })));
  return read?.data as ArrayBuffer | undefined;
}

async function readSize(api: MiniProgramApi, filePath: string, cancellation: Cancellation) {
  if (WEB_ADDRESS.test(filePath)) {
    return (await readFile(api, filePath, cancellation))?.byteLength;
  }
  const files = api.getFileSystemManager?.();
  const getFileInfo = files?.getFileInfo?.bind(files);
  return (
    getFileInfo && (await toPromise<{ size: number }>((callbacks) => getFileInfo({ filePath, ...callbacks }))).size
  );
}

async function findPosition(api: MiniProgramApi, file: PickedFile, cancellation: Cancellation) {
  const filePath = file.uri;
  try {
    const measured = WEB_ADDRESS.test(filePath)
      ? undefined
      : await readSize(api, filePath, cancellation).catch(() => 0);
    let whole = measured ? undefined : await readFile(api, filePath, cancellation);
    const size = measured || whole?.byteLength;
    if (size === undefined) {
      return undefined;
    }
    const read = async (position: number, end: number) => {
      cancellation.throwIfCancelled();
      const range = { position, length: end - position };
      const part = whole ?? ((await readFile(api, filePath, cancellation, range)) as ArrayBuffer);
      whole = part.byteLength === size ? part : undefined;
      return whole?.slice(position, end) ?? part;
    };
    const slice = (start: number, end: number) => ({ arrayBuffer: () => read(start, end) });
    return (await hasPosition({ size, slice }, claimsMedia(file))) ? "position" : "none";
  } catch (error) {
    return MISSING_FILE_TEXT.test(String(error)) ? "missing" : undefined;
  }
}

function watch(api: MiniProgramApi, listener: (event: HostEvent) => void): () => void {
  const onShow = () => listener("foreground");
  const onHide = () => listener("background");
  // Each change, also from Wi-Fi to a mobile network, is a reason to check the connection or to try again.
  const onNetworkChange = () => listener("online");
  api.onAppShow(onShow);
  api.onAppHide(onHide);
  api.onNetworkStatusChange(onNetworkChange);
  return () => {
    api.offAppShow(onShow);
    api.offAppHide(onHide);
    api.offNetworkStatusChange(onNetworkChange);
  };
}
