// How numbers keep their digits when they are read and written back, mainly by update and transact.
//
// What a `number` cannot hold is given to the application as an object or a bigint, so it stays exact
// wherever it is moved. Other numbers get their spelling back, such as 1.10, by their place and value.

const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;

/**
 * Matches a number with 16 digits before its point, 18 in all, or 3 in its exponent. A double is printed
 * with at most 17 digits, so plain reads of ordinary doubles stay fast, and return a `number`.
 */
export const LONG_NUMBER = /(?:^|[:,[])\s*-?(?:\d{16}|0\.0*[1-9]\d{17}|[1-9][\d.]{18}|[\d.]+[eE][-+]?\d{3})/;

/** A computed number does not have this many digits in common with a stored one by chance. */
const DISTINCTIVE_DIGITS = 15;

/** Returns the JSON of a number, given its path in the value, such as `."items"[2]`. */
export type NumberWriter = (value: number, path: string) => string;

/** A stored decimal that a `number` would round. In arithmetic, it is the nearest `number`. */
export class StoredNumber extends Number {
  constructor(readonly text: string) {
    super(text);
  }
}

export function writeNumber(value: number): string {
  if (!Number.isFinite(value)) throw new TypeError(`it contains ${value}`);
  return Object.is(value, -0) ? "-0" : String(value);
}

function significantDigits(text: string): string {
  return /[1-9](\d*[1-9])?/.exec(text.replace(/[eE].*|\./g, ""))?.[0] ?? "";
}

function isRounded(text: string): boolean {
  const written = String(Number(text));
  return written !== text && significantDigits(written) !== significantDigits(text);
}

function isUnsafeInteger(text: string): boolean {
  return /^-?\d{16,}$/.test(text) && !Number.isSafeInteger(Number(text));
}

function numbersIn(json: string): string[] {
  return json.match(TOKEN)?.filter((token) => token[0] !== '"') ?? [];
}

/** Returns an integer in valid JSON that would have other digits after it was parsed and written again. */
export function findInexactInteger(json: string): string | undefined {
  return numbersIn(json).find((text) => isUnsafeInteger(text) && String(Number(text)) !== text);
}

/** Parses valid JSON, with the index of its text in place of each number. */
function parseWithIndexes(json: string): [value: unknown, texts: string[]] {
  const texts: string[] = [];
  return [JSON.parse(json.replace(TOKEN, (token) => (token[0] === '"' ? token : String(texts.push(token) - 1)))), texts];
}

/** Returns the value of valid JSON, with a StoredNumber for each long decimal. `parsed` is the result of JSON.parse. */
export function keepLongDecimals(json: string, parsed: unknown): unknown {
  const isKept = (text: string): boolean => LONG_NUMBER.test(text) && isRounded(text);
  if (!numbersIn(json).some(isKept)) return parsed;

  // Without recursion, so that one deeply nested value cannot make a whole listing unreadable.
  const [value, texts] = parseWithIndexes(json);
  const root = { value };
  const containers: Record<string, unknown>[] = [root];
  for (const container of containers) {
    for (const [name, field] of Object.entries(container)) {
      if (typeof field === "number") {
        const text = texts[field]!;
        container[name] = isKept(text) ? new StoredNumber(text) : Number(text);
      } else if (typeof field === "object" && field !== null) containers.push(field as Record<string, unknown>);
    }
  }
  return root.value;
}

/** Holds the numbers of all values that one attempt of an update or a transaction has read. */
export class StoredNumbers {
  /** The texts of the numbers, by the keys of lookupKeys. */
  readonly #spellings = new Map<string, Set<string>>();
  /** Equal texts share an object, so that a Set can merge the elements of siblings. */
  readonly #rounded = new Map<string, StoredNumber>();
  /** Values that JSON.parse reads exactly. Their numbers matter only beside those of other values. */
  readonly #ordinary: [target: string, json: string][] = [];

  /** Returns the value of valid JSON without rounding. `parsed` is the result of JSON.parse. */
  read(target: string, json: string, parsed: unknown): unknown {
    if (numbersIn(json).some((text) => isUnsafeInteger(text) || String(Number(text)) !== text)) return this.#parse(target, json);
    this.#ordinary.push([target, json]);
    return parsed;
  }

  #parse(target: string, json: string): unknown {
    const [value, texts] = parseWithIndexes(json);
    const restore = (node: unknown, path: string): unknown => {
      if (typeof node === "number") return this.#readNumber(target, path, texts[node]!);
      if (typeof node !== "object" || node === null) return node;
      if (Array.isArray(node)) return node.map((element, i) => restore(element, `${path}[${i}]`));
      return Object.fromEntries(Object.entries(node).map(([name, field]) => [name, restore(field, `${path}.${JSON.stringify(name)}`)]));
    };
    return restore(value, "");
  }

  #readNumber(target: string, path: string, text: string): number | bigint | StoredNumber {
    if (isUnsafeInteger(text)) return BigInt(text);
    for (const key of lookupKeys(target, path, Number(text))) {
      this.#spellings.set(key, (this.#spellings.get(key) ?? new Set<string>()).add(text));
    }
    if (!isRounded(text)) return Number(text);
    if (!this.#rounded.has(text)) this.#rounded.set(text, new StoredNumber(text));
    return this.#rounded.get(text)!;
  }

  /** Returns the writer for the new value of a key. */
  writerFor(target: string): NumberWriter {
    if (this.#spellings.size === 0) return writeNumber;
    for (const value of this.#ordinary.splice(0)) this.#parse(...value);
    return (value, path) => {
      const plain = writeNumber(value);
      const found = lookupKeys(target, path, value).map((key) => this.#spellings.get(key));
      const texts = found.find(Boolean);
      if (!texts || texts.has(plain)) return plain;
      const [first = plain] = texts;
      const rounded = [...texts].find(isRounded);
      if (rounded === undefined) return first;

      // A deep copy has turned a StoredNumber into a number, unless this is a new one that is close to it.
      if (found.at(-1)?.size === 1 && significantDigits(plain).length >= DISTINCTIVE_DIGITS) return first;
      throw new TypeError(`${plain} may be the stored number ${rounded.slice(0, 40)}, rounded: pass that on as you received it, without a deep copy, or use patch`);
    };
  }
}

/** Returns where to look for the spelling of a number: at its path, in the same field of any element, and anywhere. */
function lookupKeys(target: string, path: string, value: number): string[] {
  const number = Object.is(value, -0) ? "-0" : String(value);
  const keys = [`${number} ${target} ${path}`, `${number} ${path.replace(/\[\d+\]/g, "[]")}`];
  // To other languages 1.0 is not an integer, so that spelling must not spread to other fields.
  return Number.isSafeInteger(value) ? keys : [...keys, number];
}
