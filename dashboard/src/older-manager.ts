/** Explains the failure of a request that only managers of a newer release understand. */
import { ApiError } from "./api";

const UPGRADE_MESSAGE = "A manager runs an older release. Upgrade the cluster, or use the command line.";

function isFromOlderManager({ code, status, message }: ApiError): boolean {
  if (code === "unknown_endpoint" || status === 405) return true;
  return message.startsWith("invalid git URL '':"); // version 0.6.0 ignores a followed stack's `Settings`
}

export async function orAskForUpgrade<T>(response: Promise<T>): Promise<T> {
  try {
    return await response;
  } catch (error) {
    if (error instanceof ApiError && isFromOlderManager(error)) throw new ApiError(UPGRADE_MESSAGE, error.status);
    throw error;
  }
}
