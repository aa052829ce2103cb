// Keys of any bytes as text, and back. Different keys never have the same text.

import { printable } from "../lib/format.js";

/** One valid UTF-8 sequence of several bytes (RFC 3629), or else one byte that is not ASCII. */
const NOT_ASCII = new RegExp([
  "[\xc2-\xdf][\x80-\xbf]",
  "(?:\xe0[\xa0-\xbf]|[\xe1-\xec\xee\xef][\x80-\xbf]|\xed[\x80-\x9f])[\x80-\xbf]",
  "(?:\xf0[\x90-\xbf]|[\xf1-\xf3][\x80-\xbf]|\xf4[\x80-\x8f])[\x80-\xbf]{2}",
  "[\x80-\xff]",
].join("|"), "g");

/** Characters that look like nothing or like a space, and spaces at the ends. */
const INVISIBLE = /[\p{Cf}\p{Default_Ignorable_Code_Point}]|(?! )\p{Zs}|^ | $/gu;
const ESCAPE = /\\(?:x([\da-fA-F]{2})|u\{([\da-fA-F]{1,6})\}|([\\nrt]))|[^]/gu;
const LETTERS = { "\\": "\\", n: "\n", r: "\r", t: "\t" };

const decoder = new TextDecoder("utf-8", { ignoreBOM: true });

// Bytes are strings with one character for each byte, as `atob` returns them.

export function toArray(bytes) {
  return Uint8Array.from(bytes, (byte) => byte.charCodeAt(0));
}

/** Encodes text as UTF-8. */
export function encode(text) {
  return Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join("");
}

/** Decodes UTF-8. Invalid bytes become U+FFFD. */
export function decode(bytes) {
  return decoder.decode(toArray(bytes));
}

/** Like `printable`, with `\xff` for a byte that is not UTF-8, and `\\` for a backslash. */
export function escapeBytes(bytes) {
  const text = bytes.replaceAll("\\", "\\\\").replace(NOT_ASCII, (part) => (part.length > 1 ? decode(part) : `\\x${hex(part)}`));
  return printable(text).replace(INVISIBLE, (character) => `\\u{${character.codePointAt(0).toString(16)}}`);
}

/** The reverse of `escapeBytes`. A backslash that begins no escape stands for itself. */
export function unescapeBytes(text) {
  return text.replace(ESCAPE, (all, byte, codePoint, letter) => {
    if (byte) return String.fromCharCode(parseInt(byte, 16));
    const number = parseInt(codePoint, 16);
    const character = number <= 0x10ffff ? String.fromCodePoint(number) : (LETTERS[letter] ?? all);
    return encode(character);
  });
}

/** The bytes as a value in the query of a URL. */
export function percentEncode(bytes) {
  return bytes.replace(/[^\w./-]/g, (byte) => `%${hex(byte)}`);
}

function hex(byte) {
  return byte.charCodeAt(0).toString(16).padStart(2, "0");
}
