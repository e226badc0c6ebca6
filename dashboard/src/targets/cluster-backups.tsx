import { useState } from "preact/hooks";
import { useLoader } from "../ui/data-hooks";
import { Notice } from "../ui/notice";
import { PropertyList } from "../ui/property-list";
import { Status } from "../ui/status";
import { RelativeTime } from "../ui/time";
import { toUnixSeconds } from "../volumes/cluster";
import { type ScheduleReport, fetchSchedule, formatSchedule } from "./schedule";
import { ScheduleDialog } from "./schedule-dialog";

function BackupStatus({ report }: { report: ScheduleReport }) {
  const { ServedRequests = 0, Failures, Error: problem } = report.Status;
  if (ServedRequests < report.Requests) return <Status tone="busy">Backing up</Status>;
  if (Failures) return <Status tone="bad">Failed</Status>;
  if (problem) return <Status tone="warn">Incomplete</Status>;
  return <Status tone="good">Succeeded</Status>;
}

function ScheduleDetails({ report }: { report: ScheduleReport }) {
  const { To, Every, Keep } = formatSchedule(report.Schedule);
  const { LastSuccessAt, Failures, Error: problem } = report.Status;
  const lastSuccess = LastSuccessAt ? toUnixSeconds(LastSuccessAt) : 0;
  return (
    <>
      {problem && <Notice tone={Failures ? "bad" : "warn"}>{problem}</Notice>}
      <PropertyList
        items={[
          ["Target", To],
          ["Interval", Every],
          ["Retention", Keep || "all backups"],
          ["Encrypted with", report.HasPassphrase ? "passphrase" : "target key"],
          ["Last backup", lastSuccess ? <RelativeTime at={lastSuccess} /> : "never"],
          ["Status", <BackupStatus report={report} />],
        ]}
      />
    </>
  );
}

/** Shows the cluster's backup schedule and the outcome of its last backup. */
export function ClusterBackups({ targets }: { targets: readonly string[] }) {
  const [loaded, error, reload] = useLoader("schedule", async () => ({ report: await fetchSchedule() }));
  const report = loaded?.report; // undefined while loading
  const [isEditing, setEditing] = useState(false);

  return (
    <section class="targets-schedule" aria-label="Cluster backups">
      <div class="section-header">
        <h2>Cluster backups</h2>
        <button disabled={report === undefined || !targets.length} onClick={() => setEditing(true)}>
          {report ? "Edit schedule" : "Set schedule"}
        </button>
      </div>
      <p class="hint">
        A cluster backup contains the cluster's state and the images that services need. Volumes have their own
        schedules, in their compose files.
      </p>
      {error && <Notice tone="bad">Cannot load the schedule: {error}</Notice>}
      {report === null && <p>The cluster has no backup schedule.{!targets.length && " Add a target first."}</p>}
      {report && <ScheduleDetails report={report} />}
      {isEditing && (
        <ScheduleDialog report={report ?? null} targets={targets} onSaved={reload} onClose={() => setEditing(false)} />
      )}
    </section>
  );
}
