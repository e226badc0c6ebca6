import { useState } from "preact/hooks";
import { BACKUPS_PATH, type Target, backUpVolume } from "../backups/requests";
import { pageUrl } from "../router";
import { useFetch } from "../ui/data-hooks";
import { Dialog } from "../ui/dialog";
import { EmptyState } from "../ui/empty-state";
import { SelectField } from "../ui/field";
import { Form } from "../ui/form";
import { toast } from "../ui/toast";
import type { Volume } from "./cluster";

interface Props {
  volume: Volume;
  onBackedUp: () => void;
  onClose: () => void;
}

export function BackupDialog({ volume: { Name, Target, Nodes, BackupNodes = [] }, onBackedUp, onClose }: Props) {
  const [targets, error] = useFetch<Target[]>(`${BACKUPS_PATH}/targets`);
  const [selected, setSelected] = useState(Target ?? "");
  const [node, setNode] = useState(BackupNodes[0] ?? "");
  const [progress, setProgress] = useState("");
  const [running, setRunning] = useState<AbortController | null>(null);
  const target = selected || targets?.[0]?.Name || "";
  const sources = Nodes.filter(({ ID }) => BackupNodes.includes(ID));

  const submit = async (): Promise<void> => {
    const controller = new AbortController();
    setRunning(controller);
    try {
      await backUpVolume({ Volume: Name, Target: target, On: node }, setProgress, controller.signal);
      toast(`Backed up ${Name} to ${target}.`);
    } catch (error) {
      if (!controller.signal.aborted) throw error;
      toast(`Canceled the backup of ${Name}.`);
    } finally {
      setRunning(null);
      setProgress("");
    }
    onBackedUp(); // a cancellation may have come too late
    onClose();
  };
  return (
    <Dialog title={`Back up ${Name}`} onClose={onClose}>
      {error || targets?.length === 0 ? (
        <EmptyState title={error || "No backup targets yet"}>
          <a href={pageUrl("targets")}>Add a backup target</a>
        </EmptyState>
      ) : (
        <Form
          flags={{ "--on": "Node", "--to": "Backup target" }}
          action="Back up"
          canSubmit={Boolean(target)}
          submit={submit}
          onCancel={onClose}
        >
          <p>Containers that write to the volume are paused briefly.</p>
          <SelectField
            name="Target"
            label="Backup target"
            value={target}
            onChange={setSelected}
            options={(targets ?? []).map(({ Name }) => [Name, Name])}
          />
          {Nodes.length > 1 && (
            <SelectField
              name="On"
              label="Node"
              value={node}
              onChange={setNode}
              options={sources.map(({ ID, Name }) => [ID, Name])}
              hint="Each node has its own data under this name."
            />
          )}
          {running && (
            <div class="actions">
              <button type="button" onClick={() => running.abort()}>
                Cancel backup
              </button>
              <span class="hint" role="status">
                {progress}
              </span>
            </div>
          )}
        </Form>
      )}
    </Dialog>
  );
}
