/** The API client for the server that served the page. Every failure is an `ApiError` with a user-facing message. */
import { signal } from "@preact/signals";
import { bearer } from "./token";

export class ApiError extends Error {
  constructor(
    message: string,
    readonly status: number, // 0 if there was no response
  ) {
    super(message);
  }
}

/** Incremented whenever the server responds that a login is required. */
export const loggedOut = signal(0);

async function sentence(response: Response): Promise<string> {
  const text = await response.text().catch(() => "");
  try {
    const { message } = JSON.parse(text) as { message?: unknown };
    if (typeof message === "string" && message) return message;
  } catch {
    // The body is not JSON. The status is more useful than a third-party error page.
  }
  return `The server answered with status ${response.status} (${response.statusText || "no reason given"}).`;
}

/** Sends a request like `fetch` and adds the Authorization header. */
export async function request(path: string, options: RequestInit = {}): Promise<Response> {
  const headers = new Headers(options.headers);
  if (bearer()) headers.set("Authorization", bearer());
  let response: Response;
  try {
    response = await fetch(path, { ...options, headers });
  } catch (error) {
    if (options.signal?.aborted) throw error;
    throw new ApiError("The server does not answer. Check that it runs and that you can reach it.", 0);
  }
  if (response.ok) return response;
  if (response.status === 401) loggedOut.value++;
  throw new ApiError(await sentence(response), response.status);
}

export async function get<T>(path: string, signal?: AbortSignal): Promise<T> {
  return (await request(path, { signal: signal ?? null })).json() as Promise<T>;
}

/** Sends `body` as JSON and returns the parsed response, or undefined if the response is empty. */
export async function send<T = void>(method: "POST" | "PUT" | "DELETE", path: string, body?: unknown): Promise<T> {
  const json =
    body === undefined ? {} : { body: JSON.stringify(body), headers: { "Content-Type": "application/json" } };
  const text = await (await request(path, { method, ...json })).text();
  return (text ? JSON.parse(text) : undefined) as T;
}

/** Opens a WebSocket. WebSockets cannot set headers, so a ticket valid only for this connection authenticates it. */
export async function connect(path: string): Promise<WebSocket> {
  const address = new URL(path, location.href);
  if (bearer()) {
    const wanted = encodeURIComponent(address.pathname + address.search);
    const { ticket } = await send<{ ticket: string }>("POST", `/dashboard/ticket?for=${wanted}`);
    address.search += `${address.search ? "&" : "?"}ticket=${ticket}`;
  }
  address.protocol = address.protocol.replace("http", "ws");
  const socket = new WebSocket(address);
  socket.binaryType = "arraybuffer";
  return socket;
}

/**
 * Yields response bytes as they arrive, until the server ends the stream or `signal` aborts. Uses a WebSocket because
 * browsers allow only six HTTP connections per server across all tabs.
 */
export async function* chunks(
  path: string,
  signal: AbortSignal,
  onOpen?: () => void, // called when the server responds, possibly before any data
): AsyncGenerator<Uint8Array> {
  if (signal.aborted) return;
  const socket = await connect(path);
  const arrived: Uint8Array[] = [];
  let opened = false;
  let end: CloseEvent | undefined;
  let wake = (): void => undefined;
  socket.onopen = () => {
    opened = true;
    onOpen?.();
  };
  socket.onmessage = ({ data }: MessageEvent<ArrayBuffer>) => {
    arrived.push(new Uint8Array(data));
    wake();
  };
  socket.onclose = (event) => {
    end = event;
    wake();
  };
  const leave = (): void => {
    socket.close();
    wake();
  };
  signal.addEventListener("abort", leave);
  try {
    while (!signal.aborted) {
      const next = arrived.shift();
      if (next) yield next;
      else if (end) break;
      else await new Promise<void>((resolve) => (wake = resolve));
    }
  } finally {
    signal.removeEventListener("abort", leave);
    socket.close();
  }
  if (signal.aborted) return;
  if (!opened) await request(path, { signal }).then((answer) => answer.body?.cancel()); // WebSockets hide the error, so fetch it over HTTP
  if (end?.code !== 1000) throw new ApiError("The server stopped answering.", 0);
}

/** Streams newline-delimited JSON, yielding one object per line. */
export const lines = <T>(path: string, signal: AbortSignal): AsyncGenerator<T> => objects(chunks(path, signal));

async function* objects<T>(bytes: AsyncIterable<Uint8Array>): AsyncGenerator<T> {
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
export interface Message {
  status?: string;
  progressDetail?: { current?: number; total?: number };
  error?: string;
}

/** Posts `body` and passes each progress message to `told` until the operation finishes. */
export async function work(path: string, body: unknown, told: (message: Message) => void): Promise<void> {
  const headers = { "Content-Type": "application/json" };
  const answer = await request(path, { method: "POST", body: JSON.stringify(body), headers });
  for await (const message of objects<Message>(pieces(answer))) {
    if (message.error) throw new ApiError(message.error, answer.status);
    told(message);
  }
}

async function* pieces(answer: Response): AsyncGenerator<Uint8Array> {
  const reader = answer.body?.getReader();
  for (let next = await reader?.read(); next && !next.done; next = await reader?.read()) yield next.value;
}
