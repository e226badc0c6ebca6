import { escapeInvisible } from "../logs/ansi";
import type { RevisionSource } from "./history";

export function Commit({ source: { Commit, Subject, Uncommitted } }: { source: RevisionSource }) {
  return (
    <span>
      <span class="mono" title={Commit}>
        {Commit.slice(0, 8)}
      </span>{" "}
      {escapeInvisible(Subject)}
      {Uncommitted && <span class="hint"> (with uncommitted changes)</span>}
    </span>
  );
}
