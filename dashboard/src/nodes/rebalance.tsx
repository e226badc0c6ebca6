import { useState } from "preact/hooks";
import { send } from "../api";
import { Dialog } from "../ui/dialog";
import { Form } from "../ui/form";
import { useLoaded } from "../ui/load";
import { Table } from "../ui/table";
import { toast } from "../ui/toast";

export const BALANCE = "/shoal/v1/cluster/balance";

interface Balance {
  Always: boolean;
  UnderWay: boolean;
  Moves: { ID: string; Task: string; From: string; To: string }[];
}

/** Previews which tasks would move to new or recovered nodes, and starts the rebalance. */
export function Rebalance({ onClose }: { onClose: () => void }) {
  const [found, trouble] = useLoaded<Balance>(`${BALANCE}?plan=1`);
  const [chosen, setChosen] = useState<boolean>();
  const always = chosen ?? found?.Always ?? false;
  const moves = found?.Moves ?? [];
  const submit = async (): Promise<void> => {
    await send("POST", BALANCE, { Now: moves.length > 0, Always: always });
    toast(moves.length ? "Tasks move, a few at a time." : "Saved.");
    onClose();
  };
  return (
    <Dialog title="Rebalance" onClose={onClose}>
      <Form action={moves.length ? "Move them" : "Save"} ready={!!found} submit={submit} onCancel={onClose}>
        {trouble && <p class="failed">{trouble}</p>}
        {found?.UnderWay && <p>Tasks are moving, or are about to.</p>}
        {found && !found.UnderWay && !moves.length && <p>All tasks are where they should be.</p>}
        {moves.length > 0 && (
          <Table
            label="Tasks that would move"
            rows={moves}
            id={({ ID }) => ID}
            columns={[
              { title: "Task", cell: ({ Task }) => Task },
              { title: "From", cell: ({ From }) => From },
              { title: "To", cell: ({ To }) => To },
            ]}
          />
        )}
        <label class="inline">
          <input type="checkbox" checked={always} onChange={(event) => setChosen(event.currentTarget.checked)} />
          By itself, whenever a node has joined or come back
        </label>
      </Form>
    </Dialog>
  );
}
