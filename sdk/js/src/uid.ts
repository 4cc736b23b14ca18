/** The server's rule for the uids of users who log in, as clients and back ends check it. */

const UID_LIMIT_BYTES = 32_767;

/** Returns why no client can log in with a uid, or nothing. */
export function findUidProblem(uid: unknown): string | undefined {
  if (typeof uid !== "string" || !uid.trim()) {
    return "a uid is a string that is not empty";
  }
  if (/[@#&]/.test(uid)) {
    return "a uid can't contain @, # or &; use the user's id in your database, not an e-mail address";
  }
  return countUtf8Bytes(uid) > UID_LIMIT_BYTES ? `a uid has at most ${UID_LIMIT_BYTES} bytes` : undefined;
}

/** Mini programs have no TextEncoder. */
function countUtf8Bytes(text: string): number {
  const points = Array.from(text, (character) => character.codePointAt(0) ?? 0);
  return points.reduce((sum, point) => sum + (point < 0x80 ? 1 : point < 0x800 ? 2 : point < 0x10000 ? 3 : 4), 0);
}
