import { memo } from "react";
import { splitText } from "../text";

/** A text with its links and mentions marked. React escapes each part, so markup stays text. */
export const RichText = memo(({ text }: { text: string }) =>
  splitText(text).map((part, index) => {
    if (index % 2 === 0) {
      return part;
    }
    const key = `${index} ${part}`;
    return part.startsWith("@") ? (
      <mark key={key}>{part}</mark>
    ) : (
      <a key={key} href={part} target="_blank" rel="noreferrer">
        {part}
      </a>
    );
  }),
);
