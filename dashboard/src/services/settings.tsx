import type { Service } from "../state";
import { settingFields, uncoveredSettings, formatSetting } from "./fields";
import { useServiceDetails } from "./use-service-details";

/** Shows all settings in a service spec, in groups. */
export function ServiceSettings({ service }: { service: Service }) {
  const loaded = useServiceDetails(service.id, service.updated);
  if (typeof loaded === "string") return <p class="error-text">{loaded}</p>;
  if (!loaded) return null;
  const { Spec } = loaded.details;
  const fields = settingFields(loaded.names);
  const groups = new Map<string, [string, string][]>();
  for (const field of fields) {
    const text = formatSetting(field, Spec);
    if (text) groups.set(field.group, [...(groups.get(field.group) ?? []), [field.title, text]]);
  }
  const uncovered = uncoveredSettings(Spec, fields);
  if (uncovered.length) groups.set("Other", uncovered);
  return (
    <section>
      <div class="section-header">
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
