import { useFetch } from "../ui/data-hooks";
import { USERS_PATH, type User } from "./requests";

/** Returns the harms of taking the admin role from the user. If they cannot be read, the server still refuses the change. */
export function useLastAdminHarms(user: User): readonly string[] {
  const path = `${USERS_PATH}/${encodeURIComponent(user.ID)}?dependents=1`;
  const [details] = useFetch<{ Stops?: string[] }>(user.Spec.Role === "admin" ? path : null);
  return details?.Stops ?? [];
}
