import { useSignalEffect } from "@preact/signals";
import { useCallback, useEffect, useRef, useState } from "preact/hooks";
import { getJson, streamJson } from "../api";
import { connection } from "../live";
import { canCall } from "../session";

/**
 * Fetches `path` and returns the data, an error message and a reload function to call after an action. Does not poll,
 * but repeats a failed request when the connection returns. `refresh` is a `reload` that returns its success.
 */
export function useFetch<T>(
  path: string,
): [data: T | null, error: string, reload: () => Promise<void>, refresh: () => Promise<boolean>] {
  const [data, setData] = useState<T | null>(null);
  const [error, setError] = useState("");
  const refresh = useCallback(async () => {
    try {
      setData(await getJson<T>(path));
      setError("");
      return true;
    } catch (error) {
      setError(error instanceof Error ? error.message : String(error));
      return false;
    }
  }, [path]);
  const reload = useCallback(async () => void (await refresh()), [refresh]);
  const hasFailed = useRef(false);
  hasFailed.current = error !== "";
  const latestReload = useRef(reload);
  latestReload.current = reload;
  useEffect(() => void reload(), [reload]);
  useSignalEffect(() => {
    if (connection.value.state === "live" && hasFailed.current) void latestReload.current();
  });
  return [data, error, reload, refresh];
}

const BATCH_WINDOW_MS = 300; // ms; events within this window trigger one callback
const RECONNECT_DELAY_MS = 3000; // ms; reconnect delay
const POLL_INTERVAL_MS = 30_000; // ms; poll interval for users who cannot read events

/** Calls `onEvent` on events for objects of the given kinds, or periodically if the user is not allowed to read events. */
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

/** Calls `reload` periodically while `isActive` is true and the page is visible. */
export function usePolling(reload: () => unknown, intervalMs: number, isActive = true): void {
  useEffect(() => {
    if (!isActive) return;
    const timer = setInterval(() => document.hidden || reload(), intervalMs);
    return () => clearInterval(timer);
  }, [reload, intervalMs, isActive]);
}
