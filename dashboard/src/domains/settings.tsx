import { useEffect, useState } from "preact/hooks";
import { getJson, sendJson } from "../api";
import { Dialog } from "../ui/dialog";
import { Form } from "../ui/form";
import { toast } from "../ui/toast";
import { ROUTES_PATH } from "./routes";
import { type WebSettings, type FormValues, buildUpdateRequest, hasChanges, initialFormValues } from "./settings-form";

type Field<T> = { [name in keyof FormValues]: FormValues[name] extends T ? name : never }[keyof FormValues];

const TITLE = "Certificates and proxies";

/** Edits the cluster's certificate and trusted proxy settings. Secret values are never displayed. */
export function WebSettingsDialog({ onClose }: { onClose: () => void }) {
  const [settings, setSettings] = useState<WebSettings | null>(null);
  const [error, setError] = useState("");
  useEffect(() => {
    getJson<WebSettings>(`${ROUTES_PATH}/settings`).then(setSettings, (error: Error) => setError(error.message));
  }, []);
  return (
    <Dialog title={TITLE} onClose={onClose}>
      {settings ? <SettingsForm settings={settings} onClose={onClose} /> : <p class="error-text">{error}</p>}
    </Dialog>
  );
}

function SettingsForm({ settings, onClose }: { settings: WebSettings; onClose: () => void }) {
  const [form, setForm] = useState(initialFormValues(settings));
  const submit = async (): Promise<void> => {
    await sendJson("POST", `${ROUTES_PATH}/settings`, buildUpdateRequest(settings, form));
    toast("The settings of web addresses are changed.");
    onClose();
  };
  const textField = (field: Field<string>, label: string, placeholder = "") => (
    <label>
      {label}
      <input
        value={form[field]}
        placeholder={placeholder}
        autocomplete="off"
        onInput={(event) => setForm({ ...form, [field]: event.currentTarget.value })}
      />
    </label>
  );
  const multilineField = (field: Field<string>, label: string, placeholder: string) => (
    <label>
      {label}
      <textarea
        rows={2}
        spellcheck={false}
        placeholder={placeholder}
        value={form[field]}
        onInput={(event) => setForm({ ...form, [field]: event.currentTarget.value })}
      />
    </label>
  );
  const checkboxField = (field: Field<boolean>, label: string) => (
    <label class="inline">
      <input
        type="checkbox"
        checked={form[field]}
        onChange={(event) => setForm({ ...form, [field]: event.currentTarget.checked })}
      />
      {label}
    </label>
  );
  return (
    <Form action="Change" canSubmit={hasChanges(settings, form)} submit={submit} onCancel={onClose}>
      {textField("directory", "Authority, by its ACME directory", "Let's Encrypt")}
      {form.directory !== settings.Directory &&
        multilineField("roots", "Its root certificates", "none, if browsers know it")}
      {textField("email", "Mail address for the authority", "none")}
      {textField("profile", "Kind of certificates", "the authority's usual one")}
      {textField("binding", "Account, if the authority asks for one", "none")}
      {form.binding && form.binding !== settings.Binding && (
        <label>
          That account's key
          <input
            type="password"
            autocomplete="new-password"
            value={form.bindingKey}
            onInput={(event) => setForm({ ...form, bindingKey: event.currentTarget.value })}
          />
        </label>
      )}
      {textField("dns", "Provider for proof by DNS", "none: nodes answer for their names")}
      {form.dns &&
        multilineField("dnsSettings", "What it needs", form.dns === settings.DNS ? "stays as it is" : "auth_token=…")}
      {textField("trusted", "Networks of proxies in front", "none")}
      {checkboxField("proxyProtocol", "They speak the PROXY protocol")}
      {checkboxField("traefik", "Labels of Traefik give web addresses, too")}
    </Form>
  );
}
