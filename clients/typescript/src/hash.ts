/** A number of 32 bits for a text, the same on all devices. It is no protection against a chosen collision. */
export const hashOf = (text: string) =>
  [...text].reduce((hash, character) => (hash * 31 + character.codePointAt(0)!) >>> 0, 0);
