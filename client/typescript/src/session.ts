import { NO_CONTEXT } from "./entry.js";

/** The latest context of each key, by target. */
export class Session extends Map<string, string> {
  /** Stores the context of a response. NO_CONTEXT does not replace an earlier one, which covers more. */
  remember(target: string, context: string): void {
    if (context !== NO_CONTEXT || !this.has(target)) this.set(target, context);
  }
}
