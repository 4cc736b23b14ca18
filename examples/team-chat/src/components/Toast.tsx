import { X } from "lucide-react";
import { useEffect, useState } from "react";
import { IconButton } from "./IconButton";

const SHOWN_MS = 8_000;

interface Note {
  text: string;
  isError: boolean;
}

let show: ((note: Note) => void) | undefined;

/** Shows why an action has failed: `chat.react(…).catch(showError)`. */
export function showError(error: Error): void {
  show?.({ text: error.message, isError: true });
}

/** Confirms an action that changes nothing on the screen. */
export function showNotice(text: string): void {
  show?.({ text, isError: false });
}

export function Toast() {
  const [note, setNote] = useState<Note>();
  useEffect(() => {
    show = setNote;
    const timer = note && setTimeout(() => setNote(undefined), SHOWN_MS);
    return () => clearTimeout(timer);
  }, [note]);
  return (
    note && (
      <div className={note.isError ? "toast bad" : "toast"} role="alert">
        {note.text}
        <IconButton icon={X} label="Dismiss" onClick={() => setNote(undefined)} />
      </div>
    )
  );
}
