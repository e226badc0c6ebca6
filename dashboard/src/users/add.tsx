import { useState } from "preact/hooks";
import { sendJson } from "../api";
import { EquivalentCommand } from "../ui/copyable";
import { Dialog } from "../ui/dialog";
import { TextField } from "../ui/field";
import { Form } from "../ui/form";
import { shellCommand } from "../ui/shell";
import { ACCESS_FLAGS, AccessFields, type AccessInput, repeatFlag, toUserSpec } from "./access-fields";
import { type IssuedToken, USERS_PATH, type UserSpec } from "./requests";

function createCommand({ Name, Role, Stacks, Web }: UserSpec): string {
  const grants = [...repeatFlag("--stack", Stacks), ...repeatFlag("--web", Web)];
  return shellCommand(["shoal", "user", "create", Name || "NAME", "--role", Role, ...grants, "--token"]);
}

interface Props {
  onCreated: (user: UserSpec, issued: IssuedToken) => void;
  onClose: () => void;
}

export function AddUserDialog({ onCreated, onClose }: Props) {
  const [name, setName] = useState("");
  const [access, setAccess] = useState<AccessInput>({ role: "deploy", stacks: "", domains: "" });
  const user = toUserSpec(name.trim(), access);
  const submit = async (): Promise<void> => {
    const issued = await sendJson<IssuedToken>("POST", USERS_PATH, user);
    onCreated(user, issued);
  };
  return (
    <Dialog title="Add user" onClose={onClose}>
      <Form flags={ACCESS_FLAGS} action="Create user" submit={submit} onCancel={onClose}>
        <TextField name="Name" label="Name" value={name} onInput={setName} />
        <AccessFields value={access} onInput={setAccess} />
        <EquivalentCommand lines={[createCommand(user)]} />
      </Form>
    </Dialog>
  );
}
