import { useMemo, useState } from "preact/hooks";
import type { Service } from "../state";
import { Form } from "../ui/form";
import { toast } from "../ui/toast";
import { type Field, type Spec, applies, edited, fields, plainImage, written } from "./fields";
import type { Known } from "./known";
import { Planned, isGood, usePlan } from "./plan";
import { pinned, save } from "./requests";

interface Props {
  known: Known;
  service: Service;
  onClose: () => void;
}

type Texts = Readonly<Record<string, string>>;

function attempt(spec: Spec, all: readonly Field[], texts: Texts): Spec | string {
  try {
    return edited(spec, all, texts);
  } catch (error) {
    return error instanceof Error ? error.message : String(error);
  }
}

const imageOf = (spec: Spec): string => plainImage(spec.TaskTemplate.ContainerSpec?.Image ?? "");

/** Renders a form for the commonly changed settings, with a preview of the resulting update. */
export function UpdateForm({ known: { found, names }, service, onClose }: Props) {
  const all = useMemo(() => fields(names).filter((field) => applies(field, found.Spec)), [names, found]);
  const [texts, setTexts] = useState<Texts>({});
  const after = useMemo(() => attempt(found.Spec, all, texts), [found, all, texts]);
  const fault = typeof after === "string" ? after : "";
  const plan = usePlan(found, typeof after === "string" || after === found.Spec ? null : after);
  const submit = async (): Promise<void> => {
    const spec = after as Spec;
    await save(found, imageOf(spec) === imageOf(found.Spec) ? spec : await pinned(spec));
    toast(`${service.name} is being updated.`);
    onClose();
  };
  const input = (field: Field) => (
    <Setting
      key={field.path}
      field={field}
      text={texts[field.path] ?? written(field, found.Spec)}
      onChange={(text) => setTexts({ ...texts, [field.path]: text })}
    />
  );
  const groups = [...new Set(all.map(({ group }) => group))];
  return (
    <Form action="Update" ready={!fault && isGood(plan)} submit={submit} onCancel={onClose}>
      {service.stack && (
        <p class="hint">This service is of the stack {service.stack}: its next deploy sets again what its file says.</p>
      )}
      {groups.map((group, index) => (
        <details key={group} open={!index} class="services-group">
          <summary>{group}</summary>
          <div>{all.filter((field) => field.group === group).map(input)}</div>
        </details>
      ))}
      <h3>What changes</h3>
      {fault ? (
        <p class="failed">{fault}</p>
      ) : after === found.Spec ? (
        <p class="hint">Nothing changes yet.</p>
      ) : (
        <Planned plan={plan} />
      )}
    </Form>
  );
}

function Setting({ field, text, onChange }: { field: Field; text: string; onChange: (text: string) => void }) {
  const { title, choices, long, example } = field;
  const change = ({ currentTarget }: { currentTarget: { value: string } }): void => onChange(currentTarget.value);
  return (
    <label class={long ? "long" : ""}>
      {title}
      {choices ? (
        <select value={text} onChange={change}>
          {choices.map((choice) => (
            <option key={choice} value={choice}>
              {choice || "the usual"}
            </option>
          ))}
        </select>
      ) : long ? (
        <textarea
          rows={Math.min(Math.max(text.split("\n").length, 1), 12)}
          spellcheck={false}
          placeholder={example}
          value={text}
          onInput={change}
        />
      ) : (
        <input class="mono" placeholder={example} value={text} onInput={change} />
      )}
    </label>
  );
}
