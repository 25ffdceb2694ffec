export type Bytes = Uint8Array<ArrayBuffer>;

export const toBase64 = (bytes: ArrayBuffer | Uint8Array) =>
  btoa(String.fromCharCode(...new Uint8Array(bytes)));

export const fromBase64 = (text: string): Bytes => Uint8Array.from(atob(text), byte => byte.charCodeAt(0));
