import { sendJson } from "../api";
import { canManage } from "../session";
import type { Service } from "../state";
import { ActionButton } from "../ui/action-button";
import { useFetch } from "../ui/data-hooks";
import { type Tone } from "../ui/status";
import { Table } from "../ui/table";
import { RelativeTime } from "../ui/time";
import { runWithToast } from "../ui/toast";

interface JobRun {
  Number?: number; // absent if the run was skipped
  State: string;
  Due?: string;
  StartedAt?: string;
  ExitCode?: number;
  Err?: string;
}

const TONES: Record<string, Tone> = { running: "busy", complete: "good", failed: "bad" };

const runJob = (service: Service): Promise<boolean> =>
  runWithToast(
    () => sendJson<{ Run: number }>("POST", `/shoal/v1/cluster/services/${service.id}/run`, {}),
    ({ Run }) => `Started run ${Run} of ${service.name}.`,
  );

const startTime = ({ StartedAt, Due }: JobRun): number => Date.parse(StartedAt ?? Due ?? "") / 1000 || 0;

/** Lists a job's recent runs, newest first. */
export function JobRuns({ service }: { service: Service }) {
  const [details] = useFetch<{ JobStatus?: { Runs?: JobRun[] } }>(`/services/${service.id}`);
  const runs = [...(details?.JobStatus?.Runs ?? [])].reverse();
  return (
    <section aria-label="Runs">
      <div class="section-header">
        <h2>Runs</h2>
        {canManage(service.stack) && <ActionButton onClick={() => runJob(service)}>Run now</ActionButton>}
      </div>
      {runs.length > 0 && (
        <Table
          label="Recent runs"
          rows={runs}
          rowKey={({ Number, Due }) => `${Number} ${Due}`}
          columns={[
            { title: "Run", width: "64px", numeric: true, cell: ({ Number }) => Number },
            {
              title: "State",
              status: ({ State, Err }) => ({ tone: TONES[State] ?? "off", label: State, reason: Err ?? "" }),
            },
            {
              title: "Exit code",
              width: "96px",
              numeric: true,
              minViewport: "half",
              cell: ({ State, ExitCode }) => ExitCode ?? (State === "complete" ? 0 : ""),
            },
            {
              title: "Started",
              width: "108px",
              cell: (run) => startTime(run) > 0 && <RelativeTime at={startTime(run)} />,
            },
          ]}
        />
      )}
    </section>
  );
}
