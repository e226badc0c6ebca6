import { useState } from "preact/hooks";
import { sendJson } from "../api";
import { useFetch } from "../ui/data-hooks";
import { Dialog } from "../ui/dialog";
import { TextField } from "../ui/field";
import { Form } from "../ui/form";
import { toast } from "../ui/toast";
import { ROUTES_PATH } from "./routes";
import { type WebSettings, type FormValues, buildUpdateRequest, hasChanges, initialFormValues } from "./settings-form";

type Field<T> = { [name in keyof FormValues]: FormValues[name] extends T ? name : never }[keyof FormValues];

const TITLE = "Certificates and proxies";
const FLAGS = { "--eab-key-id": "EAB key ID", "--dns": "DNS provider", "--dns-file": "DNS provider credentials" };

/** Edits the cluster's certificate and trusted proxy settings. Secret values are never displayed. */
export function WebSettingsDialog({ onClose }: { onClose: () => void }) {
  const [settings, error] = useFetch<WebSettings>(`${ROUTES_PATH}/settings`, { isSnapshot: true });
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
    toast("Settings saved.");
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
    <Form flags={FLAGS} action="Save" canSubmit={hasChanges(settings, form)} submit={submit} onCancel={onClose}>
      {textField("directory", "Certificate authority (ACME directory URL)", "Let's Encrypt")}
      {form.directory !== settings.Directory &&
        multilineField("roots", "CA root certificates", "not needed for a publicly trusted CA")}
      <TextField
        name="Email"
        label="ACME contact email"
        placeholder="none"
        value={form.email}
        onInput={(email) => setForm({ ...form, email })}
      />
      {textField("profile", "Certificate profile", "CA default")}
      {textField("binding", "External account binding (EAB) key ID", "none")}
      {form.binding && form.binding !== settings.Binding && (
        <label>
          EAB HMAC key
          <input
            type="password"
            autocomplete="new-password"
            value={form.bindingKey}
            onInput={(event) => setForm({ ...form, bindingKey: event.currentTarget.value })}
          />
        </label>
      )}
      {textField("dns", "DNS provider for DNS-01 challenges", "none (nodes answer the challenges)")}
      {form.dns &&
        multilineField(
          "dnsSettings",
          "DNS provider credentials",
          form.dns === settings.DNS ? "unchanged" : "auth_token=…",
        )}
      {textField("trusted", "Trusted proxy networks", "none")}
      {settings.TrustedHeaders &&
        textField("trustedHeaders", "Further X-Forwarded-* headers that trusted proxies set", "none")}
      {checkboxField("proxyProtocol", "Trusted proxies use the PROXY protocol")}
      {checkboxField("traefik", "Create routes from Traefik labels")}
    </Form>
  );
}
