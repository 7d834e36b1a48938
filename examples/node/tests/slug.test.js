import assert from "node:assert/strict";
import { test } from "node:test";
import { toSlug } from "slug";

test("words are joined with hyphens", () => {
  assert.equal(toSlug("  Mortise & Tenon!"), "mortise-tenon");
});

test("accents are removed", () => {
  assert.equal(toSlug("Crème brûlée"), "creme-brulee");
});
