import { signal } from "@preact/signals";
import { useLayoutEffect, useState } from "preact/hooks";
import { ApiError } from "../api";
import { stacks } from "../live";
import { type PageProps, pageUrl } from "../router";
import { ConsentNotice, useConsent } from "../ui/consent";
import { PageHeader } from "../ui/page-header";
import { Status } from "../ui/status";
import { toast } from "../ui/toast";
import { ApprovalWarning } from "../stacks/approval-warning";
import { ComposeEditor } from "./editor";
import { RevisionPicker } from "./revision-picker";
import { PlanView } from "./plan";
import { RolloutProgress } from "./progress";
import { type PendingPlan, planDeployment, planRollback } from "./pending-plan";
import { type ComposeError, listComposeErrors } from "./steps";

/** Identifies the revision that a draft was loaded from. */
const NO_BASE = { stack: "", revision: 0 };

/** The draft is module state so that it survives navigation to other pages. `maskedText` is shown instead of `text`. */
const draft = signal({ name: "", text: "", maskedText: "", isEdited: false, base: NO_BASE });

interface PlanSectionProps {
  pending: PendingPlan;
  busy: boolean;
  onDeploy: () => void;
}

function PlanSection({ pending: { plan, passesStops }, busy, onDeploy }: PlanSectionProps) {
  const consent = useConsent(plan.Stops ?? [], { isGivenInAdvance: passesStops });
  return (
    <section class="deploy-plan" aria-label="Plan">
      <ApprovalWarning stack={plan.Name} change="a change of its images or compose files" />
      <PlanView plan={plan} />
      <ConsentNotice consent={consent} />
      {passesStops && <p class="hint">This does not stop the deploy, because {plan.Name} is not strict.</p>}
      {plan.Changed && (
        <div class="actions">
          <button class="primary" disabled={busy || !consent.isGiven} onClick={onDeploy}>
            Deploy {plan.Name}
          </button>
        </div>
      )}
    </section>
  );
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
  const [errors, setErrors] = useState<ComposeError[]>([]);
  const [jumpTarget, setJumpTarget] = useState<{ line: number } | null>(null);
  const [pendingPlan, setPendingPlan] = useState<PendingPlan | null>(null);
  const [busy, setBusy] = useState(false);
  const [deployedStack, setDeployedStack] = useState("");

  const updateDraft = (next: Partial<typeof draft.value>): void => {
    draft.value = { ...draft.value, ...next };
    setPendingPlan(null);
    setErrors([]);
    setDeployedStack("");
  };
  const runAction = async (action: () => Promise<void>): Promise<void> => {
    setBusy(true);
    setErrors([]);
    setDeployedStack("");
    await action().catch((error: unknown) => {
      setPendingPlan(null);
      if (error instanceof ApiError && error.status === 400) setErrors(listComposeErrors(error));
      else toast(error instanceof Error ? error.message : String(error), true);
    });
    setBusy(false);
  };
  const showPlan = (requestPlan: () => Promise<PendingPlan>): Promise<void> =>
    runAction(async () => setPendingPlan(await requestPlan()));
  const deploy = (): Promise<void> =>
    runAction(async () => {
      const outcome = await pendingPlan!.apply();
      if ("stopped" in outcome) {
        setPendingPlan(outcome.stopped);
        toast("Nothing was changed, because the deploy would now do harm. Review the new plan.", true);
        return;
      }

      const { Name, Revision } = outcome.applied;
      updateDraft({ isEdited: false });
      setDeployedStack(Name);
      toast(`Deployed ${Name} (revision ${Revision}).`);
    });
  const openFile = async (file: File | undefined): Promise<void> => {
    if (!file) return;
    await runAction(async () =>
      updateDraft({ text: await file.text(), maskedText: "", isEdited: true, base: NO_BASE }),
    );
  };
  return (
    <>
      <PageHeader title="Deploy" />
      <form
        class="deploy"
        onSubmit={(event) => {
          event.preventDefault();
          void showPlan(() => planDeployment(name, text, baseRevision));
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
              revision={stacks.value.get(name)?.revision ?? 0}
              autoLoad={name === requestedStack && !text && !isEdited}
              onEdit={(text, maskedText, revision) =>
                updateDraft({ text, maskedText, isEdited: false, base: { stack: name, revision } })
              }
              onRollback={(revision) => void showPlan(() => planRollback(name, revision))}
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
                void openFile(event.currentTarget.files?.[0]);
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
          <button class={pendingPlan ? "" : "primary"} disabled={busy || !text.trim()}>
            {busy ? "Working…" : "Preview changes"}
          </button>
        </div>
      </form>
      {pendingPlan && <PlanSection pending={pendingPlan} busy={busy} onDeploy={() => void deploy()} />}
      {deployedStack && (
        <section class="deploy-plan" aria-label="Progress">
          <RolloutProgress stack={deployedStack} />
          <a href={pageUrl("stacks", deployedStack)}>View stack</a>
        </section>
      )}
    </>
  );
}
