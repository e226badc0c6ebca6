import { useState } from "preact/hooks";
import { canCall } from "../session";
import { useFetch } from "../ui/data-hooks";
import { EmptyState } from "../ui/empty-state";
import { Loading } from "../ui/loading";
import { Notice } from "../ui/notice";
import { PageHeader } from "../ui/page-header";
import { AddUserDialog } from "./add";
import { ConnectDialog } from "./connect";
import { UserList } from "./list";
import { RemoteAccessSection } from "./remote-access";
import { RemoveUserDialog } from "./remove";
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
  const [userToConnect, setUserToConnect] = useState<User | null>(null);
  const [userToRemove, setUserToRemove] = useState<User | null>(null);
  const showToken = (user: UserSpec, issued: IssuedToken): void => {
    setIsAdding(false);
    unsavedToken.value = { user, issued };
    void reload();
  };
  const closeRemoval = (): void => {
    setUserToRemove(null);
    void reload();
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
      {users && <UserList users={users} onConnect={setUserToConnect} onRemove={setUserToRemove} />}
      <RemoteAccessSection />
      {isAdding && <AddUserDialog onCreated={showToken} onClose={() => setIsAdding(false)} />}
      {userToConnect && <ConnectDialog user={userToConnect.Spec} onClose={() => setUserToConnect(null)} />}
      {userToRemove && <RemoveUserDialog user={userToRemove} onClose={closeRemoval} />}
      <TokenDialog />
    </>
  );
}
