import { useEffect, useState } from "preact/hooks";
import { ApiError, getJson } from "../api";
import { services, stacks } from "../live";
import { findPreview } from "../previews/store";
import { canManage } from "../session";
import type { Service } from "../state";
import { useFetch } from "../ui/data-hooks";
import { Dialog } from "../ui/dialog";
import { SelectField, TextField } from "../ui/field";
import { FieldError, FormErrorContext } from "../ui/form";
import { LinesToAdd } from "../ui/lines-to-add";
import { Loading } from "../ui/loading";
import { Notice } from "../ui/notice";
import { compareNames } from "../ui/order";
import { formatRouteLines, hasOnlyProxyPorts, isProxyPort, suggestPort } from "./route-lines";
import { isOwnDomain } from "./routes";

const SAMPLE_DOMAIN = "shop.example.com";
const CHECK_DELAY_MS = 300; // after the last keystroke
const SERVICE_KEY_LABEL = "com.docker.compose.service"; // set if the service's name does not contain its compose key

interface InspectedService {
  Spec: { Labels?: Record<string, string>; Web?: unknown[] };
}

function canAddRoute({ stack, mode }: Service): boolean {
  const hasComposeFile = Boolean(stacks.value.get(stack)?.revision);
  return hasComposeFile && !mode.endsWith("job") && !findPreview(stack) && canManage(stack);
}

/** Returns the services to which the user can add a route in a compose file. */
export const listRoutableServices = (): Service[] => [...services.value.values()].filter(canAddRoute);

/** Names the services whose published ports would still keep the proxy from serving the domain. */
function PortConflicts({ routed }: { routed: Service }) {
  const names = [...services.value.values()]
    .filter(({ ports }) => ports.some(isProxyPort))
    .filter(({ id, ports }) => id !== routed.id || !hasOnlyProxyPorts(ports))
    .map(({ name }) => name);
  if (!names.length) return null;
  return (
    <Notice tone="warn">The proxy needs ports 80 and 443. Remove them from the ports of {names.join(", ")}.</Notice>
  );
}

/** Returns the error with which a deploy would reject the route, or null. */
function useRouteError(address: string, port: string): FieldError | null {
  const [error, setError] = useState<FieldError | null>(null);
  useEffect(() => {
    const stop = new AbortController();
    const check = (): Promise<void> =>
      getJson(`/shoal/v1/cluster/web/check?${new URLSearchParams({ address, port })}`, stop.signal).then(
        () => setError(null),
        (error: unknown) => {
          if (stop.signal.aborted) return;
          setError(error instanceof ApiError && error.field ? new FieldError(error.field, error.message) : null);
        },
      );
    const timer = setTimeout(() => void check(), CHECK_DELAY_MS);
    return () => {
      clearTimeout(timer);
      stop.abort();
    };
  }, [address, port]);
  return error;
}

function RouteLines({ service, domain, port }: { service: Service; domain: string; port: string }) {
  const [details, error] = useFetch<InspectedService>(`/services/${encodeURIComponent(service.id)}`);
  if (error) return <p class="error-text">{error}</p>;
  if (!details) return <Loading />;

  const key = details.Spec.Labels?.[SERVICE_KEY_LABEL] ?? service.name.slice(service.stack.length + 1);
  const routed = { key, ports: service.ports, hasRoutes: Boolean(details.Spec.Web?.length) };
  return (
    <>
      <LinesToAdd text={formatRouteLines(routed, domain, port)} />
      {hasOnlyProxyPorts(service.ports) && (
        <p class="hint">
          <code>!reset</code> frees the published ports for the proxy. If the same file has <code>ports</code>, delete
          those instead.
        </p>
      )}
      <PortConflicts routed={service} />
      <p>
        Point the domain's DNS records at the nodes. Merge the lines into the compose file of {service.stack}, then push
        or deploy it. The cluster obtains the certificate.
      </p>
    </>
  );
}

/** Shows the compose lines that route a domain to a service. It changes nothing in the cluster. */
export function AddDomainDialog({ onClose }: { onClose: () => void }) {
  const candidates = listRoutableServices().sort((a, b) => compareNames(a.name, b.name));
  const suggested =
    candidates.find(({ ports }) => ports.some(isProxyPort)) ??
    candidates.find(({ urls }) => urls?.some(isOwnDomain)) ??
    candidates.find(({ ports }) => ports.length);
  const [selectedId, setSelectedId] = useState(suggested?.id);
  const [domain, setDomain] = useState("");
  const service = candidates.find(({ id }) => id === selectedId) ?? candidates[0];
  const [editedPort, setEditedPort] = useState<string | null>(null);
  const port = editedPort ?? suggestPort(service?.ports ?? []);
  const address = domain.trim() || SAMPLE_DOMAIN;
  const error = useRouteError(address, port.trim());
  const selectService = (id: string): void => {
    setSelectedId(id);
    setEditedPort(null);
  };
  return (
    <Dialog title="Add a domain" onClose={onClose}>
      {service ? (
        <FormErrorContext.Provider value={error}>
          <TextField name="Address" label="Domain" placeholder={SAMPLE_DOMAIN} value={domain} onInput={setDomain} />
          <SelectField
            name="Service"
            label="Service"
            value={service.id}
            onChange={selectService}
            options={candidates.map(({ id, name }) => [id, name])}
          />
          <TextField
            name="Port"
            label="Container port"
            hint="Optional if the image exposes exactly one port."
            value={port}
            onInput={setEditedPort}
          />
          {!error && <RouteLines key={service.id} service={service} domain={address} port={port.trim()} />}
        </FormErrorContext.Provider>
      ) : (
        <p>A domain routes to a service. Deploy an application first.</p>
      )}
    </Dialog>
  );
}
