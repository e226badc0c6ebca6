import type { Service } from "../state";
import { fields, others, written } from "./fields";
import { useKnown } from "./known";

/** Shows all settings in a service spec, in groups. */
export function Settings({ service }: { service: Service }) {
  const known = useKnown(service.id, service.updated);
  if (typeof known === "string") return <p class="failed">{known}</p>;
  if (!known) return null;
  const { Spec } = known.found;
  const all = fields(known.names);
  const groups = new Map<string, [string, string][]>();
  for (const field of all) {
    const text = written(field, Spec);
    if (text) groups.set(field.group, [...(groups.get(field.group) ?? []), [field.title, text]]);
  }
  const rest = others(Spec, all);
  if (rest.length) groups.set("Other", rest);
  return (
    <section>
      <div class="section-head">
        <h2>Settings</h2>
      </div>
      <div class="services-settings">
        {[...groups].map(([group, rows]) => (
          <section key={group} aria-label={group}>
            <h3>{group}</h3>
            <dl>
              {rows.map(([title, text]) => (
                <div key={title}>
                  <dt>{title}</dt>
                  <dd class="mono">{text}</dd>
                </div>
              ))}
            </dl>
          </section>
        ))}
      </div>
    </section>
  );
}
