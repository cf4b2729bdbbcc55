import { invalidArgument } from "./errors.js";

/** A Date, or a string in the format of RFC 3339. The `modified` of a version keeps its nanoseconds, unless you copy or change it. */
export type Moment = Date | string;

/** Several writes can share a millisecond, which is all that a Date has. */
const exactTimes = new WeakMap<Date, string>();

export function decodeTime(text: string): Date {
  const date = new Date(text);
  exactTimes.set(date, text);
  return date;
}

export function encodeTime(name: string, time: Moment | undefined): string {
  if (time && typeof time === "string") return time;
  if (!(time instanceof Date) || Number.isNaN(time.getTime())) throw invalidArgument(`"${name}" is ${time}: use a Date, or a time as a string`);
  const exact = exactTimes.get(time);
  return exact && Date.parse(exact) === time.getTime() ? exact : time.toISOString();
}
