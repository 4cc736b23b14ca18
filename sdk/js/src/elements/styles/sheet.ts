/** The style sheet that all elements of a document share. Unlike a <style>, a constructed one passes a strict security policy. */
import answers from "./answers.css";
import base from "./base.css";
import bubble from "./bubble.css";
import composer from "./composer.css";
import frame from "./frame.css";
import markdown from "./markdown.css";
import menu from "./menu.css";
import messages from "./messages.css";
import panels from "./panels.css";
import players from "./players.css";
import threads from "./threads.css";
import viewer from "./viewer.css";

const sheets = new WeakMap<Document, CSSStyleSheet>();

/** A document accepts only sheets that its own window has constructed. One without a window shows nothing. */
export function getStyleSheets(owner: Document): CSSStyleSheet[] {
  let sheet = sheets.get(owner);
  if (!sheet && owner.defaultView) {
    sheet = new owner.defaultView.CSSStyleSheet();
    sheet.replaceSync(
      [base, frame, answers, messages, bubble, players, viewer, markdown, composer, menu, panels, threads].join(""),
    );
    sheets.set(owner, sheet);
  }
  return sheet ? [sheet] : [];
}
