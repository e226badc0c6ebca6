import { signal } from "@preact/signals";

/** The current time in Unix seconds, updated while the page is visible. */
export const now = signal(Date.now() / 1000);
setInterval(() => {
  if (!document.hidden) now.value = Date.now() / 1000;
}, 5000);

const DURATION_UNITS: [number, string][] = [
  [86400, "d"],
  [3600, "h"],
  [60, "m"],
];

/** Formats a duration as `5 m`, `3 h` or `12 d`. */
export function formatDuration(seconds: number): string {
  for (const [size, unit] of DURATION_UNITS) if (seconds >= size) return `${Math.floor(seconds / size)} ${unit}`;
  return seconds < 10 ? "now" : `${Math.floor(seconds)} s`;
}

const dateTimeFormat = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "medium" });

/** Renders a Unix timestamp as an absolute time. Used for future times. */
export function AbsoluteTime({ time }: { time: number }) {
  const date = new Date(time * 1000);
  return <time dateTime={date.toISOString()}>{dateTimeFormat.format(date)}</time>;
}

/** Renders a Unix timestamp as a relative time, with the exact time in a tooltip. */
export function RelativeTime({ at }: { at: number }) {
  const date = new Date(at * 1000);
  return (
    <time dateTime={date.toISOString()} title={dateTimeFormat.format(date)}>
      {formatDuration(now.value - at)}
    </time>
  );
}
