/** Confirms the two actions that end the domain's sessions and delete its certificate. */
import { sendJson } from "../../api";
import { EquivalentCommand } from "../../ui/copyable";
import { Dialog } from "../../ui/dialog";
import { Form } from "../../ui/form";
import { Notice } from "../../ui/notice";
import { toast } from "../../ui/toast";
import { DOMAIN_PATH, type DashboardDomain, isOpenAt } from "./requests";

interface Props {
  domain: DashboardDomain;
  onClose: () => void;
}

export function DisableDomainDialog({ domain, onClose }: Props) {
  const submit = async (): Promise<void> => {
    await sendJson("DELETE", DOMAIN_PATH);
    toast("The dashboard's domain is disabled.");
    onClose();
  };
  return (
    <Dialog title={`Disable ${domain.Hostname}?`} onClose={onClose}>
      <Form action="Disable" danger submit={submit} onCancel={onClose}>
        <p>Its sessions end, and its webhooks stop working. Users and their tokens are kept.</p>
        {isOpenAt(domain) && <Notice tone="warn">This page will lose access too.</Notice>}
        <EquivalentCommand lines={["shoal cluster dashboard disable"]} />
      </Form>
    </Dialog>
  );
}

export function ReplaceKeyDialog({ domain, onClose }: Props) {
  const submit = async (): Promise<void> => {
    await sendJson("POST", `${DOMAIN_PATH}/replace-key`);
    toast("The old key is no longer served.");
    onClose();
  };
  return (
    <Dialog title="Replace the certificate's key?" onClose={onClose}>
      <Form action="Replace key" danger submit={submit} onCancel={onClose}>
        <p>Everyone at {domain.Hostname} is signed out, and the domain is down until it has a new certificate.</p>
        <EquivalentCommand lines={["shoal cluster dashboard replace-key"]} />
      </Form>
    </Dialog>
  );
}
