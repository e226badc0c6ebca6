import { useState } from "preact/hooks";
import { ApiError, sendJson } from "../api";
import { EquivalentCommand } from "../ui/copyable";
import { Dialog } from "../ui/dialog";
import { SelectField, TextField } from "../ui/field";
import { FieldError, Form } from "../ui/form";
import { toast } from "../ui/toast";
import {
  SCHEDULE_PATH,
  type ScheduleReport,
  type ScheduleText,
  fetchSchedule,
  formatSchedule,
  formatScheduleCommand,
} from "./schedule";

const CURRENT_PASSPHRASE_HINT = "Leave it empty to keep the current passphrase. Store a new one outside the cluster.";
const NO_PASSPHRASE_HINT =
  "Leave it empty to use the target's key. A recovery needs a passphrase in addition, so store it outside the cluster.";

interface Props {
  report: ScheduleReport | null;
  targets: readonly string[];
  onSaved: (report: ScheduleReport) => void;
  onClose: () => void;
}

/** Edits the schedule. It sends only the edited fields, because a stale retention policy would delete backups. */
export function ScheduleDialog({ report, targets, onSaved, onClose }: Props) {
  const [previous, setPrevious] = useState(report);
  const [defaults] = useState({ To: report?.Schedule.To ?? targets[0] ?? "", Every: "24h", Keep: "" });
  const [edits, setEdits] = useState<Partial<ScheduleText>>({});
  const [passphrase, setPassphrase] = useState("");
  const [repeated, setRepeated] = useState("");
  const initial = previous ? formatSchedule(previous.Schedule) : defaults;
  const values = { ...initial, ...edits };

  const edit = (field: keyof ScheduleText) => (text: string) => {
    const changed = { ...edits, [field]: text };
    if (text === initial[field]) delete changed[field];
    setEdits(changed);
  };
  const submit = async (): Promise<void> => {
    // A mistyped passphrase would go unnoticed until a recovery, when no backup could be read.
    if (passphrase && passphrase !== repeated) throw new FieldError("Repeated", "The passphrases do not match.");
    const base = previous ? { Previous: previous.Schedule } : { To: values.To };
    const request = { ...base, ...edits, Every: edits.Every?.trim(), Passphrase: passphrase };
    try {
      onSaved(await sendJson<ScheduleReport>("POST", `${SCHEDULE_PATH}/update`, request));
    } catch (error) {
      if (error instanceof ApiError && error.status === 409) setPrevious(await fetchSchedule());
      throw error;
    }
    toast("Saved the schedule.");
    onClose();
  };
  const options = [...new Set([...targets, values.To])].map((name) => [name, name] as const);
  return (
    <Dialog title="Cluster backup schedule" onClose={onClose}>
      <Form action="Save schedule" submit={submit} onCancel={onClose}>
        <p>
          Saving starts a backup immediately, and then deletes the cluster backups that the retention does not keep.
        </p>
        <SelectField name="To" label="Target" value={values.To} onChange={edit("To")} options={options} />
        <TextField
          name="Every"
          label="Interval"
          value={values.Every}
          onInput={edit("Every")}
          hint="Such as 30m, 6h or 1d."
        />
        <TextField
          name="Keep"
          label="Retention"
          value={values.Keep}
          onInput={edit("Keep")}
          hint="Counts for last, hourly, daily, weekly, monthly or yearly, such as daily=7,weekly=4. Leave it empty to keep all backups."
        />
        <TextField
          name="Passphrase"
          label="Passphrase"
          value={passphrase}
          onInput={setPassphrase}
          secret
          hint={previous?.HasPassphrase ? CURRENT_PASSPHRASE_HINT : NO_PASSPHRASE_HINT}
        />
        {passphrase && (
          <TextField name="Repeated" label="Repeat the passphrase" value={repeated} onInput={setRepeated} secret />
        )}
        <EquivalentCommand lines={[formatScheduleCommand(values, Boolean(passphrase))]} />
      </Form>
    </Dialog>
  );
}
