/** The API client for the server that served the page. Every failure is an `ApiError` with a user-facing message. */
import { signal } from "@preact/signals";
import { nextSilence, rejectOnAbort } from "./silence";
import { authorizationHeader } from "./token";

/** Locates an error in a file: FileProblem in common/composefile/document.py. `line` is 0 if it is unknown. */
export interface FileProblem {
  file: string;
  line: number;
  text: string;
}

export class ApiError extends Error {
  constructor(
    message: string,
    readonly status: number, // 0 if there was no response
    readonly code = "", // an ErrorCode of common/reasons.py
    readonly field = "", // the request field at fault, if the server names one
    readonly problems: readonly FileProblem[] = [],
  ) {
    super(message);
  }
}

/** Returns whether the server rejected the request's credential, as opposed to being unavailable. */
export function isUnauthorized(error: unknown): boolean {
  return error instanceof ApiError && (error.status === 401 || error.code === "too_many_failed_sign_ins");
}

/** Returns whether the server has refused the request, so that repeating it would not help. */
export const isRejection = (error: unknown): error is ApiError =>
  error instanceof ApiError && error.status >= 400 && error.status < 500;

/** Incremented whenever the server responds that a login is required. */
export const unauthorizedCount = signal(0);

interface ErrorBody {
  message: string;
  problems?: FileProblem[];
}

async function readErrorBody(response: Response): Promise<ErrorBody> {
  const text = await response.text().catch(() => "");
  try {
    const body = JSON.parse(text) as ErrorBody;
    if (typeof body.message === "string" && body.message) return body;
  } catch {
    // The body is not JSON. The status is more useful than a third-party error page.
  }
  return {
    message: `The server responded with status ${response.status} (${response.statusText || "no reason given"}).`,
  };
}

const TICKET_PATH = "/dashboard/ticket";
const TICKET_TIMEOUT_MS = 8000; // the browser may pick a dead connection, and the next attempt takes another
const WRITE_TICKET_ATTEMPTS = 4;
const UNREACHABLE_MESSAGE = "Cannot reach the server. Check that it is running and reachable from this browser.";
const UNKNOWN_OUTCOME_MESSAGE =
  "Cannot reach the server. The outcome is unknown: check whether the change took effect before you try again.";

/** Waits for the next part of a response. `failure` is the message for a connection that breaks or goes silent. */
async function receive<T>(part: Promise<T>, failure: string, signal?: AbortSignal | null): Promise<T> {
  try {
    return await rejectOnAbort(part, nextSilence());
  } catch (error) {
    if (signal?.aborted) throw error;
    throw new ApiError(failure, 0);
  }
}

/**
 * Sends a request like `fetch` and adds the session's Authorization header, unless it has one. If the server goes silent,
 * a read is aborted, which frees its connection. A write only fails, because an abort could cancel a running operation.
 */
export async function request(path: string, options: RequestInit = {}): Promise<Response> {
  const headers = new Headers(options.headers);
  if (authorizationHeader() && !headers.has("Authorization")) headers.set("Authorization", authorizationHeader());
  const isRead = !options.method || path.startsWith(TICKET_PATH);
  const attempt = new AbortController();
  if (options.signal?.aborted) throw options.signal.reason;
  options.signal?.addEventListener("abort", () => attempt.abort(options.signal?.reason));
  let response: Response;
  try {
    const sent = fetch(path, { ...options, headers, signal: attempt.signal });
    response = await receive(sent, isRead ? UNREACHABLE_MESSAGE : UNKNOWN_OUTCOME_MESSAGE, options.signal);
  } catch (error) {
    if (isRead) attempt.abort();
    throw error;
  }
  if (response.ok) return response;
  const code = response.headers.get("Shoal-Error-Code") ?? "";
  const field = response.headers.get("Shoal-Error-Field") ?? "";
  const { message, problems } = await readErrorBody(response);
  const error = new ApiError(message, response.status, code, field, problems);
  if (isUnauthorized(error)) unauthorizedCount.value++;
  throw error;
}

export async function getJson<T>(path: string, signal?: AbortSignal): Promise<T> {
  const response = await request(path, { signal: signal ?? null });
  return JSON.parse(await receive(response.text(), UNREACHABLE_MESSAGE, signal)) as T;
}

async function fetchTicket(target: string): Promise<string> {
  const options = { method: "POST", signal: AbortSignal.timeout(TICKET_TIMEOUT_MS) };
  const response = await request(`${TICKET_PATH}?for=${encodeURIComponent(target)}`, options).catch(
    (error: unknown) => {
      throw error instanceof ApiError ? error : new ApiError(UNREACHABLE_MESSAGE, 0);
    },
  );
  const { ticket } = (await receive(response.json(), UNREACHABLE_MESSAGE)) as { ticket: string };
  return ticket;
}

/** Returns a ticket with which the server recognizes a write that the browser has resent (common/auth/tickets.py). */
async function fetchWriteTicket(): Promise<string> {
  for (let attempt = 1; ; attempt++) {
    try {
      return await fetchTicket("write");
    } catch (error) {
      const hasResponse = error instanceof ApiError && error.status !== 0;
      if (hasResponse || attempt === WRITE_TICKET_ATTEMPTS) throw error;
    }
  }
}

/** Sends `body`, if there is one, as JSON. The server executes the request at most once. */
async function sendWrite(method: string, path: string, body: unknown, signal?: AbortSignal): Promise<Response> {
  const headers = new Headers();
  if (body !== undefined) headers.set("Content-Type", "application/json");
  if (authorizationHeader()) headers.set("Shoal-Write-Ticket", await fetchWriteTicket());
  return request(path, { method, headers, body: JSON.stringify(body), signal: signal ?? null });
}

