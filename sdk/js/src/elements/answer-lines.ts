/** The lines below the messages that show the unfinished answers of bots, with the button "Stop". */
import type { Chat, PendingAnswer } from "../wukong-client.js";
import type { Context } from "./context.js";
import { h, type VNode } from "./dom.js";
import type { TextName } from "./options.js";

const LINES_LIMIT_COUNT = 3;
const TEXTS = {
  thinking: "thinking",
  writing: "oneTyping",
  failed: "attemptFailed",
} as const satisfies Record<PendingAnswer["state"], TextName>;

/**
 * Chooses the answers that get a line: one for each bot.
 *
 * Those that the user may stop come first, and then a bot's present work before a question that waits for a retry.
 */
export function chooseAnswers(answers: readonly PendingAnswer[]): PendingAnswer[] {
  const rank = ({ mayStop, state }: PendingAnswer) => (mayStop ? 0 : 2) + Number(state === "failed");
  // The bubble of a streamed answer already shows that it grows, so its line is only there for the button.
  const ranked = answers.filter((each) => each.mayStop || each.state !== "writing").sort((a, b) => rank(a) - rank(b));
  const chosen = ranked.filter((each, index) => ranked.findIndex(({ botUid }) => botUid === each.botUid) === index);
  return chosen.slice(0, LINES_LIMIT_COUNT);
}

/** Returns the users for the line "is typing", without the bots that are thinking. */
export function listTypists({ typing, pendingAnswers }: Pick<Chat, "typing" | "pendingAnswers">): string[] {
  return typing.filter((uid) => !pendingAnswers.some((each) => each.botUid === uid));
}

export function drawAnswerLines(context: Context, chat: Chat): VNode {
  const lines = chooseAnswers(chat.pendingAnswers).map((answer, index) => drawLine(context, chat, answer, index));
  return h("div.answers", { "aria-live": "polite" }, ...lines);
}

function drawLine(context: Context, chat: Chat, answer: PendingAnswer, index: number): VNode {
  const { words, notices } = context;
  const name = words.nameUser(answer.botUid);
  // A thread beside the chat has such lines too.
  const id = `answer-${chat.type}-${index}`;
  const onclick = () => {
    // The button is about to go.
    context.focusChat();
    void notices.attempt(() => chat.stopAnswer(answer));
  };
  return h(
    `p.answer.is-${answer.state}`,
    { key: answer.botUid },
    h("span.clipped", { id }, words.get(TEXTS[answer.state], { name, names: name })),
    answer.mayStop && h("button.stop", { "aria-describedby": id, onclick }, words.get("stopAnswer")),
  );
}
