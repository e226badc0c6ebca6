import { useLayoutEffect, useState } from "preact/hooks";
import { accessScopedSignal } from "../access";
import { ApiError } from "../api";
import { stacks } from "../live";
import { type PageProps, pageUrl } from "../router";
import { ActionButton } from "../ui/action-button";
import { ConsentNotice, useConsent } from "../ui/consent";
import { PageHeader } from "../ui/page-header";
import { Status } from "../ui/status";
import { toast } from "../ui/toast";
import { ApprovalWarning } from "../stacks/approval-warning";
import { ComposeEditor } from "./editor";
import { RevisionPicker } from "./revision-picker";
import { PlanView } from "./plan";
import { RevisionProgress } from "./progress";
import { planDeployment, planRollback } from "./pending-plan";
import { type PendingPlan, type Planner, RenewedPlanNotice, useReview } from "./review";
import { type ComposeError, type Plan, listComposeErrors } from "./steps";

/** Identifies the revision that a draft was loaded from. */
const NO_BASE = { stack: "", revision: 0 };

/** The draft is module state so that it survives navigation to other pages. `maskedText` is shown instead of `text`. */
const draft = accessScopedSignal({ name: "", text: "", maskedText: "", isEdited: false, base: NO_BASE });

interface PlanSectionProps {
  pending: PendingPlan;
  onDeploy: () => Promise<void>;
}

function PlanSection({ pending: { plan, passesStops = false }, onDeploy }: PlanSectionProps) {
  const consent = useConsent(plan.Stops ?? [], { isGivenInAdvance: passesStops });
  return (
    <section class="deploy-plan" aria-label="Plan">
      <ApprovalWarning stack={plan.Name} change="a change of its images or compose files" />
      <PlanView plan={plan} />
      <ConsentNotice consent={consent} />
      {passesStops && <p class="hint">This does not stop the deploy, because {plan.Name} is not strict.</p>}
      {plan.Changed && (
        <div class="actions">
          <ActionButton class="primary" disabled={!consent.isGiven} onClick={onDeploy}>
            Deploy {plan.Name}
          </ActionButton>
        </div>
      )}
    </section>
  );
}

function describeErrors(error: Error | null): ComposeError[] {
  if (!error) return [];
  return listComposeErrors(error instanceof ApiError ? error : { message: error.message, problems: [] });
}

/** Edits a compose file, plans its changes and deploys it. `?stack=NAME` starts from an existing stack. */
export default function Deploy({ query }: PageProps) {
  const requestedStack = query.get("stack");
  useLayoutEffect(() => {
    // Text without pending edits is loaded again, because the stack may have been deployed since.
    const hasPendingEdits = draft.value.name === requestedStack && draft.value.isEdited;
    if (requestedStack && !hasPendingEdits)
      updateDraft({ name: requestedStack, text: "", maskedText: "", isEdited: false, base: NO_BASE });
  }, [requestedStack]);
  const { name, text, maskedText, isEdited, base } = draft.value;
  const baseRevision = base.stack === name ? base.revision : 0;
  const isMasked = maskedText !== "" && maskedText !== text;
  const [jumpTarget, setJumpTarget] = useState<{ line: number } | null>(null);
  const [planner, setPlanner] = useState<Planner | null>(null);
  const [failure, setFailure] = useState<Error | null>(null);
  const [deployed, setDeployed] = useState<Plan | null>(null);
  const review = useReview(planner);
  const errors = describeErrors(failure ?? review.error);
  const isPlanning = planner !== null && !review.pending && !review.error;

  const showPlan = (next: Planner | null): void => {
    setPlanner(() => next);
    setFailure(null);
    setDeployed(null);
  };
  const updateDraft = (next: Partial<typeof draft.value>): void => {
    draft.value = { ...draft.value, ...next };
    showPlan(null);
  };
  const showFailure = (error: Error): void => {
    showPlan(null);
    if (error instanceof ApiError && error.status === 400) setFailure(error);
    else toast(error.message, true);
  };
  const deploy = async (): Promise<void> => {
    const applied = await review.confirm().catch(showFailure);
    if (!applied) return;
    updateDraft({ isEdited: draft.value.text !== text }); // the user may have typed while it was sent
    setDeployed(applied);
    toast(`Deploying ${applied.Name} (revision ${applied.Revision}).`);
  };
  const openFile = (file: File | undefined): void =>
    void file?.text().then((text) => updateDraft({ text, maskedText: "", isEdited: true, base: NO_BASE }), showFailure);
  return (
    <>
      <PageHeader title="Deploy" />
      <form
        class="deploy"
        onSubmit={(event) => {
          event.preventDefault();
          showPlan(() => planDeployment(name, text, baseRevision));
        }}
      >
        <div class="deploy-top">
          <label>
            Stack
            <input
              required
              list="deploy-stacks"
              placeholder="shop"
              pattern="[A-Za-z0-9][A-Za-z0-9_\-]*"
              title="Use letters, digits, - and _, and start with a letter or digit"
              value={name}
              onInput={(event) => updateDraft({ name: event.currentTarget.value })}
            />
          </label>
          <datalist id="deploy-stacks">
            {[...stacks.value.keys()].map((item) => (
              <option key={item} value={item} />
            ))}
          </datalist>
          {(stacks.value.get(name)?.revision ?? 0) > 0 && (
            <RevisionPicker
              key={name}
              name={name}
              autoLoad={name === requestedStack && !text && !isEdited}
              onEdit={(text, maskedText, revision) =>
                updateDraft({ text, maskedText, isEdited: false, base: { stack: name, revision } })
              }
              onRollback={(revision) => showPlan(() => planRollback(name, revision))}
            />
          )}
          {isMasked && (
            <button type="button" onClick={() => updateDraft({ maskedText: "" })}>
              Reveal values and edit
            </button>
          )}
          <label class="button deploy-file">
            Open file…
            <input
              type="file"
              accept=".yaml,.yml"
              onChange={(event) => {
                openFile(event.currentTarget.files?.[0]);
                event.currentTarget.value = "";
              }}
            />
          </label>
        </div>
        <ComposeEditor
          text={isMasked ? maskedText : text}
          readOnly={isMasked}
          onChange={(text) => updateDraft({ text, maskedText: "", isEdited: true })}
          jumpTarget={jumpTarget}
          errorLines={new Set(errors.map((item) => item.line))}
        />
        {errors.length > 0 && (
          <ul class="deploy-errors" role="alert">
            {errors.map(({ line, text }) => (
              <li key={text}>
                <Status tone="bad" />
                {line > 0 && (
                  <button type="button" onClick={() => setJumpTarget({ line })}>
                    Line {line}
                  </button>
                )}
                <span>{text}</span>
              </li>
            ))}
          </ul>
        )}
        <div class="actions">
          <button class={review.pending ? "" : "primary"} disabled={isPlanning || !text.trim()}>
            {isPlanning ? "Working…" : "Preview changes"}
          </button>
        </div>
      </form>
      {review.isRenewed && !isPlanning && <RenewedPlanNotice />}
      {review.pending && <PlanSection pending={review.pending} onDeploy={deploy} />}
      {deployed && (
        <section class="deploy-plan" aria-label="Progress">
          <RevisionProgress stack={deployed.Name} number={deployed.Revision} />
          <a href={pageUrl("stacks", deployed.Name)}>View stack</a>
        </section>
      )}
    </>
  );
}
