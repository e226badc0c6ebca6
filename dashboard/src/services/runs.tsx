import { useEffect } from "preact/hooks";
import { send } from "../api";
import { may } from "../session";
import type { Service } from "../state";
import { useLoaded } from "../ui/load";
import { Reasoned, type Tone } from "../ui/mark";
import { Table } from "../ui/table";
import { Ago } from "../ui/time";
import { act } from "../ui/toast";

interface Run {
  Number?: number; // absent if the run was skipped
  State: string;
  Due?: string;
  StartedAt?: string;
  ExitCode?: number;
  Err?: string;
}

const TONES: Record<string, Tone> = { running: "busy", complete: "good", failed: "bad" };

const run = (service: Service): Promise<boolean> =>
  act(
    () => send<{ Run: number }>("POST", `/shoal/v1/cluster/services/${service.id}/run`, {}),
    ({ Run }) => `Run ${Run} of ${service.name} begins.`,
  );

const began = ({ StartedAt, Due }: Run): number => Date.parse(StartedAt ?? Due ?? "") / 1000 || 0;

/** Lists a job's recent runs, newest first. */
export function Runs({ service }: { service: Service }) {
  const [found, , again] = useLoaded<{ JobStatus?: { Runs?: Run[] } }>(`/services/${service.id}`);
  useEffect(() => void again(), [service]);
  const runs = [...(found?.JobStatus?.Runs ?? [])].reverse();
  return (
    <section aria-label="Runs">
      <div class="section-head">
        <h2>Runs</h2>
        {may(service.stack) && <button onClick={() => void run(service)}>Run now</button>}
      </div>
      {runs.length > 0 && (
        <Table
          label="Last runs"
          rows={runs}
          id={({ Number, Due }) => `${Number} ${Due}`}
          columns={[
            { title: "Run", width: "64px", figure: true, cell: ({ Number }) => Number },
            {
              title: "State",
              cell: ({ State, Err }) => <Reasoned tone={TONES[State] ?? "off"} word={State} why={Err ?? ""} />,
            },
            {
              title: "Exit code",
              width: "96px",
              figure: true,
              show: "half",
              cell: ({ State, ExitCode }) => ExitCode ?? (State === "complete" ? 0 : ""),
            },
            { title: "Began", width: "84px", cell: (one) => began(one) > 0 && <Ago at={began(one)} /> },
          ]}
        />
      )}
    </section>
  );
}
