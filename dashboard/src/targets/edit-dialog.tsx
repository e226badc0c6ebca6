import { useState } from "preact/hooks";
import { sendJson } from "../api";
import { Checkbox } from "../ui/checkbox";
import { Dialog, askConfirmation } from "../ui/dialog";
import { TextField } from "../ui/field";
import { Form } from "../ui/form";
import { runWithToast, toast } from "../ui/toast";
import { TARGETS_PATH, updateTarget } from "./requests";
import type { ListedTarget } from "./table";

interface Props {
  target: ListedTarget;
  onSaved: (warnings: string[]) => Promise<void>;
  onClose: () => void;
}

/** Edits a target. The server shows no credentials, so everything that the user leaves alone keeps its value. */
export function EditTargetDialog({ target: { Name, Repository, Env }, onSaved, onClose }: Props) {
  const [initial] = useState(Repository); // any password in it is masked
  const [repository, setRepository] = useState(Repository);
  const [credentials, setCredentials] = useState("");
  const [removed, setRemoved] = useState<string[]>([]);
  const [key, setKey] = useState("");
  const changes = { name: Name, repository: repository.trim() === initial ? "" : repository.trim(), credentials, key };
  const isChanged = Boolean(changes.repository || credentials.trim() || key || removed.length);

  const submit = async (): Promise<void> => {
    const warnings = await updateTarget(changes, removed);
    toast(`Saved ${Name}.`);
    await onSaved(warnings);
    onClose();
  };
  return (
    <Dialog title={`Edit ${Name}`} onClose={onClose}>
      <Form
        flags={{ "--key-file": "New key" }}
        action="Verify and save"
        canSubmit={isChanged && !!repository.trim()}
        submit={submit}
        onCancel={onClose}
      >
        <TextField
          name="Repository"
          label="Repository"
          value={repository}
          onInput={setRepository}
          hint="No backups are moved. A new address must lead to an existing repository."
        />
        <TextField
          name="Env"
          label="New credentials"
          value={credentials}
          onInput={setCredentials}
          multiline
          hint="One NAME=VALUE per line. Other variables keep their values."
        />
        {Env.map((variable) => (
          <Checkbox
            key={variable}
            label={`Remove ${variable}`}
            checked={removed.includes(variable)}
            onChange={(isRemoved) =>
              setRemoved(isRemoved ? [...removed, variable] : removed.filter((other) => other !== variable))
            }
          />
        ))}
        <TextField
          name="Key"
          label="New key"
          value={key}
          onInput={setKey}
          secret
          hint="Leave it empty, unless you have changed the repository's password with restic."
        />
      </Form>
    </Dialog>
  );
}

/** Asks for confirmation, and removes a target. The server checks for schedules only if the cluster shares it. */
export async function removeTarget({ Name: name, Cluster }: ListedTarget): Promise<void> {
  const effect = Cluster
    ? "Any automatic backups of the cluster to this target end."
    : "All scheduled backups to this target will fail, including those of volumes.";
  const text =
    "Its backups stay in the repository, but its key and credentials are deleted. Save the key first: without it, " +
    `the backups cannot be read. ${effect}`;
  const confirmation = { title: `Remove target ${name}?`, text, action: "Remove", danger: true, nameToType: name };
  if (!(await askConfirmation(confirmation))) return;
  await runWithToast(() => sendJson("DELETE", `${TARGETS_PATH}/${encodeURIComponent(name)}`), `Removed ${name}.`);
}
