import { useState } from "preact/hooks";
import { sendJson } from "../../api";
import { EquivalentCommand } from "../../ui/copyable";
import { Dialog } from "../../ui/dialog";
import { TextField } from "../../ui/field";
import { Form } from "../../ui/form";
import { Notice } from "../../ui/notice";
import { shellCommand } from "../../ui/shell";
import { toast } from "../../ui/toast";
import { DOMAIN_PATH, type DashboardDomain, isOpenAt } from "./requests";

export function EnableDomainDialog({ domain, onClose }: { domain: DashboardDomain; onClose: () => void }) {
  const [hostnameText, setHostnameText] = useState(domain.Hostname);
  const [allowText, setAllowText] = useState(domain.Allow?.join(", ") ?? "");
  const hostname = hostnameText.trim();
  const networks = allowText.split(/[\s,]+/).filter(Boolean);
  const clearsAllowList = networks.length === 0 && Boolean(domain.Allow?.length);
  const flags = clearsAllowList ? ["--allow", ""] : networks.flatMap((network) => ["--allow", network]);
  const command = shellCommand(["shoal", "cluster", "dashboard", "enable", hostname || "HOSTNAME", ...flags]);
  const submit = async (): Promise<void> => {
    await sendJson("POST", DOMAIN_PATH, { Hostname: hostname, Allow: networks });
    toast(`The dashboard's domain is ${hostname}.`);
    onClose();
  };
  return (
    <Dialog
      title={domain.IsEnabled ? "Change the dashboard's domain" : "Give the dashboard a domain"}
      onClose={onClose}
    >
      <Form action={domain.IsEnabled ? "Change" : "Enable"} submit={submit} onCancel={onClose}>
        <p>Every user's token becomes usable at this hostname. Nothing restarts.</p>
        <TextField
          name="Hostname"
          label="Hostname"
          placeholder="shoal.example.com"
          hint="Point it only at nodes that you trust, because such a node can get its own certificate for it. Use a name that has never served anything else."
          value={hostnameText}
          onInput={setHostnameText}
        />
        <TextField
          name="Allow"
          label="Allowed networks"
          placeholder="203.0.113.0/24"
          hint="Separate them with commas, or leave this empty to allow any address. Webhooks are exempt."
          value={allowText}
          onInput={setAllowText}
        />
        {domain.IsEnabled && hostname !== domain.Hostname && (
          <Notice tone="warn">Sessions and webhooks at {domain.Hostname} will stop working.</Notice>
        )}
        {isOpenAt(domain) && networks.length > 0 && (
          <Notice tone="warn">Include your own address, or this page will lose access.</Notice>
        )}
        <EquivalentCommand lines={[command]} />
      </Form>
    </Dialog>
  );
}
