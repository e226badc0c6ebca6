import { useMemo, useState } from "preact/hooks";
import { useReview } from "../deploy/review";
import type { Service } from "../state";
import { Form } from "../ui/form";
import { toast } from "../ui/toast";
import {
  type SettingField,
  type ServiceSpec,
  appliesToMode,
  applyEdits,
  settingFields,
  stripDigest,
  formatSetting,
} from "./fields";
import type { LoadedService } from "./use-service-details";
import { UpdateChanges, canSubmit, planServiceUpdate } from "./plan";
import { type ServiceDetails, pinImageDigest } from "./requests";
import { StartNotice } from "./start-notice";
import { Checkbox } from "../ui/checkbox";
import { maskSettings } from "../variables/masking";
import { useStoredValues } from "../variables/requests";

interface Props {
  loaded: LoadedService;
  service: Service;
  onClose: () => void;
}

const DEBOUNCE_MS = 300; // after the last keystroke

/** Holds the edited fields, by path. */
type Texts = Readonly<Record<string, string>>;

function tryApplyEdits(spec: ServiceSpec, fields: readonly SettingField[], texts: Texts): ServiceSpec | string {
  try {
    return applyEdits(spec, fields, texts);
  } catch (error) {
    return error instanceof Error ? error.message : String(error);
  }
}

const imageOf = (spec: ServiceSpec): string => stripDigest(spec.TaskTemplate.ContainerSpec?.Image ?? "");

/** Renders a form for the commonly changed settings, with the plan of the resulting update. */
export function UpdateForm({ loaded, service, onClose }: Props) {
  const [details, setDetails] = useState(loaded.details);
  const fields = useMemo(
    () => settingFields(loaded.names).filter((field) => appliesToMode(field, loaded.details.Spec)),
    [loaded],
  );
  const [texts, setTexts] = useState<Texts>({});
  const [isRevealed, setIsRevealed] = useState(false);
  const stored = useStoredValues(service.stack);
  const updated = useMemo(() => tryApplyEdits(details.Spec, fields, texts), [details, fields, texts]);
  const error = typeof updated === "string" ? updated : "";
  const isEdited = Object.keys(texts).length > 0;

  const planner = useMemo(() => {
    const edit = async (current: ServiceDetails): Promise<ServiceSpec> => {
      setDetails(current); // the other fields follow the service
      const spec = applyEdits(current.Spec, fields, texts);
      return imageOf(spec) === imageOf(current.Spec) ? spec : pinImageDigest(spec);
    };
    return isEdited && !error ? () => planServiceUpdate(service.id, edit) : null;
  }, [fields, texts, error]);
  const review = useReview(planner, DEBOUNCE_MS);
  const setText = (field: SettingField, text: string): void => {
    const { [field.path]: _, ...others } = texts;
    setTexts(text === formatSetting(field, details.Spec) ? others : { ...others, [field.path]: text });
  };
  const submit = async (): Promise<void> => {
    if (!(await review.confirm())) return;
    toast(`Updating ${service.name}.`);
    onClose();
  };
  if (!stored) return null;

  const shownSpec = isRevealed ? details.Spec : maskSettings(details.Spec, stored);
  const isMasked = (field: SettingField): boolean =>
    formatSetting(field, shownSpec) !== formatSetting(field, details.Spec);
  const input = (field: SettingField) => (
    <SettingInput
      key={field.path}
      field={field}
      text={texts[field.path] ?? formatSetting(field, shownSpec)}
      disabled={isMasked(field) && !(field.path in texts)}
      onChange={(text) => setText(field, text)}
    />
  );
  const groups = [...new Set(fields.map(({ group }) => group))];
  return (
    <Form action="Update" canSubmit={canSubmit(review)} submit={submit} onCancel={onClose}>
      {service.stopped && <StartNotice name={service.name} />}
      {service.stack && (
        <p class="hint">
          This service belongs to the stack {service.stack}. The next deployment resets it to the compose file, but can
          keep scaling and routes that the file does not declare.
        </p>
      )}
      <Checkbox label="Edit masked values" checked={isRevealed} onChange={setIsRevealed} />
      {groups.map((group, index) => (
        <details key={group} open={!index} class="services-group">
          <summary>{group}</summary>
          <div>{fields.filter((field) => field.group === group).map(input)}</div>
        </details>
      ))}
      <h3>Changes</h3>
      {error && <p class="error-text">{error}</p>}
      {!isEdited && <p class="hint">No changes.</p>}
      {planner && <UpdateChanges review={review} stack={service.stack} />}
    </Form>
  );
}

function SettingInput({
  field,
  text,
  disabled,
  onChange,
}: {
  field: SettingField;
  text: string;
  disabled: boolean;
  onChange: (text: string) => void;
}) {
  const { title, choices, multiline, example } = field;
  const change = ({ currentTarget }: { currentTarget: { value: string } }): void => onChange(currentTarget.value);
  return (
    <label class={multiline ? "long" : ""}>
      {title}
      {choices ? (
        <select value={text} disabled={disabled} onChange={change}>
          {choices.map((choice) => (
            <option key={choice} value={choice}>
              {choice || "default"}
            </option>
          ))}
        </select>
      ) : multiline ? (
        <span class="services-text" data-text={text}>
          <textarea
            rows={1}
            spellcheck={false}
            placeholder={example}
            value={text}
            disabled={disabled}
            onInput={change}
          />
        </span>
      ) : (
        <input class="mono" placeholder={example} value={text} disabled={disabled} onInput={change} />
      )}
    </label>
  );
}
