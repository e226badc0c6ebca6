import { useMemo, useState } from "preact/hooks";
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
import { UpdateChanges, canSubmit, useUpdatePlan } from "./plan";
import { pinImageDigest, updateService } from "./requests";
import { Checkbox } from "../ui/checkbox";
import { maskSettings } from "../variables/masking";
import { useStoredValues } from "../variables/requests";

interface Props {
  loaded: LoadedService;
  service: Service;
  onClose: () => void;
}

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
export function UpdateForm({ loaded: { details, names }, service, onClose }: Props) {
  const fields = useMemo(
    () => settingFields(names).filter((field) => appliesToMode(field, details.Spec)),
    [names, details],
  );
  const [texts, setTexts] = useState<Texts>({});
  const [isRevealed, setIsRevealed] = useState(false);
  const stored = useStoredValues(service.stack);
  const updated = useMemo(() => tryApplyEdits(details.Spec, fields, texts), [details, fields, texts]);
  const error = typeof updated === "string" ? updated : "";
  const plan = useUpdatePlan(details, typeof updated === "string" || updated === details.Spec ? null : updated);
  const submit = async (): Promise<void> => {
    const spec = updated as ServiceSpec;
    await updateService(details, imageOf(spec) === imageOf(details.Spec) ? spec : await pinImageDigest(spec));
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
      disabled={isMasked(field)}
      onChange={(text) => setTexts({ ...texts, [field.path]: text })}
    />
  );
  const groups = [...new Set(fields.map(({ group }) => group))];
  return (
    <Form action="Update" canSubmit={!error && canSubmit(plan)} submit={submit} onCancel={onClose}>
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
      {error ? (
        <p class="error-text">{error}</p>
      ) : updated === details.Spec ? (
        <p class="hint">No changes.</p>
      ) : (
        <UpdateChanges plan={plan} stack={service.stack} />
      )}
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
        <textarea
          rows={Math.min(Math.max(text.split("\n").length, 1), 12)}
          spellcheck={false}
          placeholder={example}
          value={text}
          disabled={disabled}
          onInput={change}
        />
      ) : (
        <input class="mono" placeholder={example} value={text} disabled={disabled} onInput={change} />
      )}
    </label>
  );
}
