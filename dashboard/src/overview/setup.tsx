/** Decides whether the overview shows the setup steps. */
import { signal } from "@preact/signals";
import { services } from "../live";
import { pageUrl } from "../router";
import { canCall, canManage } from "../session";
import { productionStacks } from "../stacks/list";
import { useFetch } from "../ui/data-hooks";
import { EmptyState } from "../ui/empty-state";
import { now } from "../ui/time";
import { SetupSteps } from "./setup-steps";

const NEW_CLUSTER_SECONDS = 7 * 86_400;
const HIDDEN_KEY = "shoal.setup-hidden";

function wasHidden(): boolean {
  try {
    return localStorage.getItem(HIDDEN_KEY) !== null;
  } catch {
    return false; // storage is disabled
  }
}

const isHidden = signal(wasHidden());

function hide(): void {
  isHidden.value = true;
  try {
    localStorage.setItem(HIDDEN_KEY, "1");
  } catch {
    // Storage is disabled: the steps stay hidden until the page is reloaded.
  }
}

function Checklist() {
  return (
    <section class="overview-setup" aria-label="Get started">
      <div class="section-header">
        <h2>Get started</h2>
        <button class="quiet" onClick={hide}>
          Hide
        </button>
      </div>
      <SetupSteps />
    </section>
  );
}

function ChecklistOfNewCluster() {
  const [nodes] = useFetch<{ CreatedAt: string }[]>("/nodes");
  const isNew = nodes?.every(({ CreatedAt }) => now.value - Date.parse(CreatedAt) / 1000 < NEW_CLUSTER_SECONDS);
  return isNew ? <Checklist /> : null;
}

const wantsChecklist = (): boolean => canManage() && !isHidden.value;

/** Leads an admin of a cluster without services through the steps. */
export function FirstSteps() {
  if (wantsChecklist()) return <Checklist />;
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

/** Keeps the steps available while a new cluster runs only its first application. */
export function RemainingSteps() {
  const hasOneApplication =
    productionStacks.value.length === 1 && [...services.value.values()].every(({ stack }) => stack);
  return wantsChecklist() && hasOneApplication ? <ChecklistOfNewCluster /> : null;
}
