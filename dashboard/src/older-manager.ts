/** Explains the failure of a request that only managers of a newer release understand. */
import { ApiError } from "./api";

export const UPGRADE_MESSAGE = "A manager runs an older release. Upgrade the cluster, or use the command line.";

const isFromOlderManager = ({ code, status }: ApiError): boolean => code === "unknown_endpoint" || status === 405;

/** Returns false if the request failed only because some manager lacks its feature. */
export async function isSupported(response: Promise<unknown>): Promise<boolean> {
  try {
    await response;
    return true;
  } catch (error) {
    if (error instanceof ApiError && (error.code === "outdated_manager" || isFromOlderManager(error))) return false;
    throw error;
  }
}

export async function orAskForUpgrade<T>(response: Promise<T>): Promise<T> {
  try {
    return await response;
  } catch (error) {
    if (error instanceof ApiError && isFromOlderManager(error)) throw new ApiError(UPGRADE_MESSAGE, error.status);
    throw error;
  }
}
