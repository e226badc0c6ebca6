import { useState } from "preact/hooks";
import { formatProgress, sendJson, postWithProgress } from "../api";
import type { Target } from "../backups/requests";
import { nodes } from "../live";
import { pageUrl } from "../router";
import { labelsCodec } from "../services/codecs";
import { Dialog } from "../ui/dialog";
import { EmptyState } from "../ui/empty-state";
import { Form } from "../ui/form";
import { useFetch } from "../ui/data-hooks";
import { compareNames } from "../ui/order";
import { toast } from "../ui/toast";
import type { Volume } from "./cluster";
import { VOLUMES_PATH } from "./use-volumes";

export function CreateVolumeDialog({ node, onClose }: { node: string; onClose: () => void }) {
  const [name, setName] = useState("");
  const [options, setOptions] = useState("");
  const submit = async (): Promise<void> => {
    await sendJson("POST", "/volumes/create", { Name: name, DriverOpts: labelsCodec.parse(options, undefined) });
    toast(`Created ${name}.`);
    onClose();
  };
  return (
    <Dialog title={`Create a volume on ${node}`} onClose={onClose}>
      <Form action="Create" canSubmit={Boolean(name)} submit={submit} onCancel={onClose}>
        <label>
          Name
          <input required autoFocus value={name} onInput={(event) => setName(event.currentTarget.value.trim())} />
        </label>
        <label>
          Driver options
          <textarea
            rows={3}
            spellcheck={false}
            placeholder={"type=nfs\no=addr=10.0.0.9,rw\ndevice=:/exports/data"}
            value={options}
            onInput={(event) => setOptions(event.currentTarget.value)}
          />
        </label>
      </Form>
    </Dialog>
  );
}

interface Props {
  volume: Volume;
  onClose: () => void;
}

export function MoveVolumeDialog({ volume: { Name, HomeID }, onClose }: Props) {
  const candidates = [...nodes.value.values()]
    .filter(({ id, state, availability }) => id !== HomeID && state === "ready" && availability === "active")
    .sort((a, b) => compareNames(a.name, b.name));
  const [node, setNode] = useState(candidates[0]?.id ?? "");
  const submit = async (): Promise<void> => {
    await sendJson("POST", `${VOLUMES_PATH}/${encodeURIComponent(Name)}/move`, { Node: node });
    toast(`Moving ${Name} to ${nodes.value.get(node)?.name ?? node}.`);
    onClose();
  };
  return (
    <Dialog title={`Move ${Name}`} onClose={onClose}>
      <Form action="Move" canSubmit={Boolean(node)} submit={submit} onCancel={onClose}>
        <p>
          Data is copied while the services keep running. They then stop for the final sync and restart on the new node.
        </p>
        <label>
          {" "}
          Destination node
          <select value={node} onChange={(event) => setNode(event.currentTarget.value)}>
            {candidates.map(({ id, name }) => (
              <option key={id} value={id}>
                {name}
              </option>
            ))}
          </select>
        </label>
      </Form>
    </Dialog>
  );
}

export function BackupDialog({ volume: { Name, Target }, onClose }: Props) {
  const [targets, error] = useFetch<Target[]>("/shoal/v1/volumes/targets");
  const [selected, setSelected] = useState(Target ?? "");
  const [progress, setProgress] = useState("");
  const target = selected || targets?.[0]?.Name || "";
  const submit = async (): Promise<void> => {
    await postWithProgress("/shoal/v1/volumes/backup", { Volume: Name, Target: target }, (message) =>
      setProgress(formatProgress(message)),
    );
    toast(`Backed up ${Name} to ${target}.`);
    onClose();
  };
  return (
    <Dialog title={`Back up ${Name}`} onClose={onClose}>
      {error || targets?.length === 0 ? (
        <EmptyState title={error || "No backup targets yet"}>
          <a href={pageUrl("targets")}>Add a backup target</a>
        </EmptyState>
      ) : (
        <Form action="Back up" canSubmit={Boolean(target)} submit={submit} onCancel={onClose}>
          <p>Containers that write to the volume are paused briefly.</p>{" "}
          <label>
            {" "}
            Backup target
            <select value={target} onChange={(event) => setSelected(event.currentTarget.value)}>
              {targets?.map((option) => (
                <option key={option.Name} value={option.Name}>
                  {option.Name}
                </option>
              ))}
            </select>
          </label>
          <p class="hint" role="status">
            {progress}
          </p>
        </Form>
      )}
    </Dialog>
  );
}
