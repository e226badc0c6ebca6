import { useEffect, useState } from "preact/hooks";
import { sendJson } from "../api";
import { PlanView } from "../deploy/plan";
import type { Plan } from "../deploy/steps";
import { Dialog } from "../ui/dialog";
import { summarizeError } from "../ui/errors";
import { Form } from "../ui/form";
import { Notice } from "../ui/notice";
import { toast } from "../ui/toast";
import { type Revision, stackPath } from "./history";

interface Props {
  name: string;
  target: Revision;
  onClose: () => void;
}

/** Previews and performs a rollback to an earlier revision. */
export function RollbackDialog({ name, target, onClose }: Props) {
  const [path, revision] = [stackPath(name), target.Number];
  const [plan, setPlan] = useState<Plan | null>(null);
  const [error, setError] = useState("");
  useEffect(() => {
    sendJson<Plan>("POST", `${path}/rollback?to=${revision}&dry-run=true`).then(setPlan, (error: Error) =>
      setError(error.message),
    );
  }, [path, revision]);
  const submit = async (): Promise<void> => {
    await sendJson("POST", `${path}/rollback?to=${revision}`);
    toast(`Rolling back ${name} to revision ${revision}.`);
    onClose();
  };
  return (
    <Dialog wide title={`Roll back ${name} to revision ${revision}`} onClose={onClose}>
      <Form action="Roll back" canSubmit={Boolean(plan?.Changed)} submit={submit} onCancel={onClose}>
        {target.Status === "failed" && (
          <Notice tone="warn">This revision failed when it was deployed. {summarizeError(target.Message ?? "")}</Notice>
        )}
        {error ? (
          <p class="error-text">{error}</p>
        ) : plan ? (
          <PlanView plan={plan} />
        ) : (
          <p class="hint">Loading preview…</p>
        )}
      </Form>
    </Dialog>
  );
}
