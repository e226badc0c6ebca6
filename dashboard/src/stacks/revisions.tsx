import { useState } from "preact/hooks";
import { canManage } from "../session";
import type { Stack } from "../state";
import type { Revision, StackDetails } from "./history";
import { RevisionItem } from "./revision-item";
import { RollbackDialog } from "./rollback";

export function Revisions({ stack, details }: { stack: Stack; details: StackDetails }) {
  const [rollbackTarget, setRollbackTarget] = useState<Revision | null>(null);
  return (
    <section>
      <div class="section-header">
        <h2>Revisions</h2>
      </div>
      <ul aria-label="Revisions">
        {details.Revisions.toReversed().map((revision) => (
          <RevisionItem key={revision.Number} revision={revision} title={`Revision ${revision.Number}`}>
            {revision.Number === stack.revision ? (
              <span class="hint">current</span>
            ) : (
              canManage(stack.name) && (
                <button
                  class={revision.Status === "failed" ? "small quiet" : "small"}
                  onClick={() => setRollbackTarget(revision)}
                >
                  {revision.Status === "failed" ? "Retry" : "Roll back"}
                </button>
              )
            )}
          </RevisionItem>
        ))}
      </ul>
      {rollbackTarget !== null && (
        <RollbackDialog name={stack.name} target={rollbackTarget} onClose={() => setRollbackTarget(null)} />
      )}
    </section>
  );
}
