import { useCallback, useEffect, useRef, useState } from "preact/hooks";
import { getJson, streamJson } from "../api";
import { Loader, type LoaderOptions } from "../loader";
import { canCall } from "../session";
import { nameFields } from "./flags";

type LoadOptions = Pick<LoaderOptions<unknown>, "isSnapshot" | "isFailureFinal">;

/** `data` is null until it is loaded. Call `reload` after an action. */
export type Loaded<T> = [data: T | null, error: string, reload: () => Promise<void>];

/** Keeps the result of `load` current with a `Loader`. It starts again when `key` changes, and loads nothing if that is null. */
export function useLoader<T>(
  key: string | null,
  load: (stop: AbortSignal) => Promise<T>,
  { isSnapshot, isFailureFinal }: LoadOptions = {},
): Loaded<T> {
  const [{ data, error }, setResult] = useState<{ data: T | null; error: string }>({ data: null, error: "" });
  const latestLoad = useRef(load);
  latestLoad.current = load;
  const loader = useRef<Loader<T> | null>(null);

  useEffect(() => {
    setResult((result) => (result.error ? { ...result, error: "" } : result)); // it belongs to the previous key
    if (key === null) return;
    const stop = new AbortController();
    const onData = (data: T): void => setResult({ data, error: "" });
    const onError = ({ message }: Error): void => setResult(({ data }) => ({ data, error: nameFields(message) }));
    loader.current = new Loader(
      { load: (signal) => latestLoad.current(signal), onData, onError, isSnapshot, isFailureFinal },
      stop.signal,
    );
    return () => stop.abort();
  }, [key, isSnapshot, isFailureFinal]);

  const reload = useCallback(async () => await loader.current?.reload(), []);
  return [data, error, reload];
}

/** Keeps the response of `path` current. An unchanged response keeps its identity, so it triggers no effects. */
export function useFetch<T>(path: string | null, options?: LoadOptions): Loaded<T> {
  const previous = useRef<T | null>(null);
  const load = async (stop: AbortSignal): Promise<T> => {
    const data = await getJson<T>(path ?? "", stop);
    if (JSON.stringify(data) !== JSON.stringify(previous.current)) previous.current = data;
    return previous.current as T;
  };
  return useLoader(path, load, options);
}

const BATCH_WINDOW_MS = 300; // ms; events within this window trigger one callback
const RECONNECT_DELAY_MS = 3000; // ms; reconnect delay
const POLL_INTERVAL_MS = 30_000; // ms; poll interval for users who cannot read events

/**
 * Calls `onEvent` on this node's events of the given kinds, or periodically if the user is not allowed to read events.
 * It is for containers, local volumes and local networks, which are not part of the cluster's state.
 */
export function useEvents(kinds: readonly string[], onEvent: () => unknown): void {
  const latest = useRef(onEvent);
  latest.current = onEvent;
  useEffect(() => {
    const stop = new AbortController();
    let timer: ReturnType<typeof setTimeout> | undefined;
    const scheduleCallback = (): void => {
      timer ??= setTimeout(() => {
        timer = undefined;
        latest.current();
      }, BATCH_WINDOW_MS);
    };
    const path = `/events?filters=${encodeURIComponent(JSON.stringify({ type: kinds }))}`;
    const watchEvents = async (): Promise<void> => {
      while (!stop.signal.aborted) {
        try {
          for await (const { Action } of streamJson<{ Action: string }>(path, stop.signal))
            if (!Action.startsWith("exec_")) scheduleCallback();
        } catch {
          // The connection notice already reports this failure.
        }
        await new Promise((resolve) => setTimeout(resolve, RECONNECT_DELAY_MS));
        if (!stop.signal.aborted) scheduleCallback();
      }
    };
    const pollTimer = canCall("GET /events") ? undefined : setInterval(scheduleCallback, POLL_INTERVAL_MS);
    if (!pollTimer) void watchEvents();
    return () => {
      stop.abort();
      clearTimeout(timer);
      clearInterval(pollTimer);
    };
  }, [kinds.join()]);
}

/** Calls `reload` periodically while `isActive` is true and the page is visible, for data that changes without an event. */
export function usePolling(reload: () => unknown, intervalMs: number, isActive = true): void {
  useEffect(() => {
    if (!isActive) return;
    const timer = setInterval(() => document.hidden || reload(), intervalMs);
    return () => clearInterval(timer);
  }, [reload, intervalMs, isActive]);
}
