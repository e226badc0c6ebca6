import { useEffect, useState } from "preact/hooks";
import { getJson, sendJson } from "../api";
import { healthByService, services } from "../live";
import { navigate, pageUrl } from "../router";
import { ServiceTable } from "../services/list";
import { canManage } from "../session";
import type { Stack } from "../state";
import { askConfirmation } from "../ui/dialog";
import { EmptyState } from "../ui/empty-state";
import { PropertyList } from "../ui/property-list";
import { PageHeader } from "../ui/page-header";
import { RelativeTime } from "../ui/time";
import { runWithToast } from "../ui/toast";
import { formatCount } from "../ui/units";
import { RollbackDialog } from "./rollback";

interface Revision {
  Number: number;
  By: string;
  At: string;
  Note?: string;
}

interface StackDetails {
  Revisions: Revision[];
  Follow?: { URL: string; Branch?: string };
  Commit?: string;
  Trouble?: string;
}

const stackPath = (name: string): string => `/shoal/v1/cluster/stacks/${encodeURIComponent(name)}`;

async function remove(name: string, serviceCount: number): Promise<void> {
  const text = `This removes ${formatCount(serviceCount, "service")} and the stack's networks, secrets and configs that nothing else uses. Volumes are kept.`;
  if (!(await askConfirmation({ title: `Remove stack ${name}?`, text, action: "Remove", danger: true }))) return;
  if (await runWithToast(() => sendJson("DELETE", stackPath(name)), `Removed ${name}.`)) navigate(pageUrl("stacks"));
}

function Revisions({ stack, details }: { stack: Stack; details: StackDetails }) {
  const [rollbackTarget, setRollbackTarget] = useState<number | null>(null);
  return (
    <section>
      <div class="section-header">
        <h2>Revisions</h2>
      </div>
      <ul class="stacks-revisions">
        {[...details.Revisions]
          .sort((a, b) => b.Number - a.Number)
          .map(({ Number: number, By, At, Note }) => (
            <li key={number}>
              <strong>{number}</strong>
              <span>
                <RelativeTime at={Date.parse(At) / 1000} /> {By && `by ${By}`} <span class="hint">{Note}</span>
              </span>
              {number === stack.revision && <span class="hint">current</span>}
              {number !== stack.revision && canManage(stack.name) && (
                <button onClick={() => setRollbackTarget(number)}>Roll back</button>
              )}
            </li>
          ))}
      </ul>
      {rollbackTarget !== null && (
        <RollbackDialog
          path={stackPath(stack.name)}
          name={stack.name}
          revision={rollbackTarget}
          onClose={() => setRollbackTarget(null)}
        />
      )}
    </section>
  );
}

export function StackDetail({ stack }: { stack: Stack }) {
  const [details, setDetails] = useState<StackDetails | null>(null);
  const [error, setError] = useState("");
  useEffect(() => {
    getJson<StackDetails>(stackPath(stack.name)).then(setDetails, (error: Error) => setError(error.message));
  }, [stack.name, stack.revision]);
  const members = [...services.value.values()].filter((service) => service.stack === stack.name);
  const running = members.reduce((sum, service) => sum + (healthByService.value.get(service.id)?.running ?? 0), 0);
  return (
    <>
      <PageHeader
        title={stack.name}
        breadcrumbs={[{ title: "Stacks", href: pageUrl("stacks") }]}
        note={
          <span class="hint">
            {formatCount(members.length, "service")}, {formatCount(running, "task")} running
          </span>
        }
      >
        <a class="button" href={pageUrl("logs", { stack: stack.name })}>
          Logs
        </a>
        {canManage(stack.name) && (
          <>
            <a class="button" href={pageUrl("deploy", { stack: stack.name })}>
              Deploy
            </a>
            <button onClick={() => void remove(stack.name, members.length)}>Remove</button>
          </>
        )}
      </PageHeader>
      <PropertyList
        items={[
          ["Revision", stack.revision || "none (not deployed with shoal)"],
          ["Deployed", stack.at > 0 && <RelativeTime at={stack.at} />],
          ["Deployed by", stack.by],
          ["Git repository", details?.Follow && [details.Follow.URL, details.Follow.Branch].filter(Boolean).join(" ")],
          ["Commit", details?.Commit && <span class="mono">{details.Commit.slice(0, 12)}</span>],
          ["Git sync error", details?.Trouble],
        ]}
      />
      {members.length ? <ServiceTable services={members} /> : <EmptyState title="No services" />}
      {error && <p class="error-text">{error}</p>}
      {details && details.Revisions.length > 0 && <Revisions stack={stack} details={details} />}
    </>
  );
}
