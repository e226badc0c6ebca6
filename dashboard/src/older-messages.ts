/** Derives codes from the messages of version 0.3.0 and earlier, which sent none. See common/older_messages.py. */

export function inferErrorCode(message: string): string {
  if (message === "page not found") return "unknown_endpoint";
  return /^manager .*older release/.test(message) ? "outdated_manager" : "";
}

export const inferRetrying = (taskError: string): boolean => taskError.includes("; retrying at ");
