import { useState } from "preact/hooks";
import { sendJson } from "../api";
import { Dialog } from "../ui/dialog";
import { Form } from "../ui/form";
import { useFetch } from "../ui/data-hooks";
import { Table } from "../ui/table";
import { toast } from "../ui/toast";

export const BALANCE_PATH = "/shoal/v1/cluster/balance";

interface BalancePlan {
  Always: boolean;
  UnderWay: boolean;
  Moves: { ID: string; Task: string; From: string; To: string }[];
}

/** Shows which tasks would move to new or recovered nodes, and starts the rebalance. */
export function RebalanceDialog({ onClose }: { onClose: () => void }) {
  const [plan, error] = useFetch<BalancePlan>(`${BALANCE_PATH}?plan=1`, { isSnapshot: true });
  const [selected, setSelected] = useState<boolean>();
  const always = selected ?? plan?.Always ?? false;
  const moves = plan?.Moves ?? [];
  const submit = async (): Promise<void> => {
    await sendJson("POST", BALANCE_PATH, { Now: moves.length > 0, Always: always });
    toast(moves.length ? "Rebalancing started. Tasks move in small batches." : "Saved.");
    onClose();
  };
  return (
    <Dialog title="Rebalance" onClose={onClose}>
      <Form action={moves.length ? "Move tasks" : "Save"} canSubmit={!!plan} submit={submit} onCancel={onClose}>
        {error && <p class="error-text">{error}</p>}
        {plan?.UnderWay && <p>Rebalancing is in progress.</p>}
        {plan && !plan.UnderWay && !moves.length && <p>The cluster is balanced.</p>}
        {moves.length > 0 && (
          <Table
            label="Tasks to move"
            rows={moves}
            rowKey={({ ID }) => ID}
            columns={[
              { title: "Task", cell: ({ Task }) => Task },
              { title: "From", cell: ({ From }) => From },
              { title: "To", cell: ({ To }) => To },
            ]}
          />
        )}
        <label class="inline">
          <input type="checkbox" checked={always} onChange={(event) => setSelected(event.currentTarget.checked)} />
          Rebalance automatically when a node joins or recovers
        </label>
      </Form>
    </Dialog>
  );
}
