/** Makes text from tasks readable. The results are for display: requests, exports and copies of payloads use the original. */

/** The same codes as in `crates/base/src/colour.rs`. */
// eslint-disable-next-line no-control-regex -- Each code begins with ESC.
const COLOUR = /\x1b(?:\[[\d;:]*[mK]|\(B)/g;

/** Characters without a shape of their own: controls, changes of direction, and ignorable, private or unassigned ones. */
const INVISIBLE = /[\p{C}\p{Default_Ignorable_Code_Point}\u2800]/gu;

/** Layout, and the joiners that belong to emoji and to words in Persian and in Indic scripts. */
const KEPT = ["\t", "\n", "\r", "\u200c", "\u200d", "\ufe0f"];

/** A surrogate pair, another `\u` escape, or an escaped backslash, which starts no escape. */
const ESCAPE = /\\u[dD][89abAB][\da-fA-F]{2}\\u[dD][c-fC-F][\da-fA-F]{2}|\\u[\da-fA-F]{4}|\\\\/g;

/** What remains of an escape or of a surrogate pair at the end of a shortened text. */
const CUT_ESCAPE = /(?:\\u[dD][89abAB][\da-fA-F]{2})?(?:\\(?:u[\da-fA-F]{0,3})?)?$/;

const escapeOf = (unit: string): string => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`;

const withoutInvisible = (text: string): string =>
  text.replace(INVISIBLE, (found) => (KEPT.includes(found) ? found : found.split("").map(escapeOf).join("")));

/** An error or a log without its colour codes, and with escapes for other invisible characters. */
export const plain = (text: string): string => withoutInvisible(text.replace(COLOUR, ""));

/** JSON with the same value and the same digits, in which visible characters have no escapes. */
export function withLetters(json: string): string {
  return withoutInvisible(json).replace(ESCAPE, (escape) => {
    const letter = JSON.parse(`"${escape}"`) as string;
    return /["\\\s]/.test(letter) || letter.search(INVISIBLE) >= 0 ? escape : letter;
  });
}

/** Like `withLetters`, for the beginning of a JSON text. */
export const previewText = (start: string): string => withLetters(start.replace(CUT_ESCAPE, ""));
