/** Stores everything that the form has collected, and follows the repository. */
import type { InspectedRepository } from "./repository-form";
import { type StackSetup, sendConnection, withNewSecret } from "./requests";

export function connectStack({ project, settings, key }: InspectedRepository, setup: StackSetup): Promise<void> {
  const connect = (): Promise<void> => sendConnection(project.Name, settings, project.Current, setup);
  return settings.Secret ? withNewSecret(settings.Secret, key, connect) : connect();
}
