import { useState } from "preact/hooks";
import { ApprovalWarning } from "../stacks/approval-warning";
import { Dialog } from "../ui/dialog";
import { Form } from "../ui/form";
import { toast } from "../ui/toast";
import { updateVariables } from "./requests";

interface Props {
  stack: string;
  /** The variable to change, or "" to add one. */
  existing: string;
  onClose: () => void;
}

export function SetVariableDialog({ stack, existing, onClose }: Props) {
  const [name, setName] = useState(existing);
  const [value, setValue] = useState<string | null>(null); // null until edited, so that Save cannot blank it by accident
  const submit = async (): Promise<void> => {
    await updateVariables(stack, { Set: { [name.trim()]: value ?? "" } });
    toast(`Stored ${name}. Select Apply to update the services.`);
    onClose();
  };
  return (
    <Dialog title={existing ? `Change ${existing}` : "Add a variable"} onClose={onClose}>
      <Form action="Save" canSubmit={value !== null} submit={submit} onCancel={onClose}>
        <ApprovalWarning stack={stack} />
        {!existing && (
          <label>
            Name
            <input required class="mono" value={name} onInput={(event) => setName(event.currentTarget.value)} />
          </label>
        )}
        <label>
          New value
          <textarea
            rows={3}
            spellcheck={false}
            autocapitalize="off"
            value={value ?? ""}
            onInput={(event) => setValue(event.currentTarget.value)}
          />
        </label>
      </Form>
    </Dialog>
  );
}
