import { useState } from "preact/hooks";
import { canCall, session } from "../session";
import { useFetch } from "../ui/data-hooks";
import { EmptyState } from "../ui/empty-state";
import { Loading } from "../ui/loading";
import { Notice } from "../ui/notice";
import { PageHeader } from "../ui/page-header";
import { AddUserDialog } from "./add";
import { ConnectDialog } from "./connect";
import { DashboardDomainSection } from "./domain/section";
import { EditUserDialog } from "./edit";
import { type UserAction, UserList } from "./list";
import { RemoteAccessSection } from "./remote-access";
import { RemoveUserDialog } from "./remove";
import { ReplaceTokenDialog } from "./replace-token";
import { type IssuedToken, USERS_PATH, type User, type UserSpec } from "./requests";
import { TokenDialog, unsavedToken } from "./token";
import "./users.css";

/** Lists the cluster's users and the state of remote access. */
export default function Users() {
  if (canCall(`GET ${USERS_PATH}`)) return <UserManagement />;
  return (
    <>
      <PageHeader title="Users" />
      <EmptyState title="Only admins can manage users" />
    </>
  );
}

function UserManagement() {
  const [users, error, reload] = useFetch<User[]>(USERS_PATH);
  const [isAdding, setIsAdding] = useState(false);
  const [selected, setSelected] = useState<{ action: UserAction; user: User } | null>(null);
  const ownName = session.value?.user?.name;
  const closeDialog = (): void => {
    setIsAdding(false);
    setSelected(null);
    void reload();
  };
  const showToken = (user: UserSpec, issued: IssuedToken): void => {
    unsavedToken.value = { user, issued, isOwn: !isAdding && user.Name === ownName };
    closeDialog();
  };
  return (
    <>
      <PageHeader title="Users">
        <button class="primary" onClick={() => setIsAdding(true)}>
          Add user
        </button>
      </PageHeader>
      {error && <Notice tone="bad">Failed to load users: {error}</Notice>}
      {!error && !users && <Loading />}
      {users && <UserList users={users} onAction={(action, user) => setSelected({ action, user })} />}
      <DashboardDomainSection />
      <RemoteAccessSection />
      {isAdding && <AddUserDialog onCreated={showToken} onClose={() => setIsAdding(false)} />}
      {selected?.action === "connect" && <ConnectDialog user={selected.user.Spec} onClose={closeDialog} />}
      {selected?.action === "edit" && <EditUserDialog user={selected.user} onClose={closeDialog} />}
      {selected?.action === "replace-token" && (
        <ReplaceTokenDialog user={selected.user} onReplaced={showToken} onClose={closeDialog} />
      )}
      {selected?.action === "remove" && <RemoveUserDialog user={selected.user} onClose={closeDialog} />}
      <TokenDialog />
    </>
  );
}
