// What a user does on the page of a new project.

import type { Locator, Page } from "playwright-core";

export function button(within: Page | Locator, name: string): Locator {
  return within.getByRole("button", { name, exact: true }).first();
}

export function click(within: Page | Locator, name: string) {
  return button(within, name).click();
}

export async function post(page: Page, text: string) {
  await page.getByLabel("Note").fill(text);
  await page.keyboard.press("Enter");
}

/** The card of the first note that contains `text`. */
export function card(page: Page, text: string): Locator {
  return page.getByRole("listitem").filter({ hasText: text }).first();
}

/** Opens the dialog for a note, and types `text` in place of `old`. */
export async function beginEdit(page: Page, old: string, text: string): Promise<void> {
  await click(card(page, old), "Edit");
  await page.getByRole("dialog").getByRole("textbox").fill(text);
}

/** Clicks a button of the dialog, and waits until the dialog is gone. */
export async function answer(page: Page, name: string): Promise<void> {
  await click(page.getByRole("dialog"), name);
  await page.locator("dialog").waitFor({ state: "detached" });
}

export async function edit(page: Page, old: string, text: string): Promise<void> {
  await beginEdit(page, old, text);
  await answer(page, "Save");
}

export async function remove(page: Page, text: string): Promise<void> {
  await click(card(page, text), "Remove");
  await answer(page, "Remove");
}

/** The author and the text of each note, from the top. */
export function notes(page: Page) {
  return page.locator("li p").allInnerTexts();
}
