/** Shows admins the setup steps while the cluster has no services, and afterward on request. */
import { services } from "../live";
import { pageUrl } from "../router";
import { canCall, canManage } from "../session";
import { EmptyState } from "../ui/empty-state";
import { SetupSteps } from "./setup-steps";

export function SetupLink({ isRequested }: { isRequested: boolean }) {
  return (
    <a class="button" href={isRequested ? pageUrl("") : pageUrl("", { steps: "1" })}>
      {isRequested ? "Hide setup steps" : "Setup steps"}
    </a>
  );
}

export function Setup({ isRequested }: { isRequested: boolean }) {
  const isEmpty = services.value.size === 0;
  if (canManage() && (isEmpty || isRequested)) {
    return (
      <section class="overview-setup" aria-label="Get started">
        <div class="section-header">
          <h2>Get started</h2>
        </div>
        <SetupSteps />
      </section>
    );
  }
  if (!isEmpty) return null;
  return (
    <EmptyState title="No services yet">
      {canCall("POST /dashboard/project") && (
        <a class="button primary" href={pageUrl("deploy")}>
          Deploy a compose file
        </a>
      )}
    </EmptyState>
  );
}
