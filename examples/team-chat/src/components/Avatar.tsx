import { useClient } from "../client";
import { nameOf, SYSTEM } from "../format";

const COLOURS = ["#0e7490", "#6d28d9", "#b45309", "#1d4ed8", "#15803d", "#b91c1c", "#be185d"];

export function Avatar({ uid, isOnline }: { uid: string; isOnline?: boolean }) {
  const [initial] = nameOf(useClient().profile(uid));
  if (uid === SYSTEM) {
    return <img className="avatar" src="/icon.svg" alt="" />;
  }
  const colour = COLOURS[(uid.codePointAt(0) ?? 0) % COLOURS.length];
  return (
    <span className="avatar" style={{ background: colour }}>
      <span aria-hidden>{initial}</span>
      {isOnline && <span className="online" role="img" aria-label="online" />}
    </span>
  );
}
