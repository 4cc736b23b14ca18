/** Readers of a request's user and fields. They throw a Refusal. */
import type { Request } from "express";

const NAME = /^[\p{L}\p{N}][\p{L}\p{N}-]{0,31}$/u;

/** An error whose text is meant for the user. */
export class Refusal extends Error {
  readonly status: number;

  constructor(status: number, text: string) {
    super(text);
    this.status = status;
  }
}

export function authenticate(request: Request): string {
  if (!request.session?.uid) {
    throw new Refusal(401, "Log in first.");
  }
  return request.session.uid;
}

export function readText(request: Request, field: string): string {
  const text = request.body?.[field];
  if (typeof text !== "string" || text.length > 255) {
    throw new Refusal(400, `Send ${field} as a text of up to 255 characters.`);
  }
  return text;
}

export function readName(request: Request): string {
  const name = readText(request, "name").trim().toLowerCase();
  if (!NAME.test(name)) {
    throw new Refusal(400, "Use up to 32 letters, digits and hyphens, without spaces.");
  }
  return name;
}
