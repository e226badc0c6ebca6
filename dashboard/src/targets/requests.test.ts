import { afterEach, expect, test, vi } from "vitest";
import { addTarget, formatAddCommand } from "./requests";

const TARGET = { name: "nas", repository: "/mnt/my backups", credentials: "", key: "" };

afterEach(() => void vi.unstubAllGlobals());

test("the command quotes its arguments and saves a generated key", () => {
  expect(formatAddCommand(TARGET)).toBe("shoal volume target add nas '/mnt/my backups' > nas.key");
});

test.each(["rest:https://me:hu/sh@nas/", "rclone::s3,secret_access_key=hush:b"])(
  "the command omits the secrets of %s",
  (repository) => {
    expect(formatAddCommand({ name: "nas", repository, credentials: "A=hush", key: "hush" })).toBe(
      "shoal volume target add nas REPOSITORY --env-file nas.env --key-file nas.key",
    );
  },
);

test.each([404, 405])("nothing is added if an older manager responds to credentials with %i", async (status) => {
  const headers = { "Shoal-Error-Code": status === 404 ? "unknown_endpoint" : "" };
  const fetch = vi.fn(async () => new Response('{"message": "page not found"}', { status, headers }));
  vi.stubGlobal("fetch", fetch);
  await expect(addTarget({ ...TARGET, credentials: "A=hush" })).rejects.toThrow("Upgrade the cluster");
  expect(fetch).toHaveBeenCalledOnce();
});
