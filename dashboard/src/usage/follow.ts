/** The usage stream, which stays open while a component uses it and for one minute afterward. */
import { signal } from "@preact/signals";
import { useEffect } from "preact/hooks";
import { lines } from "../api";
import { History, type UsageLine } from "./history";

const LINGER = 60_000; // ms; preserves recent history for a user who navigates back
const PAUSE = 5000; // ms; reconnect delay

/** Incremented for each sample added to `usage`. Read it in a component to rerender on updates. */
export const usageTick = signal(0);
export const usage = new History();

let users = 0;
let running: AbortController | undefined;
let ending: ReturnType<typeof setTimeout> | undefined;

async function follow(stop: AbortSignal): Promise<void> {
  while (!stop.aborted) {
    try {
      for await (const line of lines<UsageLine>("/shoal/v1/cluster/usage", stop)) {
        usage.add(line);
        usageTick.value++;
      }
    } catch {
      // The connection notice already reports this failure.
    }
    await new Promise((resolve) => setTimeout(resolve, PAUSE));
  }
}

/** Returns the usage history and keeps the stream open while the component is mounted. */
export function useUsage(): History {
  useEffect(() => {
    users++;
    clearTimeout(ending);
    if (!running) void follow((running = new AbortController()).signal);
    return () => {
      if (--users) return;
      ending = setTimeout(() => {
        running?.abort();
        running = undefined;
      }, LINGER);
    };
  }, []);
  void usageTick.value;
  return usage;
}
