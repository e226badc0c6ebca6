import { useEffect, useState } from "preact/hooks";
import { send } from "../api";
import { PlanView } from "../deploy/plan";
import type { Plan } from "../deploy/steps";
import { Dialog } from "../ui/dialog";
import { Form } from "../ui/form";
import { toast } from "../ui/toast";

interface Props {
  path: string;
  name: string;
  to: number;
  onClose: () => void;
}

/** Previews and performs a rollback to an earlier revision. */
export function RollBack({ path, name, to, onClose }: Props) {
  const [plan, setPlan] = useState<Plan | null>(null);
  const [failed, setFailed] = useState("");
  useEffect(() => {
    send<Plan>("POST", `${path}/rollback?to=${to}&dry-run=true`).then(setPlan, (error: Error) =>
      setFailed(error.message),
    );
  }, [path, to]);
  const submit = async (): Promise<void> => {
    await send("POST", `${path}/rollback?to=${to}`);
    toast(`${name} goes back to revision ${to}.`);
    onClose();
  };
  return (
    <Dialog wide title={`Go back to revision ${to} of ${name}`} onClose={onClose}>
      <Form action="Go back" ready={Boolean(plan?.Changed)} submit={submit} onCancel={onClose}>
        {failed ? (
          <p class="failed">{failed}</p>
        ) : plan ? (
          <PlanView plan={plan} />
        ) : (
          <p class="hint">Asking the managers…</p>
        )}
      </Form>
    </Dialog>
  );
}
