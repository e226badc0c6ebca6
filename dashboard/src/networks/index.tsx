import { useState } from "preact/hooks";
import { send } from "../api";
import { may, session } from "../session";
import { type Thing, Things } from "../things";
import { STACK } from "../things/users";
import { Dialog } from "../ui/dialog";
import { Form } from "../ui/form";
import { useLoaded } from "../ui/load";
import { toast } from "../ui/toast";

interface Told {
  Id: string;
  Name: string;
  Driver: string;
  Scope: string;
  Ingress?: boolean;
  Labels?: Record<string, string>;
  IPAM?: { Config?: { Subnet?: string }[] | null };
}

interface Network extends Thing {
  kind: string;
  subnets: string;
}

const OWN = new Set(["bridge", "host", "none"]); // built-in networks of every node

export default function Networks() {
  const [found, trouble, again] = useLoaded<Told[]>("/networks");
  const things = found?.map((one): Network => ({
    id: one.Id,
    name: one.Name,
    kind: one.Scope === "swarm" ? `${one.Driver}, all nodes` : `${one.Driver}, this node`,
    subnets: (one.IPAM?.Config ?? []).map(({ Subnet }) => Subnet ?? "").join(", "),
    fixed: one.Ingress || OWN.has(one.Name) || !may(one.Labels?.[STACK]),
  }));
  return (
    <Things<Network>
      kind="networks"
      one="network"
      things={things ?? null}
      trouble={trouble}
      again={again}
      loss="Nothing else is lost."
      columns={[
        { title: "Kind", width: "20%", show: "half", by: ({ kind }) => kind, cell: ({ kind }) => kind },
        { title: "Subnets", width: "18%", show: "wide", cell: ({ subnets }) => <span class="mono">{subnets}</span> },
      ]}
      create={(close) => <Create onClose={close} />}
    />
  );
}

const FLAGS = {
  Attachable: "Containers outside of services may join it",
  Internal: "No way out of it",
  encrypted: "Encrypted between nodes",
};

function Create({ onClose }: { onClose: () => void }) {
  const user = session.value?.user;
  const [name, setName] = useState("");
  const [driver, setDriver] = useState("overlay");
  const [subnet, setSubnet] = useState("");
  const [flags, setFlags] = useState<Partial<Record<string, boolean>>>({});
  const overlay = driver === "overlay";
  const submit = async (): Promise<void> => {
    await send("POST", "/networks/create", {
      Name: name,
      Driver: driver,
      Attachable: overlay && flags["Attachable"],
      Internal: flags["Internal"],
      ...(subnet && { IPAM: { Config: [{ Subnet: subnet }] } }),
      ...(overlay && flags["encrypted"] && { Options: { encrypted: "" } }),
      ...(user?.role === "deploy" && { Labels: { [STACK]: user.stacks[0] } }),
    });
    toast(`${name} is there.`);
    onClose();
  };
  return (
    <Dialog title="Create a network" onClose={onClose}>
      <Form action="Create" ready={Boolean(name)} submit={submit} onCancel={onClose}>
        <label>
          Name
          <input required autoFocus value={name} onInput={(event) => setName(event.currentTarget.value.trim())} />
        </label>
        <label>
          Where
          <select value={driver} onChange={(event) => setDriver(event.currentTarget.value)}>
            <option value="overlay">On all nodes</option>
            <option value="bridge">On this node</option>
          </select>
        </label>
        <label>
          Subnet
          <input
            class="mono"
            placeholder="a free one"
            value={subnet}
            onInput={(event) => setSubnet(event.currentTarget.value.trim())}
          />
        </label>
        {Object.entries(FLAGS)
          .filter(([flag]) => overlay || flag === "Internal")
          .map(([flag, text]) => (
            <label key={flag} class="inline">
              <input
                type="checkbox"
                checked={flags[flag] ?? false}
                onChange={(event) => setFlags({ ...flags, [flag]: event.currentTarget.checked })}
              />
              {text}
            </label>
          ))}
      </Form>
    </Dialog>
  );
}
