import { useState } from "preact/hooks";
import { sendJson } from "../api";
import { nodes } from "../live";
import { labelsCodec } from "../services/codecs";
import { Dialog } from "../ui/dialog";
import { TextField } from "../ui/field";
import { Form } from "../ui/form";
import { compareNames } from "../ui/order";
import { toast } from "../ui/toast";
import type { Volume } from "./cluster";
import { VOLUMES_PATH } from "./use-volumes";

export function CreateVolumeDialog({ node, onClose }: { node: string; onClose: () => void }) {
  const [name, setName] = useState("");
  const [options, setOptions] = useState("");
  const submit = async (): Promise<void> => {
    await sendJson("POST", `${VOLUMES_PATH}/create`, { Name: name, DriverOpts: labelsCodec.parse(options, undefined) });
    toast(`Created ${name}.`);
    onClose();
  };
  return (
    <Dialog title={`Create a volume on ${node}`} onClose={onClose}>
      <Form action="Create" canSubmit={Boolean(name)} submit={submit} onCancel={onClose}>
        <TextField name="Name" label="Name" value={name} onInput={(text) => setName(text.trim())} />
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
