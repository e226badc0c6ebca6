import type { ComponentChildren } from "preact";
import { stacks } from "../live";
import { CrashLogLink } from "../tasks/log-links";
import { summarizeError } from "../ui/errors";
import { Status, type Tone } from "../ui/status";
import { RelativeTime } from "../ui/time";
import type { Deploy } from "./history";
import { Commit } from "./commit";
import "./stacks.css";

const STATUS_TONES: Record<string, Tone> = {
  queued: "busy",
  building: "busy",
  deploying: "busy",
  succeeded: "good",
  failed: "bad",
};
const DIGEST_CHANGE = /image \S*[0-9a-f]{12} → \S*[0-9a-f]{12}/g;

interface Props {
  stack: string;
  revision: Deploy;
  title: ComponentChildren;
  /** An action or label, aligned right. */
  children?: ComponentChildren;
}

/** Renders a revision as a list item, with its outcome and what it changed. */
export function RevisionItem({ stack, revision, title, children }: Props) {
  const { At, By, Note, Status: status, Message, Changes } = revision;
  const isFailedBuild = status === "failed" && !revision.Number;
  const isCurrent = revision.Number === stacks.value.get(stack)?.revision;
  return (
    <li class="stacks-item">
      <div>
        <p class="stacks-item-heading">
          <strong>{title}</strong>
          <Status tone={STATUS_TONES[status ?? ""] ?? "off"}>{status || "outcome unknown"}</Status>
          <span class="hint">
            <RelativeTime at={Date.parse(At) / 1000} />
            {By && ` by ${By}`}
            {Note && `, ${Note}`}
          </span>
        </p>
        {revision.Source && <Commit source={revision.Source} />}
        {Message && isFailedBuild && (
          <details class="stacks-failure">
            <summary>The commit was not deployed.{revision.RetryAt && " The cluster will try again."}</summary>
            <pre class="stacks-text">{Message}</pre>
          </details>
        )}
        {Message && !isFailedBuild && (
          <p class={status === "failed" ? "error-text" : "hint"} title={Message}>
            {summarizeError(Message)} {status === "failed" && isCurrent && <CrashLogLink stack={stack} />}
          </p>
        )}
        {Changes && <p title={Changes.join("; ")}>{Changes.join("; ").replace(DIGEST_CHANGE, "new image")}</p>}
      </div>
      {children}
    </li>
  );
}
