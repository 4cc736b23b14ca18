import { X } from "lucide-react";
import { type ReactNode, useEffect, useRef, useState } from "react";
import { isComposing } from "../keys";
import { IconButton } from "./IconButton";

interface Props {
  title: string;
  onClose: () => void;
  children: ReactNode;
}

/** The column beside the chat. It takes the focus, and returns it when the user closes it. */
export function Panel({ title, onClose, children }: Props) {
  const panel = useRef<HTMLElement>(null);
  const [opener] = useState(document.activeElement as HTMLElement | null);

  useEffect(() => (panel.current?.querySelector("input") ?? panel.current?.querySelector("button"))?.focus(), []);

  function close() {
    onClose();
    // On a narrow screen, the opener is hidden until the next render.
    requestAnimationFrame(() => opener?.focus());
  }

  return (
    <aside
      ref={panel}
      className="panel"
      aria-label={title}
      onKeyDown={(event) => event.key === "Escape" && !isComposing(event) && close()}
    >
      <header className="bar">
        <h2 className="name">{title}</h2>
        <IconButton icon={X} label="Close" onClick={close} />
      </header>
      <div className="content">{children}</div>
    </aside>
  );
}
