import { useState } from "preact/hooks";
import { sendJson } from "../api";
import { EquivalentCommand } from "../ui/copyable";
import { Dialog } from "../ui/dialog";
import { SelectField, TextField } from "../ui/field";
import { Form } from "../ui/form";
import { shellCommand } from "../ui/shell";
import { type IssuedToken, USERS_PATH, type UserSpec } from "./requests";

const ROLE_HINTS: Record<string, string> = {
  deploy: "Manages only the stacks below, including their logs and terminals.",
  view: "Reads all stacks, nodes and logs, but not the values of secrets and variables.",
  metrics: "Reads only Prometheus metrics.",
  admin: "Can do everything, and is equivalent to root on every node.",
};
const ROLE_OPTIONS = Object.keys(ROLE_HINTS).map((role) => [role, role] as const);

const splitList = (text: string): string[] => text.split(/[\s,]+/).filter(Boolean);

function createCommand({ Name, Role, Stacks, Web }: UserSpec): string {
  const stacks = Stacks.flatMap((stack) => ["--stack", stack]);
  const domains = Web.flatMap((domain) => ["--web", domain]);
  return shellCommand(["shoal", "user", "create", Name || "NAME", "--role", Role, ...stacks, ...domains, "--token"]);
}

interface Props {
  onCreated: (user: UserSpec, issued: IssuedToken) => void;
  onClose: () => void;
}

export function AddUserDialog({ onCreated, onClose }: Props) {
  const [name, setName] = useState("");
  const [role, setRole] = useState("deploy");
  const [stacks, setStacks] = useState("");
  const [domains, setDomains] = useState("");
  const hasGrants = role === "deploy";
  const user: UserSpec = {
    Name: name.trim(),
    Role: role,
    Stacks: hasGrants ? splitList(stacks) : [],
    Web: hasGrants ? splitList(domains) : [],
  };
  const submit = async (): Promise<void> => {
    const issued = await sendJson<IssuedToken>("POST", USERS_PATH, user);
    onCreated(user, issued);
  };
  return (
    <Dialog title="Add user" onClose={onClose}>
      <Form action="Create user" submit={submit} onCancel={onClose}>
        <TextField name="Name" label="Name" value={name} onInput={setName} />
        <SelectField
          name="Role"
          label="Role"
          value={role}
          onChange={setRole}
          options={ROLE_OPTIONS}
          hint={ROLE_HINTS[role]}
        />
        {hasGrants && (
          <>
            <TextField
              name="Stacks"
              label="Stacks"
              value={stacks}
              onInput={setStacks}
              hint="Separate names with spaces or commas. A stack does not have to exist yet."
            />
            <TextField
              name="Web"
              label="Domains"
              value={domains}
              onInput={setDomains}
              hint="Optional. The domains that these stacks can use, such as *.shop.example.com."
            />
          </>
        )}
        <EquivalentCommand lines={[createCommand(user)]} />
      </Form>
    </Dialog>
  );
}
