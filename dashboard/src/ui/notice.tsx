import type { ComponentChildren } from "preact";
import { parseTaskError } from "./errors";
import { Message, ReasonSummary } from "./message";
import { Status, type Tone } from "./status";
import { SuggestedFix } from "./suggested-fix";

interface NoticeProps {
  tone: Tone;
  fix?: string;
  footer?: ComponentChildren;
}

/** Renders a problem with the page's object, its cause and the suggested fix. */
export function Notice({ tone, fix, footer, children }: NoticeProps & { children: ComponentChildren }) {
  return (
    <div class={`notice ${tone}`}>
      <Status tone={tone} />
      <div>
        <p>{typeof children === "string" ? <Message text={children} /> : children}</p>
        {fix && <SuggestedFix step={fix} />}
        {footer}
      </div>
    </div>
  );
}

/** Renders the reason for a service's or task's status. For a crash, the last line of output comes first. */
export function ReasonNotice({ reason, ...notice }: NoticeProps & { reason: string }) {
  const { earlierLines } = parseTaskError(reason);
  return (
    <Notice {...notice}>
      <ReasonSummary reason={reason} />
      {earlierLines.length > 0 && (
        <code class="earlier-output">{["Preceding output:", ...earlierLines].join("\n")}</code>
      )}
    </Notice>
  );
}
