import { useEffect, useState } from "preact/hooks";
import { get, send } from "../api";
import { Dialog } from "../ui/dialog";
import { Form } from "../ui/form";
import { toast } from "../ui/toast";
import { PATH } from "./addresses";
import { type Told, type Typed, change, isChanged, typed } from "./wish";

type Field<T> = { [name in keyof Typed]: Typed[name] extends T ? name : never }[keyof Typed];

const TITLE = "Certificates and proxies";

/** Edits the cluster's certificate and trusted proxy settings. Secret values are never displayed. */
export function Settings({ onClose }: { onClose: () => void }) {
  const [told, setTold] = useState<Told | null>(null);
  const [failed, setFailed] = useState("");
  useEffect(() => {
    get<Told>(`${PATH}/settings`).then(setTold, (error: Error) => setFailed(error.message));
  }, []);
  return (
    <Dialog title={TITLE} onClose={onClose}>
      {told ? <Fields told={told} onClose={onClose} /> : <p class="failed">{failed}</p>}
    </Dialog>
  );
}

function Fields({ told, onClose }: { told: Told; onClose: () => void }) {
  const [now, setNow] = useState(typed(told));
  const submit = async (): Promise<void> => {
    await send("POST", `${PATH}/settings`, change(told, now));
    toast("The settings of web addresses are changed.");
    onClose();
  };
  const text = (field: Field<string>, label: string, placeholder = "") => (
    <label>
      {label}
      <input
        value={now[field]}
        placeholder={placeholder}
        autocomplete="off"
        onInput={(event) => setNow({ ...now, [field]: event.currentTarget.value })}
      />
    </label>
  );
  const long = (field: Field<string>, label: string, placeholder: string) => (
    <label>
      {label}
      <textarea
        rows={2}
        spellcheck={false}
        placeholder={placeholder}
        value={now[field]}
        onInput={(event) => setNow({ ...now, [field]: event.currentTarget.value })}
      />
    </label>
  );
  const check = (field: Field<boolean>, label: string) => (
    <label class="inline">
      <input
        type="checkbox"
        checked={now[field]}
        onChange={(event) => setNow({ ...now, [field]: event.currentTarget.checked })}
      />
      {label}
    </label>
  );
  return (
    <Form action="Change" ready={isChanged(told, now)} submit={submit} onCancel={onClose}>
      {text("directory", "Authority, by its ACME directory", "Let's Encrypt")}
      {now.directory !== told.Directory && long("roots", "Its root certificates", "none, if browsers know it")}
      {text("email", "Mail address for the authority", "none")}
      {text("profile", "Kind of certificates", "the authority's usual one")}
      {text("binding", "Account, if the authority asks for one", "none")}
      {now.binding && now.binding !== told.Binding && (
        <label>
          That account's key
          <input
            type="password"
            autocomplete="new-password"
            value={now.bindingKey}
            onInput={(event) => setNow({ ...now, bindingKey: event.currentTarget.value })}
          />
        </label>
      )}
      {text("dns", "Provider for proof by DNS", "none: nodes answer for their names")}
      {now.dns && long("dnsSettings", "What it needs", now.dns === told.DNS ? "stays as it is" : "auth_token=…")}
      {text("trusted", "Networks of proxies in front", "none")}
      {check("proxyProtocol", "They speak the PROXY protocol")}
      {check("traefik", "Labels of Traefik give web addresses, too")}
    </Form>
  );
}
