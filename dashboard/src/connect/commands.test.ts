import { expect, test } from "vitest";
import { chooseSecretName, followCommands, isSshUrl, strictCommands, variableCommands } from "./commands";

test("commands quote text and hold no values", () => {
  expect(followCommands("shop", { URL: "git@host:shop", Branch: "a;b", Path: "", Secret: "key" })).toEqual([
    "shoal secret create key deploy-key",
    "shoal stack follow -p shop --branch 'a;b' --secret key git@host:shop",
  ]);
  expect(variableCommands("shop", { KEY: "hush" })).toEqual(["shoal env set -p shop KEY < KEY.txt"]);
});

test("the user name of an HTTPS URL is not shown", () => {
  const [command] = followCommands("shop", { URL: "https://hush@host/shop" });
  expect(command).toContain("https://NAME@host/shop");
});

test("the strict setting needs a command only if it changes", () => {
  expect(strictCommands("shop", true, true)).toEqual([]);
  expect(strictCommands("shop", false, true)).toEqual(["shoal stack strict off shop"]);
  expect(strictCommands("shop", true, false)).toEqual(["shoal stack strict on shop"]);
});

test("a new secret gets an unused name", () => {
  expect(chooseSecretName("shop", ["shop-git-token", "shop-git-token-2"])).toBe("shop-git-token-3");
});

test("an HTTP URL with a user and a port needs no SSH key", () => {
  expect(isSshUrl("https://me@host:8443/shop")).toBe(false);
});
