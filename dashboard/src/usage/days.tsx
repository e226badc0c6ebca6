import { useMemo } from "preact/hooks";
import { link } from "../router";
import { Chart } from "../ui/chart";
import { Empty } from "../ui/empty";
import { matches, sought } from "../ui/filter";
import { useLoaded } from "../ui/load";
import { Notice } from "../ui/notice";
import { size } from "../ui/units";
import { LEAST, cores } from "./charts";
import { CPU, type Figure } from "./history";
import { type Past, peak, series, times } from "./past";

const MOST = 60; // maximum charts displayed

interface Props {
  of: "Services" | "Nodes";
  figure: Figure;
  days: number;
}

/** Charts the usage of each service or node over the last `days` days, highest peak first. */
export function Days({ of, figure, days }: Props) {
  const since = useMemo(() => Math.floor(Date.now() / 1000) - days * 86400, [days]);
  const [past, trouble] = useLoaded<Past>(`/shoal/v1/cluster/usage/history?since=${since}`);
  if (trouble) return <Empty title="The last days could not be read">{trouble}</Empty>;
  if (!past) return null;
  const found = past[of].filter(({ Name, Points }) => Points.length && matches(sought(), Name));
  const begins = times(past);
  return (
    <>
      {past.Missing.length > 0 && (
        <Notice tone="warn">Not all is known: {past.Missing.join(", ")} did not answer.</Notice>
      )}
      {!found.length && <Empty title="Nothing found">Nodes tell every 5 minutes what they use.</Empty>}
      <div class="usage-each">
        {found
          .sort((a, b) => peak(b, figure) - peak(a, figure))
          .slice(0, MOST)
          .map((one) => (
            <a key={one.ID} href={link(of === "Nodes" ? "nodes" : "services", one.ID)}>
              <Chart
                title={one.Name}
                points={series(one, figure, begins)}
                show={figure === CPU ? cores : size}
                least={LEAST[figure]}
              />
            </a>
          ))}
      </div>
      {found.length > MOST && <p class="hint">The {MOST} with the highest peaks. Search for others.</p>}
    </>
  );
}