/** Sends `body` as JSON and returns the parsed response, or undefined if the response is empty. */
export async function sendJson<T = void>(method: "POST" | "PUT" | "DELETE", path: string, body?: unknown): Promise<T> {
  const response = await sendWrite(method, path, body);
  const text = await receive(response.text(), UNKNOWN_OUTCOME_MESSAGE);
  return (text ? JSON.parse(text) : undefined) as T;
}

/** Exchanges a single-use credential for a session token. It gets no ticket, because any stored session may have ended. */
export async function postLogin(path: string, body: unknown): Promise<string> {
  const headers = { "Content-Type": "application/json" };
  const response = await request(path, { method: "POST", body: JSON.stringify(body), headers });
  const { token } = (await receive(response.json(), UNREACHABLE_MESSAGE)) as { token: string };
  return token;
}

/** Returns the URL for a request that cannot set headers. A ticket valid only for that request authenticates it. */
export async function withTicket(path: string): Promise<URL> {
  const url = new URL(path, location.href);
  if (authorizationHeader()) {
    const ticket = await fetchTicket(url.pathname + url.search);
    url.search += `${url.search ? "&" : "?"}ticket=${ticket}`;
  }
  return url;
}

export async function openWebSocket(path: string): Promise<WebSocket> {
  const url = await withTicket(path);
  url.protocol = url.protocol.replace("http", "ws");
  const socket = new WebSocket(url);
  socket.binaryType = "arraybuffer";
  return socket;
}

/**
 * Yields response bytes as they arrive, until the server ends the stream or `signal` aborts. Uses a WebSocket because
 * browsers allow only six HTTP connections per server across all tabs.
 */
export async function* streamBytes(
  path: string,
  signal: AbortSignal,
  onOpen?: () => void, // called when the server responds, possibly before any data
): AsyncGenerator<Uint8Array> {
  if (signal.aborted) return;
  const socket = await openWebSocket(path);
  const queue: Uint8Array[] = [];
  let opened = false;
  let closeEvent: CloseEvent | undefined;
  let wake = (): void => undefined;
  socket.onopen = () => {
    opened = true;
    onOpen?.();
  };
  socket.onmessage = ({ data }: MessageEvent<ArrayBuffer>) => {
    queue.push(new Uint8Array(data));
    wake();
  };
  socket.onclose = (event) => {
    closeEvent = event;
    wake();
  };
  const closeSocket = (): void => {
    socket.close();
    wake();
  };
  const silence = nextSilence();
  signal.addEventListener("abort", closeSocket);
  silence.addEventListener("abort", closeSocket);
  try {
    while (!signal.aborted && !silence.aborted) {
      const next = queue.shift();
      if (next) yield next;
      else if (closeEvent) break;
      else await new Promise<void>((resolve) => (wake = resolve));
    }
  } finally {
    signal.removeEventListener("abort", closeSocket);
    silence.removeEventListener("abort", closeSocket);
    socket.close();
  }
  if (signal.aborted) return;
  if (!opened && !silence.aborted) await request(path, { signal }).then((response) => response.body?.cancel()); // WebSockets hide the error, so fetch it over HTTP
  if (closeEvent?.code !== 1000) throw new ApiError("The server stopped responding.", 0);
}

/** Streams newline-delimited JSON, yielding one object per line. */
export const streamJson = <T>(path: string, signal: AbortSignal, onOpen?: () => void): AsyncGenerator<T> =>
  parseJsonLines(streamBytes(path, signal, onOpen));

async function* parseJsonLines<T>(bytes: AsyncIterable<Uint8Array>): AsyncGenerator<T> {
  const decoder = new TextDecoder();
  let parts: string[] = []; // fragments of the incomplete line
  for await (const chunk of bytes) {
    const [first = "", ...rest] = decoder.decode(chunk, { stream: true }).split("\n");
    parts.push(first);
    for (const next of rest) {
      const line = parts.join("");
      parts = [next];
      if (line.trim()) yield JSON.parse(line) as T;
    }
  }
}

/** A progress message from a long-running operation. */
export interface ProgressMessage {
  status?: string;
  progressDetail?: { current?: number; total?: number };
  error?: string;
}

export function formatProgress({ status = "", progressDetail: { current, total } = {} }: ProgressMessage): string {
  return current && total ? `${status}: ${Math.floor((100 * current) / total)}%` : status;
}

/** Posts `body` and passes each progress message to `onProgress` until the operation finishes. */
export async function postWithProgress(
  path: string,
  body: unknown,
  onProgress: (message: ProgressMessage) => void,
): Promise<void> {
  const response = await sendWrite("POST", path, body);
  for await (const message of parseJsonLines<ProgressMessage>(readBodyChunks(response, UNKNOWN_OUTCOME_MESSAGE))) {
    if (message.error) throw new ApiError(message.error, response.status);
    onProgress(message);
  }
}

/** Posts `body`, and returns the objects of a newline-delimited JSON response as they arrive. */
export async function postForJsonLines<T>(
  path: string,
  body: unknown,
  signal: AbortSignal,
): Promise<AsyncGenerator<T>> {
  const response = await sendWrite("POST", path, body, signal);
  return parseJsonLines<T>(readBodyChunks(response, UNREACHABLE_MESSAGE, signal));
}

async function* readBodyChunks(response: Response, failure: string, signal?: AbortSignal): AsyncGenerator<Uint8Array> {
  const reader = response.body?.getReader();
  while (reader) {
    const { done, value } = await receive(reader.read(), failure, signal);
    if (done) return;
    yield value;
  }
}
