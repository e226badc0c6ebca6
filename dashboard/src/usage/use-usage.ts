/** The usage stream, which stays open while a component uses it and for one minute afterward. */
import { signal } from "@preact/signals";
import { useEffect } from "preact/hooks";
import { onAccessLost } from "../access";
import { streamJson } from "../api";
import { UsageBuffer, type UsageLine } from "./buffer";

const LINGER_MS = 60_000; // ms; preserves recent history for a user who navigates back
const RECONNECT_DELAY_MS = 5000; // ms; reconnect delay

/** Incremented for each sample added to `usage`. Read it in a component to rerender on updates. */
export const usageTick = signal(0);
export let usage = new UsageBuffer();

let subscribers = 0;
let controller: AbortController | undefined;
let closeTimer: ReturnType<typeof setTimeout> | undefined;

function closeStream(): void {
  controller?.abort();
  controller = undefined;
}

onAccessLost(() => {
  closeStream();
  usage = new UsageBuffer();
});

async function streamUsage(stop: AbortSignal): Promise<void> {
  while (!stop.aborted) {
    try {
      for await (const line of streamJson<UsageLine>("/shoal/v1/cluster/usage", stop)) {
        usage.add(line);
        usageTick.value++;
      }
    } catch {
      // The connection notice already reports this failure.
    }
    await new Promise((resolve) => setTimeout(resolve, RECONNECT_DELAY_MS));
  }
}

/** Returns the usage history and keeps the stream open while the component is mounted. */
export function useUsage(): UsageBuffer {
  useEffect(() => {
    subscribers++;
    clearTimeout(closeTimer);
    if (!controller) void streamUsage((controller = new AbortController()).signal);
    return () => {
      if (--subscribers) return;
      closeTimer = setTimeout(closeStream, LINGER_MS);
    };
  }, []);
  void usageTick.value;
  return usage;
}
