import { useState } from "preact/hooks";
import { ApprovalWarning } from "../stacks/approval-warning";
import { Dialog } from "../ui/dialog";
import { TextField } from "../ui/field";
import { Form } from "../ui/form";
import { toast } from "../ui/toast";
import { createVariable, updateVariables } from "./requests";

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
    if (existing) await updateVariables(stack, { Set: { [existing]: value ?? "" } });
    else await createVariable(stack, name.trim(), value ?? "");
    toast(`Stored ${name}. Select Apply to update the services.`);
    onClose();
  };
  return (
    <Dialog title={existing ? `Change ${existing}` : "Add a variable"} onClose={onClose}>
      <Form action="Save" canSubmit={value !== null && name.trim() !== ""} submit={submit} onCancel={onClose}>
        <ApprovalWarning stack={stack} />
        {!existing && <TextField name="Name" label="Name" value={name} onInput={setName} />}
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
