import { useState } from "preact/hooks";
import { ApiError } from "../api";
import { EquivalentCommand } from "../ui/copyable";
import { Dialog } from "../ui/dialog";
import { TextField } from "../ui/field";
import { Form } from "../ui/form";
import { type AddedTarget, addTarget, formatAddCommand } from "./requests";
import { setKeyUnsaved, targetsWithUnsavedKey } from "./unsaved-keys";

interface Props {
  onAdded: (added: AddedTarget) => Promise<void>;
  onClose: () => void;
}

const mayHaveSucceeded = (error: unknown): boolean =>
  error instanceof ApiError && (error.status === 0 || error.status >= 500);

export function AddTargetDialog({ onAdded, onClose }: Props) {
  const [name, setName] = useState("");
  const [repository, setRepository] = useState("");
  const [credentials, setCredentials] = useState("");
  const [key, setKey] = useState("");
  const [isVerifying, setVerifying] = useState(false);
  const target = { name: name.trim(), repository: repository.trim(), credentials, key };

  const submit = async (): Promise<void> => {
    const wasUnsaved = targetsWithUnsavedKey.value.includes(target.name);
    setKeyUnsaved(target.name, true); // before the request, whose response may never arrive
    setVerifying(true);
    try {
      await onAdded(await addTarget(target));
    } catch (error) {
      if (!mayHaveSucceeded(error)) setKeyUnsaved(target.name, wasUnsaved);
      throw error;
    } finally {
      setVerifying(false);
    }
  };
  return (
    <Dialog title="Add a backup target" onClose={onClose}>
      <Form
        flags={{ "--key-file": "Existing key" }}
        action="Add and verify"
        canSubmit={Boolean(target.name && target.repository)}
        submit={submit}
        onCancel={onClose}
      >
        <TextField name="Name" label="Name" value={name} onInput={setName} placeholder="offsite" />
        <TextField
          name="Repository"
          label="Repository"
          value={repository}
          onInput={setRepository}
          placeholder="s3:https://s3.example.com/backups"
          hint="An s3:, sftp:, rest: or rclone: address, an absolute directory, or nodes:NODE,NODE. A directory is on each node's own disk, and is lost with it, unless you mount other storage there."
        />
        <TextField
          name="Env"
          label="Credentials"
          value={credentials}
          onInput={setCredentials}
          multiline
          placeholder={"AWS_ACCESS_KEY_ID=…\nAWS_SECRET_ACCESS_KEY=…"}
          hint="One NAME=VALUE per line, if the repository needs any."
        />
        <TextField
          name="Key"
          label="Existing key"
          value={key}
          onInput={setKey}
          secret
          hint="Leave it empty for a new repository, and Shoal generates a key."
        />
        <EquivalentCommand lines={[formatAddCommand(target)]} />
        {isVerifying && <p role="status">Opening the repository. This can take a minute.</p>}
      </Form>
    </Dialog>
  );
}
