import type { ComponentChildren } from "preact";
import { parseTaskError } from "./errors";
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

/** Renders the reason for a service's or task's status. For a crash, the last line of output comes first. */
export function ReasonNotice({ tone, reason, fix }: { tone: Tone; reason: string; fix?: string }) {
  const { summary, earlierLines } = parseTaskError(reason);
  return (
    <Notice tone={tone} fix={fix}>
      {summary}
      {earlierLines.length > 0 && (
        <code class="earlier-output">{["Preceding output:", ...earlierLines].join("\n")}</code>
      )}
    </Notice>
  );
}
