import { useState } from "preact/hooks";
import { sendJson } from "../api";
import { canManage, grantedStacks, session } from "../session";
import { type Resource, ResourceList } from "../resources";
import { STACK_LABEL } from "../resources/consumers";
import { Dialog } from "../ui/dialog";
import { Form } from "../ui/form";
import { useFetch } from "../ui/data-hooks";
import { toast } from "../ui/toast";

interface NetworkSummary {
  Id: string;
  Name: string;
  Driver: string;
  Scope: string;
  Ingress?: boolean;
  Labels?: Record<string, string>;
  IPAM?: { Config?: { Subnet?: string }[] | null };
}

interface Network extends Resource {
  kind: string;
  subnets: string;
}

const BUILT_IN_NETWORKS = new Set(["bridge", "host", "none"]); // built-in networks of every node

export default function Networks() {
  const [summaries, error, reload] = useFetch<NetworkSummary[]>("/networks");
  const networks = summaries?.map((summary): Network => ({
    id: summary.Id,
    name: summary.Name,
    kind: summary.Scope === "swarm" ? `${summary.Driver}, all nodes` : `${summary.Driver}, this node`,
    subnets: (summary.IPAM?.Config ?? []).map(({ Subnet }) => Subnet ?? "").join(", "),
    isProtected: summary.Ingress || BUILT_IN_NETWORKS.has(summary.Name) || !canManage(summary.Labels?.[STACK_LABEL]),
  }));
  return (
    <>
      <ResourceList<Network>
        kind="networks"
        singular="network"
        resources={networks ?? null}
        error={error}
        reload={reload}
        removalWarning="The network will be deleted. No data is affected."
        columns={[
          { title: "Driver", width: "20%", minViewport: "half", sortKey: ({ kind }) => kind, cell: ({ kind }) => kind },
          {
            title: "Subnets",
            width: "18%",
            minViewport: "wide",
            cell: ({ subnets }) => <span class="mono">{subnets}</span>,
          },
        ]}
        renderCreateDialog={(close) => <CreateNetworkDialog onClose={close} />}
      />
      <p class="hint">Networks that exist only on another node are not listed.</p>
    </>
  );
}

const FLAGS = {
  Attachable: "Attachable (standalone containers can connect)",
  Internal: "Internal (no external access)",
  encrypted: "Encrypt traffic between nodes",
};

function CreateNetworkDialog({ onClose }: { onClose: () => void }) {
  const user = session.value?.user;
  const [name, setName] = useState("");
  const [driver, setDriver] = useState("overlay");
  const [subnet, setSubnet] = useState("");
  const [flags, setFlags] = useState<Partial<Record<string, boolean>>>({});
  const overlay = driver === "overlay";
  const submit = async (): Promise<void> => {
    await sendJson("POST", "/networks/create", {
      Name: name,
      Driver: driver,
      Attachable: overlay && flags["Attachable"],
      Internal: flags["Internal"],
      ...(subnet && { IPAM: { Config: [{ Subnet: subnet }] } }),
      ...(overlay && flags["encrypted"] && { Options: { encrypted: "" } }),
      ...(user?.role === "deploy" && { Labels: { [STACK_LABEL]: grantedStacks()[0] } }),
    });
    toast(`Created ${name}.`);
    onClose();
  };
  return (
    <Dialog title="Create a network" onClose={onClose}>
      <Form action="Create" canSubmit={Boolean(name)} submit={submit} onCancel={onClose}>
        <label>
          Name
          <input required autoFocus value={name} onInput={(event) => setName(event.currentTarget.value.trim())} />
        </label>
        <label>
          {" "}
          Scope
          <select value={driver} onChange={(event) => setDriver(event.currentTarget.value)}>
            <option value="overlay">Cluster (overlay)</option>
            <option value="bridge">This node (bridge)</option>
          </select>
        </label>
        <label>
          Subnet
          <input
            class="mono"
            placeholder="automatic"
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
