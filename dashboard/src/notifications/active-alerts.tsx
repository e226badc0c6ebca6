import { FindingItem } from "../findings/list";
import { findings } from "../findings/store";
import { Message } from "../ui/message";
import { Status } from "../ui/status";
import type { Alert, Receiver } from "./receivers";

/** Shows an alert like its finding, with the buttons, if the server links the two. */
function AlertItem({ alert: { Topic, About = "", Text } }: { alert: Alert }) {
  const finding = findings.value?.find(({ Alert }) => Alert?.Topic === Topic && Alert.About === About);
  if (finding) return <FindingItem finding={finding} />;
  return (
    <li>
      <Status tone="warn" />
      <p>
        <Message text={Text} />
      </p>
    </li>
  );
}

/** Lists the alerts of all receivers, each once. */
export function ActiveAlerts({ receivers }: { receivers: readonly Receiver[] }) {
  const all = receivers.flatMap(({ Faults }) => Faults);
  const alerts = new Map(all.map((alert) => [`${alert.Topic} ${alert.About}`, alert]));
  if (!alerts.size) return null;
  return (
    <section class="findings" aria-label="Active alerts">
      <h2 class="notifications-alerts">Active alerts</h2>
      <ul>
        {[...alerts].map(([key, alert]) => (
          <AlertItem key={key} alert={alert} />
        ))}
      </ul>
    </section>
  );
}
