/** The look of audio and video in a bubble. The browser's controls know no length before the file has loaded. */
import type { Message } from "../../wukong-client.js";
import { drawIconButton, EXTERNAL_LINK } from "../controls.js";
import { type Child, h, toClasses, type VNode } from "../dom.js";
import { drawIcon } from "../icons.js";
import { formatLength, type Words } from "../texts/words.js";
import type { Player } from "./attachment-model.js";
import { type Players, play } from "./players.js";

export function drawVideo(words: Words, players: Players, message: Message, shown: Player): VNode {
  const { name, src, cover, widthPx, heightPx, details } = shown;
  const isStarted = players.find(message)?.hasEnded === false;
  const onclick = (event: Event) => {
    const player = findPlayer(event);
    player.focus({ preventScroll: true });
    play(player);
  };
  const label = words.get("play", { name });
  return h(
    "div.picture.player",
    { class: isStarted && "started" },
    h(
      "div.screen",
      { style: { width: `${widthPx}px`, aspectRatio: `${widthPx} / ${heightPx}` } },
      players.draw(message, shown, { controls: isStarted && "", tabindex: !isStarted && -1 }),
      !isStarted && h("button.start", { "aria-label": label, disabled: !src, onclick }, drawIcon("play")),
      h(
        "div.label",
        {},
        drawDownload(words, shown, !isStarted && details && h("small", {}, details)),
        // Without a cover, only the name tells one video from another.
        !isStarted && !cover && h("strong.clipped", {}, name),
      ),
    ),
  );
}

export function drawAudio(words: Words, players: Players, message: Message, shown: Player): VNode {
  const { name, src, isVoice, details } = shown;
  const { isPlaying = false, isWaiting = false, positionS = 0, lengthS: foundS } = players.find(message) ?? {};
  const knownS = message.file?.second ?? 0;
  const lengthS = foundS || knownS;
  // The sender's length is rounded, and must not change by a second at the start.
  const length = lengthS > 0 && formatLength(Math.abs(lengthS - knownS) < 1 ? knownS || 1 : Math.round(lengthS));
  const position = [formatLength(positionS), length].filter(Boolean).join(" / ");
  const toggle = drawIconButton(isPlaying ? "pause" : "play", words.get(isPlaying ? "pause" : "play", { name }), {
    class: toClasses({ toggle: true, waiting: isWaiting }),
    disabled: !src && !isPlaying,
    onclick: (event: Event) => (isPlaying ? findPlayer(event).pause() : play(findPlayer(event))),
  });
  const slider = h("input", {
    type: "range",
    max: lengthS || 1,
    step: "any",
    disabled: !src || !lengthS,
    "aria-label": words.get("position"),
    "aria-valuetext": position,
    style: { backgroundSize: `${lengthS && (100 * positionS) / lengthS}% 4px, 100% 4px` },
    oninput: (event: Event) => players.seek(message, findPlayer(event), +(event.target as HTMLInputElement).value),
    // The attribute `value` has no effect once the user has moved the slider.
    ref: (input: HTMLInputElement) => Object.assign(input, { value: positionS }),
  });
  return h(
    "div.attachment.player.sound",
    {},
    players.draw(message, shown),
    toggle,
    h(
      "div.title",
      {},
      !isVoice && h("strong.clipped", {}, name),
      slider,
      h("small", {}, isPlaying || positionS > 0 ? position : (isVoice && length) || details || name),
    ),
    drawDownload(words, shown),
  );
}

function drawDownload(words: Words, { name, href }: Player, details?: Child): VNode {
  return h(
    "a.save",
    href ? { href, ...EXTERNAL_LINK, title: name } : {},
    href && drawIcon("download"),
    href && h("span.hidden", {}, `${words.get("download")} ${name}`),
    details,
  );
}

function findPlayer({ target }: Event): HTMLMediaElement {
  return (target as Element).closest(".player")?.querySelector("audio, video") as HTMLMediaElement;
}
