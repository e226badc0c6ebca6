import { healthByService, services } from "../live";
import { pageUrl } from "../router";
import { type Revision, type ServiceProgress, type StackDetails, stackPath } from "../stacks/history";
import { useFetch } from "../ui/data-hooks";
import { summarizeError } from "../ui/errors";
import { Status, type Tone } from "../ui/status";
import { readOutcome, wasRolledBack } from "./outcome";

const STATE_TONES: Record<string, Tone> = {
  deploying: "busy",
  stable: "good",
  completed: "good",
  failed: "bad",
  "rolled back": "bad",
};

function describeOutcome(stack: string, revision: Revision, newest: number): string {
  const subject = `Revision ${revision.Number} of ${stack}`;
  switch (readOutcome(revision).status) {
    case "deploying":
      return `${subject} is being deployed.`;
    case "failed":
      return wasRolledBack(revision) ? `${subject} failed, and was rolled back.` : `${subject} failed.`;
    case "succeeded":
      if (revision.Number === newest) return `${stack} is up to date.`;
      return `${subject} succeeded. Revision ${newest} has replaced it since.`;
    default:
      return `${subject} was replaced before it was ready.`;
  }
}

function ServiceRow({
  name,
  progress: { ServiceID, State = "deploying" },
}: {
  name: string;
  progress: ServiceProgress;
}) {
  const exists = services.value.has(ServiceID ?? "");
  const health = healthByService.value.get(ServiceID ?? "");
  const tone = STATE_TONES[State] ?? "off";
  return (
    <li>
      {exists ? <a href={pageUrl("services", ServiceID!)}>{name}</a> : <span>{name}</span>}
      <Status tone={tone}>{State}</Status>
      {State === "deploying" && health && (
        <span class="hint">
          {health.label}, {health.running} of {health.desired}
        </span>
      )}
      {tone === "bad" && exists && <a href={pageUrl("logs", { service: ServiceID! })}>Show the logs</a>}
    </li>
  );
}

/** Shows the status that the managers record for a revision, and for each of its services. */
export function RevisionProgress({ stack, number }: { stack: string; number: number }) {
  const [details, error] = useFetch<StackDetails>(`${stackPath(stack)}?projects=0&output=1`);
  const revision = details?.Revisions.find(({ Number }) => Number === number);
  const outcome = revision && readOutcome(revision);

  if (error) return <p class="error-text">{error}</p>;
  if (!details) return <p class="hint">Loading…</p>;
  if (!revision || !outcome) return <p>{`${stack} no longer has revision ${number}.`}</p>;
  return (
    <>
      <p class="plan-summary" role="status">
        {describeOutcome(stack, revision, details.Revisions.at(-1)!.Number)}
      </p>
      {outcome.message && (
        <p class={outcome.status === "failed" ? "error-text" : "hint"}>{summarizeError(outcome.message)}</p>
      )}
      <ul class="deploy-progress">
        {Object.entries(revision.Progress ?? {}).map(([name, progress]) => (
          <ServiceRow key={name} name={name} progress={progress} />
        ))}
      </ul>
    </>
  );
}
