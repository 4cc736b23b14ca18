/** The check of an app's own JSON, such as a payload, for clients and backends. */

/** Throws TypeError for an object whose content JSON can't see, such as a Promise, Map, Blob or ArrayBuffer. */
export function checkContent(name: string, value: unknown): void {
  const type = Object.prototype.toString.call(value).slice("[object ".length, -1);
  if (type !== "Object" && type !== "Uint8Array" && JSON.stringify(value) === "{}") {
    const advice = type === "Promise" ? "await it" : "convert it to a plain object";
    throw new TypeError(`${name} has the type ${type}, which would be sent as {}: ${advice}`);
  }
}
