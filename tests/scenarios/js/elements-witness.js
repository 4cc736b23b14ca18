/**
 * The page's side of test_elements_random.py: a record of the messages that were on the screen, pauses in the sending
 * of a photo, and a new device.
 *
 * Each message of that test has a label such as "m12.". The script runs before the page's own, also after a reload.
 */
(() => {
  const findLabel = (bubble) => bubble.querySelector(".words, .file")?.textContent.match(/m\d+\./)?.[0];
  const findAll = (inbox, selector) => [...inbox.shadowRoot.querySelectorAll(selector)];
  const visible = new Set();
  let absence = "";

  function recordVisible() {
    window.noteShown([...visible].map(findLabel), !absence);
  }

  /** how: "hidden" or "unfocused", or "" when the user returns. A headless browser is never either. */
  window.setAbsence = (how) => {
    absence = how;
    recordVisible();
    window.dispatchEvent(new Event(how ? "blur" : "focus"));
    document.dispatchEvent(new Event("visibilitychange"));
  };
  document.hasFocus = () => !absence;
  Object.defineProperty(document, "hidden", { get: () => absence === "hidden" });

  const intersections = new IntersectionObserver((entries) => {
    for (const { target, isIntersecting } of entries) {
      visible[isIntersecting ? "add" : "delete"](target);
    }
    recordVisible();
  });
  customElements.whenDefined("wukong-inbox").then(() => {
    const observeBubbles = () => {
      for (const bubble of findAll(window.inbox, ".bubble")) {
        intersections.observe(bubble);
      }
    };
    new MutationObserver(observeBubbles).observe(window.inbox.shadowRoot, { subtree: true, childList: true });
    observeBubbles();
  });

  /** Halts the next photo's "preparation", or its "upload" of the file with this name. `isHeld` then resolves. */
  window.holdPhoto = (step, name) => {
    window.isHeld = new Promise((resolve) => {
      if (step === "preparation") {
        Worker.prototype.postMessage = resolve;
        return;
      }
      const { send } = XMLHttpRequest.prototype;
      // The photo may be uploaded before its cover has a URL.
      const [held, uploaded] = [Promise.withResolvers(), Promise.withResolvers()];
      resolve(Promise.all([held.promise, uploaded.promise]));
      XMLHttpRequest.prototype.send = function (file) {
        if (file.name === name) {
          held.resolve();
        } else {
          this.addEventListener("load", uploaded.resolve);
          send.call(this, file);
        }
      };
    });
  };

  /** Resolves when the outbox in the storage has the bytes of the photo with this name, or no longer needs them. */
  window.waitForStorage = async (name) => {
    const storage = (await import("/sdk/indexeddb.js")).createIndexedDbStorage();
    const isUploading = ({ content }) => content.name === name && !content.url;
    while (window.inbox.chat.messages.some(isUploading)) {
      const keys = await storage.getAllKeys();
      for (const key of keys.filter((each) => each.startsWith("wukong-outbox:"))) {
        const action = JSON.parse(await storage.getItem(key));
        const start = key.replace(":", "-file:").slice(0, -1);
        if (action?.file?.name === name && keys.some((each) => each.startsWith(start))) {
          return;
        }
      }
    }
  };

  /** Leaves out the times and the read counts, which only some devices keep current. */
  function describe(inbox) {
    const join = (row, parts) =>
      [...row.querySelectorAll(parts)].map((each) => each.textContent.slice(0, 200)).join("|");
    const { client, chat } = inbox;
    const waits = {
      login: client.state !== "connected" || !client.isLoaded,
      history: chat && !chat.isLoaded,
      sending: client.chats.some(({ messages }) => messages.some((each) => each.isSending)),
      older: inbox === fresh && chat?.hasOlder,
      newer: inbox === fresh && chat?.hasNewer,
    };
    return {
      waitsFor: Object.keys(waits).filter((name) => waits[name]),
      chats: findAll(inbox, ".row").map((row) => join(row, "strong, .muted, .badge > .hidden")),
      messages: findAll(inbox, ".message.sent").map((row) =>
        join(row, ":scope > strong, .quote, .words, .file, .reactions"),
      ),
      pins: findAll(inbox, ".pins").length,
      isAtEnd: findAll(inbox, ".to-end").length === 0,
      lastSeqs: Object.fromEntries(client.chats.map((each) => [each.id, each.lastMessage?.messageSeq ?? 0])),
      tallestPx: Math.max(0, ...findAll(inbox, ".message").map((row) => row.offsetHeight)),
    };
  }

  let fresh;

  /** Starts a client without a storage. Its element is transparent, so it reads nothing, and high enough for all rows. */
  window.startNewDevice = () => {
    const { client, chat, allowUrl } = window.inbox;
    fresh = document.createElement("wukong-inbox");
    Object.assign(fresh.style, {
      position: "fixed",
      top: 0,
      width: "100%",
      height: "100000px",
      maxHeight: "none",
      opacity: 0,
    });
    Object.assign(fresh, {
      client: window.createClient(client.uid),
      channel: chat?.id,
      channelType: chat?.type,
      allowUrl,
    });
    document.body.append(fresh);
    fresh.client.start();
  };

  window.stopNewDevice = () => {
    fresh.client.stop();
    fresh.remove();
  };

  window.describeDevices = () => [describe(window.inbox), describe(fresh)];
})();
