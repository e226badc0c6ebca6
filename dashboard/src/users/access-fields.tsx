import { SelectField, TextField } from "../ui/field";
import type { UserSpec } from "./requests";

const ROLE_HINTS: Record<string, string> = {
  deploy: "Manages only the stacks below, including their logs and terminals.",
  view: "Reads all stacks, nodes and logs, but not the values of secrets and variables.",
  metrics: "Reads only Prometheus metrics.",
  admin: "Can do everything, and is equivalent to root on every node.",
};
const ROLE_OPTIONS = Object.keys(ROLE_HINTS).map((role) => [role, role] as const);

export const ACCESS_FLAGS = { "--role": "Role", "--stack": "Stacks", "--web": "Domains" };

const splitList = (text: string): string[] => text.split(/[\s,]+/).filter(Boolean);

/** The text of the fields that give a user access. */
export interface AccessInput {
  role: string;
  stacks: string;
  domains: string;
}

export function toUserSpec(name: string, { role, stacks, domains }: AccessInput): UserSpec {
  if (role !== "deploy") return { Name: name, Role: role, Stacks: [], Web: [] };
  return { Name: name, Role: role, Stacks: splitList(stacks), Web: splitList(domains) };
}

export const repeatFlag = (flag: string, values: readonly string[]): string[] =>
  values.flatMap((value) => [flag, value]);

interface Props {
  value: AccessInput;
  onInput: (value: AccessInput) => void;
  /** Whether an identity provider decides the role and the stacks. */
  onlyDomains?: boolean;
}

export function AccessFields({ value, onInput, onlyDomains = false }: Props) {
  const hasGrants = value.role === "deploy";
  return (
    <>
      {!onlyDomains && (
        <SelectField
          name="Role"
          label="Role"
          value={value.role}
          onChange={(role) => onInput({ ...value, role })}
          options={ROLE_OPTIONS}
          hint={ROLE_HINTS[value.role]}
        />
      )}
      {hasGrants && !onlyDomains && (
        <TextField
          name="Stacks"
          label="Stacks"
          value={value.stacks}
          onInput={(stacks) => onInput({ ...value, stacks })}
          hint="Separate names with spaces or commas. A stack does not have to exist yet."
        />
      )}
      {hasGrants && (
        <TextField
          name="Web"
          label="Domains"
          value={value.domains}
          onInput={(domains) => onInput({ ...value, domains })}
          hint="Optional. The domains that these stacks can use, such as *.shop.example.com."
        />
      )}
    </>
  );
}
