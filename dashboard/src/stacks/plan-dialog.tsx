import type { ComponentChildren } from "preact";
import { useEffect, useState } from "preact/hooks";
import { PlanView } from "../deploy/plan";
import type { Plan } from "../deploy/steps";
import { Dialog } from "../ui/dialog";
import { Form } from "../ui/form";
import { toast } from "../ui/toast";
import { ApprovalWarning } from "./approval-warning";

interface Props {
  title: string;
  action: string;
  successMessage: string;
  send: (isDryRun: boolean) => Promise<Plan>;
  onClose: () => void;
  children?: ComponentChildren;
}

/** Plans a request that creates a revision, and sends it once the user confirms. */
export function PlanDialog({ title, action, successMessage, send, onClose, children }: Props) {
  const [plan, setPlan] = useState<Plan | null>(null);
  const [error, setError] = useState("");
  useEffect(() => void send(true).then(setPlan, (error: Error) => setError(error.message)), []);
  const submit = async (): Promise<void> => {
    await send(false);
    toast(successMessage);
    onClose();
  };
  return (
    <Dialog wide title={title} onClose={onClose}>
      <Form action={action} canSubmit={Boolean(plan?.Changed)} submit={submit} onCancel={onClose}>
        {children}
        {error && <p class="error-text">{error}</p>}
        {plan && Boolean(plan.RestoredVariables?.length) && <ApprovalWarning stack={plan.Name} />}
        {plan && <PlanView plan={plan} />}
        {!error && !plan && <p class="hint">Loading preview…</p>}
      </Form>
    </Dialog>
  );
}
