import { expect, test } from "vitest";
import { loginCommand, parseEnvLines } from "./login";

test("the lines of a provider's manual become variables", () => {
  expect(parseEnvLines('# keys\nexport A="b c"\r\n\nD=e=f\n')).toEqual(["A=b c", "D=e=f"]);
});

test("the command has no secret", () => {
  expect(loginCommand({ Registry: "ghcr.io", Shared: true, Username: "a b", Password: "hush" })).toBe(
    "shoal registry login --shared --username 'a b' --password-stdin ghcr.io < password.txt",
  );
  expect(loginCommand({ Registry: "ecr.test", Shared: false, Helper: "ecr-login", Env: ["KEY=hush"] })).toBe(
    "shoal registry login --helper ecr-login --env-file helper.env ecr.test",
  );
});
