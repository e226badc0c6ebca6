import type { ComponentChildren } from "preact";

/** `good`: healthy. `busy`: in progress. `warn`: needs attention. `bad`: failed. `off`: intentionally not running. */
export type Tone = "good" | "busy" | "warn" | "bad" | "off";

/** Each tone has a distinct shape, for users who cannot distinguish the colors. */
const SHAPES: Record<Tone, string> = {
  good: "M6 1.5a4.5 4.5 0 1 0 0 9 4.5 4.5 0 0 0 0-9z",
  busy: "M6 1.5a4.5 4.5 0 1 0 0 9 4.5 4.5 0 0 0 0-9zm0 1.5a3 3 0 0 1 0 6z",
  warn: "M6 1l5 9.5H1z",
  bad: "M6 .5L11.5 6 6 11.5.5 6z",
  off: "M6 1.5a4.5 4.5 0 1 0 0 9 4.5 4.5 0 0 0 0-9zm0 1.5a3 3 0 1 1 0 6 3 3 0 0 1 0-6z",
};

/** Renders a status icon with its label. */
export function Status({ tone, children }: { tone: Tone; children?: ComponentChildren }) {
  return (
    <span class={`status ${tone}`}>
      <svg width="12" height="12" viewBox="0 0 12 12" aria-hidden="true">
        <path d={SHAPES[tone]} fill-rule="evenodd" />
      </svg>
      {children !== undefined && <span>{children}</span>}
    </span>
  );
}
