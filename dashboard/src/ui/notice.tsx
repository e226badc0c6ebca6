import type { ComponentChildren } from "preact";
import { Mark, type Tone } from "./mark";
import { Next } from "./next";

/** Renders a problem with the page's object, its cause and the suggested fix. */
export function Notice({ tone, next, children }: { tone: Tone; next?: string; children: ComponentChildren }) {
  return (
    <div class={`notice ${tone}`}>
      <Mark tone={tone} />
      <div>
        <p>{children}</p>
        {next && <Next step={next} />}
      </div>
    </div>
  );
}
