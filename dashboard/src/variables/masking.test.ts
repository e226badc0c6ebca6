import { expect, test } from "vitest";
import { maskSettings } from "./masking";

test("values are masked wherever a spec repeats them, except in names", () => {
  const spec = {
    Image: "postgres:17",
    Env: ["USER=postgres", "PASSWORD=it's\nsecret", "EMPTY=", "DEBUG=1"],
    Args: ["--password=it's\nsecret", "--token", "stored-token", "--workers=1"],
    Labels: { "com.docker.stack.image": "postgres:17", team: "shop" },
  };
  expect(maskSettings(spec, ["stored-token"])).toEqual({
    Image: "postgres:17",
    Env: ["USER=***", "PASSWORD=***", "EMPTY=", "DEBUG=***"],
    Args: ["--password=***", "--token", "***", "--workers=1"],
    Labels: { team: "shop" },
  });
});

test("one service's value is masked in the other services of a project", () => {
  const project = { web: { environment: { KEY: "hunter22", UNSET: null } }, cache: { command: "redis -a hunter22" } };
  expect(maskSettings(project)).toEqual({
    web: { environment: { KEY: "***", UNSET: null } },
    cache: { command: "redis -a ***" },
  });
});
