import { useState } from "preact/hooks";
import { ActionButton } from "../ui/action-button";
import { Checkbox } from "../ui/checkbox";
import { CopyableText, EquivalentCommand } from "../ui/copyable";
import { useLoader } from "../ui/data-hooks";
import { Dialog } from "../ui/dialog";
import { downloadFile } from "../ui/download";
import { Form } from "../ui/form";
import { Notice } from "../ui/notice";
import { shellCommand } from "../ui/shell";
import { fetchKey, keyFileName } from "./requests";
import { setKeyUnsaved, targetsWithUnsavedKey } from "./unsaved-keys";

/** Shows a target's key. For a new target, the dialog stays open until the user confirms that the key is saved. */
export function KeyDialog({ name, onClose }: { name: string; onClose: () => void }) {
  const [key, error, reload] = useLoader(name, () => fetchKey(name), { isSnapshot: true });
  const [isStored, setStored] = useState(false);
  const mustSave = targetsWithUnsavedKey.value.includes(name);
  const command = `${shellCommand(["shoal", "volume", "target", "key", name])} > ${keyFileName(name)}`;

  const finish = async (): Promise<void> => {
    setKeyUnsaved(name, false);
    onClose();
  };

  if (!key && !error) return null;
  if (!key)
    return (
      <Notice tone="bad">
        Cannot load the key of {name}: {error}{" "}
        <ActionButton class="small" onClick={reload}>
          Retry
        </ActionButton>
      </Notice>
    );
  return (
    <Dialog title={`Save the key of ${name}`} onClose={mustSave ? undefined : onClose}>
      <Form action="Done" canSubmit={isStored || !mustSave} submit={finish}>
        <p>
          Store this key and the repository's credentials outside the cluster. If the cluster is lost, the backups
          cannot be read without them.
        </p>
        <CopyableText label="Repository key" text={key} />
        <div class="actions">
          <button type="button" onClick={() => downloadFile(keyFileName(name), `${key}\n`)}>
            Download key
          </button>
        </div>
        <EquivalentCommand lines={[command]} />
        {mustSave && (
          <Checkbox label="I have stored the key outside the cluster" checked={isStored} onChange={setStored} />
        )}
      </Form>
    </Dialog>
  );
}
