// What a user does on the page of a new project.

import type { Page } from "playwright-core";

export function click(page: Page, name: string) {
  return page.getByRole("button", { name, exact: true }).first().click();
}

export async function post(page: Page, text: string) {
  await page.getByLabel("Note").fill(text);
  await page.keyboard.press("Enter");
}

/** The author and the text of each note, from the top. */
export function notes(page: Page) {
  return page.locator("li p").allInnerTexts();
}
