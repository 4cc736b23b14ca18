/** The style sheet that all elements share. Unlike a <style>, a constructed sheet passes a strict security policy. */
import base from "./base.css";
import bubble from "./bubble.css";
import composer from "./composer.css";
import frame from "./frame.css";
import markdown from "./markdown.css";
import menu from "./menu.css";
import messages from "./messages.css";
import panels from "./panels.css";

let sheet: CSSStyleSheet | undefined;

export function getStyleSheet(): CSSStyleSheet {
  if (!sheet) {
    sheet = new CSSStyleSheet();
    sheet.replaceSync([base, frame, messages, bubble, markdown, composer, menu, panels].join(""));
  }
  return sheet;
}
