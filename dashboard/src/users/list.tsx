import { EmptyState } from "../ui/empty-state";
import { type Column, Table } from "../ui/table";
import { isNarrow } from "../ui/viewport";
import type { User } from "./requests";

/** Describes a user's role, stacks and domains on a phone, which has no space for their columns. */
function describeGrants({ Spec }: User): string {
  if (!isNarrow.value) return "";
  if (!Spec.Stacks.length) return `Role: ${Spec.Role}.`;
  return `Role: ${Spec.Role}. Stacks: ${Spec.Stacks.join(", ")}. Domains: ${Spec.Web.join(", ") || "none"}.`;
}

function describeCertificate({ Spec, CertificateState }: User): string {
  if (CertificateState !== "invalid") return "";
  return `The certificate is invalid, because the root CA was rotated. To replace it, run: shoal user renew ${Spec.Name}`;
}

function describeUser(user: User): string {
  return [describeGrants(user), describeCertificate(user)].filter(Boolean).join(" ");
}

function formatGrants({ Spec }: User, names: string[]): string {
  if (Spec.Role === "admin") return "all";
  return names.join(", ") || "–";
}

export type UserAction = "connect" | "edit" | "replace-token" | "remove";

type OnAction = (action: UserAction, user: User) => void;

function UserActions({ user, onAction }: { user: User; onAction: OnAction }) {
  const name = user.Spec.Name;
  const isEditable = !user.Issuer || user.Spec.Role === "deploy"; // the identity provider decides all but the domains
  const tokenAction = user.TokenUntil ? "Replace token" : "Create token";
  return (
    <div class="actions">
      {user.TokenUntil && (
        <button class="small" aria-label={`Connect ${name}`} onClick={() => onAction("connect", user)}>
          Connect
        </button>
      )}
      {isEditable && (
        <button class="small" aria-label={`Edit ${name}`} onClick={() => onAction("edit", user)}>
          Edit
        </button>
      )}
      {!user.Issuer && (
        <button class="small" aria-label={`${tokenAction} of ${name}`} onClick={() => onAction("replace-token", user)}>
          {tokenAction}
        </button>
      )}
      <button class="small destructive" aria-label={`Remove ${name}`} onClick={() => onAction("remove", user)}>
        Remove
      </button>
    </div>
  );
}

export function UserList({ users, onAction }: { users: User[]; onAction: OnAction }) {
  if (!users.length)
    return (
      <EmptyState title="No users">
        Add a user to give a teammate or a CI job access without a login on any node.
      </EmptyState>
    );
  const columns: Column<User>[] = [
    { title: "Name", sortKey: ({ Spec }) => Spec.Name, cell: ({ Spec }) => Spec.Name, reason: describeUser },
    {
      title: "Role",
      sortKey: ({ Spec }) => Spec.Role,
      cell: ({ Spec }) => Spec.Role,
      width: "90px",
      minViewport: "half",
    },
    { title: "Stacks", cell: (user) => formatGrants(user, user.Spec.Stacks), minViewport: "half" },
    { title: "Domains", cell: (user) => formatGrants(user, user.Spec.Web), minViewport: "half" },
    { title: "Token expires", cell: ({ TokenUntil }) => TokenUntil?.slice(0, 10) ?? "–", minViewport: "wide" },
    {
      title: "Actions",
      width: "245px",
      cell: (user) => <UserActions user={user} onAction={onAction} />,
    },
  ];
  return <Table label="Users" rows={users} rowKey={({ ID }) => ID} columns={columns} />;
}
