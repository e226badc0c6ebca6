import { expect, test, vi } from "vitest";
import { addTarget, formatAddCommand } from "./requests";

vi.mock("../api", async (importOriginal) => ({
  ...(await importOriginal<object>()),
  sendJson: async () => ({ Warning: "", Note: "Secrets have no backup." }),
}));

const TARGET = { name: "nas", repository: "/mnt/my backups", credentials: "", key: "" };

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

test("adding a target returns the note about the cluster's backups", async () => {
  expect(await addTarget(TARGET)).toEqual({ warnings: [], note: "Secrets have no backup." });
});
