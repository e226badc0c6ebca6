import type { ComponentChildren } from "preact";
import { summarizeError } from "../ui/errors";
import { Status, type Tone } from "../ui/status";
import { RelativeTime } from "../ui/time";
import type { Revision } from "./history";
import { Commit } from "./commit";
import "./stacks.css";

const STATUS_TONES: Record<string, Tone> = { deploying: "busy", succeeded: "good", failed: "bad" };

interface Props {
  revision: Revision;
  title: ComponentChildren;
  /** An action or label, aligned right. */
  children?: ComponentChildren;
}

/** Renders a revision as a list item, with its outcome and what it changed. */
export function RevisionItem({ revision, title, children }: Props) {
  const { At, By, Note, Status: status, Message, Changes } = revision;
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
        {Message && (
          <p class={status === "failed" ? "error-text" : "hint"} title={Message}>
            {summarizeError(Message)}
          </p>
        )}
        {Changes && <p>{Changes.join("; ")}</p>}
      </div>
      {children}
    </li>
  );
}
