/** The server's rule for the uids of users who log in, as clients and back ends check it. */

/** @internal */
export const ID_LIMIT_BYTES = 32_767;

/** Returns why no client can log in with a uid, or nothing. */
export function findUidProblem(uid: unknown): string | undefined {
  if (typeof uid !== "string" || !uid.trim()) {
    return "uid must be a non-empty string";
  }
  if (/[@#&]/.test(uid)) {
    return "uid must not contain @, # or &; use the user's id in your database, not an e-mail address";
  }
  if (/[\ud800-\udfff]/u.test(uid)) {
    return "uid must be valid Unicode, but it contains an unpaired surrogate, such as half of an emoji";
  }
  return countUtf8Bytes(uid) > ID_LIMIT_BYTES ? `uid must not be longer than ${ID_LIMIT_BYTES} bytes` : undefined;
}

/** @internal Mini programs have no TextEncoder. */
export function countUtf8Bytes(text: string): number {
  let count = 0;
  for (const character of text) {
    const point = character.codePointAt(0) ?? 0;
    count += point < 0x80 ? 1 : point < 0x800 ? 2 : point < 0x10000 ? 3 : 4;
  }
  return count;
}
