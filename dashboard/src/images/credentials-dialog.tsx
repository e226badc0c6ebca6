import { useState } from "preact/hooks";
import { sendJson } from "../api";
import { Checkbox } from "../ui/checkbox";
import { EquivalentCommand } from "../ui/copyable";
import { useFetch } from "../ui/data-hooks";
import { Dialog } from "../ui/dialog";
import { SelectField, TextField } from "../ui/field";
import { Form } from "../ui/form";
import { Loading } from "../ui/loading";
import { toast } from "../ui/toast";
import { CREDENTIALS_PATH, type LoginRequest, type RegistryCredential, loginCommand, parseEnvLines } from "./login";

const METHODS = [
  ["password", "Username and password"],
  ["helper", "Credential helper"],
] as const;

interface Props {
  /** The registry to start with, or "". */
  registry: string;
  onClose: () => void;
}

/** Does what `shoal registry login` does. Stored passwords and variables are never displayed again. */
export function CredentialsDialog(props: Props) {
  const [stored, error] = useFetch<RegistryCredential[]>(CREDENTIALS_PATH);
  return (
    <Dialog title="Store registry credentials" onClose={props.onClose}>
      {stored && <CredentialsForm {...props} stored={stored} />}
      {!stored && (error ? <p class="error-text">{error}</p> : <Loading />)}
    </Dialog>
  );
}

function CredentialsForm({ stored, onClose, ...props }: Props & { stored: RegistryCredential[] }) {
  const findSpec = (name: string) => stored.find(({ Spec }) => Spec.Name === name)?.Spec;
  const initial = findSpec(props.registry);
  const [registry, setRegistry] = useState(props.registry);
  const [method, setMethod] = useState(initial?.Helper ? "helper" : "password");
  const [username, setUsername] = useState(initial?.Username ?? "");
  const [password, setPassword] = useState("");
  const [helper, setHelper] = useState(initial?.Helper ?? "");
  const [variables, setVariables] = useState(initial?.Variables?.map((name) => `${name}=`).join("\n") ?? "");
  const [isShared, setShared] = useState(initial?.Shared ?? false);

  const usesHelper = method === "helper";
  const login = usesHelper
    ? { Helper: helper.trim(), Env: parseEnvLines(variables) }
    : { Username: username.trim(), Password: password };
  const request: LoginRequest = { Registry: registry.trim(), Shared: isShared, ...login };
  const isComplete = Boolean(request.Registry && (request.Helper || (request.Username && request.Password)));
  const submit = async (): Promise<void> => {
    const path = `${CREDENTIALS_PATH}?create=${!findSpec(request.Registry)}`; // replace only what the hint has announced
    const { Registry } = await sendJson<{ Registry: string }>("POST", path, request);
    const exception = isShared ? "" : ", except for the services of deploy users";
    toast(`All nodes can now pull service images from ${Registry}${exception}.`);
    onClose();
  };
  return (
    <Form
      flags={{ "--username": "Username" }}
      action="Verify and store"
      canSubmit={isComplete}
      submit={submit}
      onCancel={onClose}
    >
      <TextField
        name="Registry"
        label="Registry"
        placeholder="ghcr.io, or docker.io for Docker Hub"
        hint={findSpec(request.Registry) && "This replaces the credentials that the cluster has for it."}
        value={registry}
        onInput={setRegistry}
      />
      <SelectField name="Method" label="Log in with" options={METHODS} value={method} onChange={setMethod} />
      {usesHelper ? (
        <>
          <TextField
            name="Helper"
            label="Helper"
            placeholder="ecr-login"
            hint="Every manager needs the program docker-credential-NAME."
            value={helper}
            onInput={setHelper}
          />
          <TextField
            multiline
            name="Env"
            label="Variables for the helper"
            placeholder="NAME=VALUE"
            value={variables}
            onInput={setVariables}
          />
        </>
      ) : (
        <>
          <TextField name="Username" label="Username" value={username} onInput={setUsername} />
          <TextField secret name="Password" label="Password or token" value={password} onInput={setPassword} />
        </>
      )}
      <Checkbox label="Also use them for the services of deploy users" checked={isShared} onChange={setShared} />
      <EquivalentCommand lines={[loginCommand(request)]} />
    </Form>
  );
}
