/** The length of a sound or video, and a video's size and cover, as the browser's player finds them. */

import { toSeconds } from "../file-content.js";
import { createContext, drawCover, release } from "./drawing.js";
import { waitForEvent } from "./events.js";
import type { Findings } from "./findings.js";
import { scaleSize } from "./plan.js";
import type { PreparedMedia, PrepareOptions } from "./types.js";

const STEP_TIMEOUT_MS = 5_000;
/** Hidden tabs and older browsers may not report a frame. */
const FRAME_TIMEOUT_MS = 1_000;
const FRAME_EVENT = "coverframe";
/** First frames are often black. */
const COVER_TIME_S = 1;
const FRAME_LIMIT_PX = 2048;

type Facts = Pick<PreparedMedia, "cover" | "width" | "height" | "second">;

/** What the browser cannot tell in time comes from the file's headers, or is left out. */
export async function measureRecording(
  file: Blob,
  { size, lengthS }: Findings,
  { wantsCover, signal }: PrepareOptions,
): Promise<Facts> {
  const facts: Facts = { ...size, ...roundLength(lengthS) };
  if (typeof document === "undefined") {
    return facts;
  }
  const video = Object.assign(document.createElement("video"), { muted: true, playsInline: true, preload: "auto" });
  const waitFor = (name: string) => waitForEvent(video, name, STEP_TIMEOUT_MS, signal);
  const seek = (timeS: number) => {
    video.currentTime = timeS;
    return waitFor("seeked");
  };
  const url = URL.createObjectURL(file);
  try {
    video.src = url;
    await waitFor("loadedmetadata");
    // Without a decoder for the frames, Chromium reports no size and no error.
    if (video.videoWidth > 0) {
      Object.assign(facts, { width: video.videoWidth, height: video.videoHeight });
    }
    if (video.duration === Infinity) {
      // A live recording states no length, so the player has to find its end.
      await seek(Number.MAX_SAFE_INTEGER);
    }
    Object.assign(facts, roundLength(video.duration));
    if (wantsCover && video.videoWidth > 0) {
      const timeS = video.duration > COVER_TIME_S ? COVER_TIME_S : video.duration / 2;
      const hasFrame = watchForFrame(video, timeS);
      await seek(timeS);
      // At the event `seeked`, Chromium may still have an earlier frame.
      if (!hasFrame()) {
        await waitForEvent(video, FRAME_EVENT, FRAME_TIMEOUT_MS, signal).catch(() => signal?.throwIfAborted());
      }
      const cover = await drawFrame(video);
      Object.assign(facts, cover && { cover });
    }
  } catch {
    // The recipients' browsers may still play it.
  } finally {
    video.removeAttribute("src");
    video.load();
    URL.revokeObjectURL(url);
  }
  return facts;
}

/** Dispatches FRAME_EVENT when a frame near this time can be drawn. The result tells whether that has happened. */
function watchForFrame(video: HTMLVideoElement, timeS: number): () => boolean {
  let hasFrame = false;
  const checkFrame: VideoFrameRequestCallback = (_, { mediaTime }) => {
    hasFrame = Math.abs(mediaTime - timeS) <= timeS / 2;
    if (hasFrame) {
      video.dispatchEvent(new Event(FRAME_EVENT));
    } else {
      video.requestVideoFrameCallback(checkFrame);
    }
  };
  video.requestVideoFrameCallback?.(checkFrame);
  return () => hasFrame;
}

function roundLength(lengthS: number): Facts {
  const second = toSeconds(lengthS);
  return second ? { second } : {};
}

/** A frame that the browser has failed to draw is transparent, and so gives no cover. */
function drawFrame(video: HTMLVideoElement): Promise<Blob | undefined> {
  const { videoWidth: width, videoHeight: height } = video;
  const frame = createContext(scaleSize({ width, height }, Math.min(1, FRAME_LIMIT_PX / Math.max(width, height))));
  frame.drawImage(video, 0, 0, frame.canvas.width, frame.canvas.height);
  return drawCover(frame.canvas).finally(() => release(frame.canvas));
}
