import { escapeInvisible } from "../logs/ansi";
import { type RevisionSource, shortCommit } from "./history";

export function Commit({ source: { Commit, Subject, Uncommitted } }: { source: RevisionSource }) {
  return (
    <span>
      <span class="mono" title={Commit}>
        {shortCommit(Commit)}
      </span>{" "}
      {escapeInvisible(Subject)}
      {Uncommitted && <span class="hint"> (with uncommitted changes)</span>}
    </span>
  );
}
