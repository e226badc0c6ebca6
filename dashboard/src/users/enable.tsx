import { useState } from "preact/hooks";
import { sendJson } from "../api";
import { EquivalentCommand } from "../ui/copyable";
import { Dialog } from "../ui/dialog";
import { TextField } from "../ui/field";
import { FieldError, Form, blameField } from "../ui/form";
import { Notice } from "../ui/notice";
import { shellCommand } from "../ui/shell";
import { toast } from "../ui/toast";
import { REMOTE_ACCESS_PATH, type RemoteAccess } from "./requests";

export function EnableRemoteAccessDialog({ access, onClose }: { access: RemoteAccess; onClose: () => void }) {
  const [text, setText] = useState(String(access.Port));
  const port = text.trim();
  const submit = async (): Promise<void> => {
    if (!/^\d{1,9}$/.test(port)) throw new FieldError("Port", "Enter a port number.");
    await blameField("Port", sendJson("POST", REMOTE_ACCESS_PATH, { Port: Number(port) }));
    toast(`Remote access is enabled on port ${port}.`);
    onClose();
  };
  return (
    <Dialog title={access.IsEnabled ? "Change the port?" : "Enable remote access?"} onClose={onClose}>
      <Form action={access.IsEnabled ? "Change" : "Enable"} submit={submit} onCancel={onClose}>
        <p>
          All current and future managers will serve the API on all of their addresses, including public ones. Clients
          need TLS and a user's token or certificate.
        </p>
        {access.IsEnabled && (
          <Notice tone="warn">Clients and dashboards that use port {access.Port} will lose access.</Notice>
        )}
        <TextField name="Port" label="Port" value={text} onInput={setText} />
        <EquivalentCommand lines={[shellCommand(["shoal", "cluster", "api", "enable", "--port", port || "PORT"])]} />
      </Form>
    </Dialog>
  );
}
