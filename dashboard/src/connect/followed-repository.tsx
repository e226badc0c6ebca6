import type { ComponentType } from "preact";
import { useState } from "preact/hooks";
import type { CommitRole, FollowSettings, StackDetails } from "../stacks/history";
import { ReviewButton } from "../stacks/review";
import { PropertyList } from "../ui/property-list";
import { isSshUrl } from "./commands";
import { BranchDialog, CredentialsDialog, type EditProps, StopDialog } from "./edit-dialogs";
import { canFollow } from "./requests";
import "./connect.css";

function credentialsAction({ URL, Secret }: FollowSettings): string {
  if (isSshUrl(URL)) return "Rotate key";
  return Secret ? "Rotate token" : "Add token";
}

function describeRole({ Description, RestrictingUser: user }: CommitRole): string {
  if (!user) return Description;
  return `Commits have the deploy role until an admin approves the changes of user ${user}.`;
}

/** Shows the repository that a stack follows, if any, with the actions that edit its settings. */
export function FollowedRepository({ details }: { details: StackDetails }) {
  const [edit, setEdit] = useState<{ Dialog: ComponentType<EditProps>; follow: FollowSettings } | null>(null);
  const follow = details.Follow;
  return (
    <>
      {follow && (
        <section class="connect-section connect-repository" aria-label="Git repository">
          <h2>Git repository</h2>
          <PropertyList
            items={[
              ["URL", follow.URL],
              ["Branch", follow.Branch || "default branch"],
              ["Path", follow.ExplicitPath && follow.Path],
              ["Secret", follow.Secret],
              ["Role", details.CommitRole && describeRole(details.CommitRole)],
            ]}
          />
          {canFollow() && (
            <div class="actions">
              {details.CommitRole?.RestrictingUser && <ReviewButton stack={details.Name} class="primary" />}
              <button onClick={() => setEdit({ Dialog: BranchDialog, follow })}>Change branch</button>
              <button onClick={() => setEdit({ Dialog: CredentialsDialog, follow })}>
                {credentialsAction(follow)}
              </button>
              <button class="quiet destructive" onClick={() => setEdit({ Dialog: StopDialog, follow })}>
                Stop following
              </button>
            </div>
          )}
        </section>
      )}
      {edit && <edit.Dialog stack={details.Name} follow={edit.follow} onClose={() => setEdit(null)} />}
    </>
  );
}
