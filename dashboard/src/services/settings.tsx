import { useState } from "preact/hooks";
import type { Service } from "../state";
import { settingFields, uncoveredSettings, formatSetting } from "./fields";
import { useServiceDetails } from "./use-service-details";
import { Checkbox } from "../ui/checkbox";
import { maskSettings } from "../variables/masking";
import { useStoredValues } from "../variables/requests";

/** Shows the settings in a service spec, in groups. */
export function ServiceSettings({ service }: { service: Service }) {
  const loaded = useServiceDetails(service.id, service.updated);
  const stored = useStoredValues(service.stack);
  const [showsAll, setShowsAll] = useState(false);
  if (typeof loaded === "string") return <p class="error-text">{loaded}</p>;
  if (!loaded || !stored) return null;
  const spec = showsAll ? loaded.details.Spec : maskSettings(loaded.details.Spec, stored);
  const fields = settingFields(loaded.names);
  const groups = new Map<string, [string, string][]>();
  for (const field of fields) {
    const text = formatSetting(field, spec);
    if (text) groups.set(field.group, [...(groups.get(field.group) ?? []), [field.title, text]]);
  }
  const uncovered = uncoveredSettings(spec, fields);
  if (showsAll && uncovered.length) groups.set("Other", uncovered);
  return (
    <section>
      <div class="section-header">
        <h2>Settings</h2>
        <Checkbox label="Show all settings and values" checked={showsAll} onChange={setShowsAll} />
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
