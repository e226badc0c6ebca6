import { useCallback, useEffect, useRef, useState } from "preact/hooks";
import { get, lines } from "../api";
import { can } from "../session";

/**
 * Fetches `path` and returns the data, an error message and a reload function to call after an action. Does not poll.
 */
export function useLoaded<T>(path: string): [found: T | null, trouble: string, again: () => Promise<void>] {
  const [found, setFound] = useState<T | null>(null);
  const [trouble, setTrouble] = useState("");
  const again = useCallback(async () => {
    try {
      setFound(await get<T>(path));
      setTrouble("");
    } catch (error) {
      setTrouble(error instanceof Error ? error.message : String(error));
    }
  }, [path]);
  useEffect(() => void again(), [again]);
  return [found, trouble, again];
}

const TOGETHER = 300; // ms; events within this window trigger one callback
const AGAIN = 3000; // ms; reconnect delay
const BLIND = 30_000; // ms; poll interval for users who cannot read events

/** Calls `look` on events for objects of the given kinds, or periodically if the user is not allowed to read events. */
export function useEvents(kinds: readonly string[], look: () => unknown): void {
  const latest = useRef(look);
  latest.current = look;
  useEffect(() => {
    const stop = new AbortController();
    let timer: ReturnType<typeof setTimeout> | undefined;
    const happened = (): void => {
      timer ??= setTimeout(() => {
        timer = undefined;
        latest.current();
      }, TOGETHER);
    };
    const path = `/events?filters=${encodeURIComponent(JSON.stringify({ type: kinds }))}`;
    const follow = async (): Promise<void> => {
      while (!stop.signal.aborted) {
        try {
          for await (const { Action } of lines<{ Action: string }>(path, stop.signal))
            if (!Action.startsWith("exec_")) happened();
        } catch {
          // The connection notice already reports this failure.
        }
        await new Promise((resolve) => setTimeout(resolve, AGAIN));
        if (!stop.signal.aborted) happened();
      }
    };
    const blind = can("GET /events") ? undefined : setInterval(happened, BLIND);
    if (!blind) void follow();
    return () => {
      stop.abort();
      clearTimeout(timer);
      clearInterval(blind);
    };
  }, [kinds.join()]);
}
