import type { ComponentChildren } from "preact";
import { Status, type Tone } from "./status";
import { SuggestedFix } from "./suggested-fix";

/** Renders a problem with the page's object, its cause and the suggested fix. */
export function Notice({ tone, fix, children }: { tone: Tone; fix?: string; children: ComponentChildren }) {
  return (
    <div class={`notice ${tone}`}>
      <Status tone={tone} />
      <div>
        <p>{children}</p>
        {fix && <SuggestedFix step={fix} />}
      </div>
    </div>
  );
}
