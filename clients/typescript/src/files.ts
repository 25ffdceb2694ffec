// Transfers a file to the media store.
//
// The call `CreateUpload` returns a signed request for the store, which may be a bucket of another host.
// `transfer` makes that request once, and its caller retries. An error with the retry delay 0 is transient,
// and one without a delay is final. The timeout restarts with each progress, so a large file can take any
// time.
import type { CreateUploadResponse } from "./contract.ts";
import { CarillonError } from "./errors.ts";

/** The step in which `fetch` reports progress. A slow upload must send one within `STALLED_MS`. */
const CHUNK_BYTES = 65_536;
/** An upload without progress for this long fails with the code `deadline_exceeded`. */
const STALLED_MS = 30_000;

type Bytes = Uint8Array<ArrayBuffer>;

interface Transfer {
  url: string;
  method: string;
  headers: Record<string, string>;
  bytes: Bytes;
  onProgress(progress: number): void;
  signal: AbortSignal;
}

/** Browsers and React Native report the progress of an upload only for XMLHttpRequest. */
const transferWithXhr = ({ url, method, headers, bytes, onProgress, signal }: Transfer) =>
  new Promise<number>((resolve, reject) => {
    const request = new XMLHttpRequest();
    request.open(method, url);
    for (const [name, value] of Object.entries(headers)) request.setRequestHeader(name, value);
    request.upload.onprogress = event => onProgress(event.loaded / bytes.length);
    request.onload = () => resolve(request.status);
    request.onerror = request.onabort = () => reject(new Error("no response; a bucket needs a CORS rule"));
    signal.addEventListener("abort", () => request.abort());
    request.send(bytes);
  });

async function transferWithFetch({ url, method, headers, bytes, onProgress, signal }: Transfer) {
  // `fetch` reports no progress. So the body is a stream, and each request for a chunk counts as progress.
  let sent = 0;
  const body = new ReadableStream({
    pull(controller) {
      onProgress(Math.min(1, sent / bytes.length));
      if (sent >= bytes.length) controller.close();
      else controller.enqueue(bytes.subarray(sent, (sent += CHUNK_BYTES)));
    },
  });
  const request = { method, headers: { ...headers, "content-length": String(bytes.length) }, signal };
  // Browsers send streams only with HTTP/2, and come here only in a service worker. So only Node.js, which
  // has `process`, gets the stream.
  const response = await fetch(url, {
    ...request,
    ...("process" in globalThis ? { body, duplex: "half" } : { body: bytes }),
  });
  // An unread body would keep the connection busy.
  await response.body?.cancel();
  return response.status;
}

/** Sends a file to the media store, and returns its address. `created` is the response of `CreateUpload`. */
export async function transfer(
  created: CreateUploadResponse,
  bytes: Bytes,
  onProgress?: (progress: number) => void,
  signal?: AbortSignal,
) {
  const controller = new AbortController();
  const failed = (why: string, retryDelayMs?: number) => {
    // The caller's signal aborts the same controller, so a running upload that is cancelled
    // gets `deadline_exceeded`, like a stalled one.
    const code = controller.signal.aborted ? "deadline_exceeded" : "unavailable";
    return new CarillonError(code, `cannot upload the file: ${why}`, "UPLOAD_FAILED", {}, retryDelayMs);
  };

  if (signal?.aborted) throw failed("it was canceled", 0);
  const abort = () => controller.abort();
  signal?.addEventListener("abort", abort);
  let timer = setTimeout(abort, STALLED_MS);
  const status = await ("XMLHttpRequest" in globalThis ? transferWithXhr : transferWithFetch)({
    url: created.upload_url!,
    method: created.method!,
    headers: created.headers ?? {},
    bytes,
    signal: controller.signal,
    onProgress(progress) {
      clearTimeout(timer);
      timer = setTimeout(abort, STALLED_MS);
      onProgress?.(progress);
    },
  })
    .catch(error => Promise.reject(failed(error.message, 0)))
    .finally(() => clearTimeout(timer));

  if (status < 300) return created.url!;
  const isTransient = status >= 500 || status === 408 || status === 429;
  throw failed(`the media store responds with status ${status}`, isTransient ? 0 : undefined);
}
