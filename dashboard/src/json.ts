/** JSON as text. Payloads are shown as they were sent: parsing them would change large numbers. */

/** The place of a value in a text: from `start` to before `end`. */
export interface Span {
  start: number;
  end: number;
}

const SPACE = /\s/;
const isSpace = (text: string, at: number): boolean => at < text.length && SPACE.test(text.charAt(at));

function skipSpace(text: string, at: number): number {
  while (isSpace(text, at)) at += 1;
  return at;
}

function stringEnd(text: string, start: number): number {
  let at = start + 1;
  while (at < text.length && text[at] !== '"') at += text[at] === "\\" ? 2 : 1;
  return at + 1;
}

/** Returns the end of the value that starts at `start`. */
function valueEnd(text: string, start: number): number {
  const first = text[start];
  if (first === '"') return stringEnd(text, start);
  if (first !== "{" && first !== "[") {
    let at = start;
    while (at < text.length && !/[\s,\]}]/.test(text.charAt(at))) at += 1;
    return at;
  }
  let depth = 0;
  let at = start;
  while (at < text.length) {
    const letter = text[at];
    if (letter === '"') {
      at = stringEnd(text, at);
      continue;
    }
    if (letter === "{" || letter === "[") depth += 1;
    if (letter === "}" || letter === "]") depth -= 1;
    at += 1;
    if (depth === 0) break;
  }
  return at;
}

/** Returns the text of the member `name` of the object in `text`. */
export function memberText(text: string, name: string): string | undefined {
  let at = skipSpace(text, 0) + 1;
  for (;;) {
    at = skipSpace(text, at);
    if (text[at] !== '"') return undefined;
    const keyEnd = stringEnd(text, at);
    const key = JSON.parse(text.slice(at, keyEnd)) as string;
    const start = skipSpace(text, skipSpace(text, keyEnd) + 1);
    const end = valueEnd(text, start);
    if (key === name) return text.slice(start, end);
    at = skipSpace(text, end) + 1;
  }
}

/** Returns the texts of the elements of an array. */
export function elementTexts(text: string): string[] {
  const elements: string[] = [];
  let at = skipSpace(text, 0) + 1;
  for (;;) {
    at = skipSpace(text, at);
    if (at >= text.length || text[at] === "]") return elements;
    const end = valueEnd(text, at);
    elements.push(text.slice(at, end));
    at = skipSpace(text, end);
    if (text[at] === ",") at += 1;
  }
}

/** Removes the line breaks of a JSON text, and the indentation after them. JSON allows them only between tokens. */
export const inOneLine = (text: string): string => text.replace(/[\r\n][ \t\r\n]*/g, "");

export interface Token {
  kind: "key" | "string" | "number" | "word" | "mark";
  text: string;
}

/** Splits a JSON text into tokens, with line breaks and two spaces for each level. Values keep their letters. */
export function indented(text: string): Token[] {
  const tokens: Token[] = [];
  let depth = 0;
  let at = skipSpace(text, 0);
  const mark = (letters: string): void => {
    const last = tokens.at(-1);
    if (last?.kind === "mark") last.text += letters;
    else tokens.push({ kind: "mark", text: letters });
  };
  const line = (): void => mark(`\n${"  ".repeat(depth)}`);
  while (at < text.length) {
    const letter = text.charAt(at);
    const next = skipSpace(text, at + 1);
    if (letter === '"') {
      const end = stringEnd(text, at);
      const after = skipSpace(text, end);
      tokens.push({ kind: text[after] === ":" ? "key" : "string", text: text.slice(at, end) });
      at = after;
    } else if (letter === "{" || letter === "[") {
      const isEmpty = text[next] === "}" || text[next] === "]";
      mark(isEmpty ? letter + text.charAt(next) : letter);
      if (!isEmpty) {
        depth += 1;
        line();
      }
      at = isEmpty ? skipSpace(text, next + 1) : next;
    } else if (letter === "}" || letter === "]") {
      depth = Math.max(0, depth - 1);
      line();
      mark(letter);
      at = next;
    } else if (letter === "," || letter === ":") {
      mark(letter === ":" ? ": " : letter);
      if (letter === ",") line();
      at = next;
    } else {
      const end = Math.max(valueEnd(text, at), at + 1);
      const value = text.slice(at, end);
      tokens.push({ kind: /^[-\d]/.test(value) ? "number" : "word", text: value });
      at = skipSpace(text, end);
    }
  }
  return tokens;
}
