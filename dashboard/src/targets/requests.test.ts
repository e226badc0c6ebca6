import { expect, test } from "vitest";
import { formatAddCommand } from "./requests";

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
