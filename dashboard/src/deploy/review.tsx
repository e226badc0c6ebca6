/** Shows a plan and confirms exactly that plan. The managers refuse it once it is outdated (manager/stacks/deploys/plan_id.py). */
import { useEffect, useRef, useState } from "preact/hooks";
import { ApiError } from "../api";
import { Notice } from "../ui/notice";
import type { Plan } from "./steps";

export interface PendingPlan {
  plan: Plan;
  /** Whether the plan's stops need no consent, because the stack is not strict. */
  passesStops?: boolean;
  /** Sends the request with `query`, which names the plan, and returns the changes that were made. */
  send: (query: string) => Promise<Plan>;
}

/** Plans the user's request against the cluster's current state. */
export type Planner = () => Promise<PendingPlan>;

export interface Review {
  /** Null until the plan has arrived. */
  pending: PendingPlan | null;
  error: Error | null;
  /** Whether the plan replaces one that the managers have refused. */
  isRenewed: boolean;
  /** Returns the changes that were made, or null if the plan was outdated. It is then planned again. */
  confirm: () => Promise<Plan | null>;
}

/** Plans a request whose dry run has the same path and body. */
export async function planRequest(send: PendingPlan["send"]): Promise<PendingPlan> {
  return { plan: await send("dry-run=1"), send };
}

interface Attempt {
  planner: Planner | null;
  /** Identifies the refusal that it follows. */
  refusal: object | null;
  pending: PendingPlan | null;
  error: Error | null;
}

/** Plans whenever `planner` is another function, after `delayMs` without a further change. */
export function useReview(planner: Planner | null, delayMs = 0): Review {
  const [latestRefusal, setLatestRefusal] = useState<{ planner: Planner | null } | null>(null);
  const [finished, setFinished] = useState<Attempt | null>(null);
  const refusal = latestRefusal?.planner === planner ? latestRefusal : null;
  const isMounted = useRef(true);
  useEffect(() => () => void (isMounted.current = false), []);

  useEffect(() => {
    if (!planner) return undefined;
    let isCurrent = true;
    const finish = (pending: PendingPlan | null, error: Error | null): void => {
      if (isCurrent) setFinished({ planner, refusal, pending, error });
    };
    const requestPlan = (): void =>
      void planner().then(
        (pending) => finish(pending, null),
        (error: Error) => finish(null, error),
      );
    const timer = setTimeout(requestPlan, delayMs);
    return () => {
      isCurrent = false;
      clearTimeout(timer);
    };
  }, [planner, refusal]);

  const attempt = finished?.planner === planner && finished.refusal === refusal ? finished : null;
  const pending = attempt?.pending ?? null;
  const confirm = async (): Promise<Plan | null> => {
    if (!pending) return null;
    try {
      return await pending.send(`plan=${pending.plan.ID ?? ""}`);
    } catch (error) {
      if (!(error instanceof ApiError && error.code === "stale_plan")) throw error;
      if (!isMounted.current) throw error; // the user has left, and would see no new plan
      setLatestRefusal({ planner });
      return null;
    }
  };
  return { pending, error: attempt?.error ?? null, isRenewed: refusal !== null, confirm };
}

/** Explains a renewed plan, and shows an error or that the plan is loading. */
export function ReviewStatus({ review: { pending, error, isRenewed } }: { review: Review }) {
  return (
    <>
      {isRenewed && <RenewedPlanNotice />}
      {error && <p class="error-text">{error.message}</p>}
      {!error && !pending && <p class="hint">Loading preview…</p>}
    </>
  );
}

export function RenewedPlanNotice() {
  const element = useRef<HTMLDivElement>(null);
  useEffect(() => void element.current?.scrollIntoView({ block: "center" }), []);
  return (
    <div ref={element} class="plan-renewed" role="alert">
      <Notice tone="warn">
        Nothing was changed: another change has arrived since the preview. Review the new plan, and confirm it again.
      </Notice>
    </div>
  );
}
