// Elements, and the parts of the document that all pages share.

/**
 * @typedef {Record<string, string | number | boolean | undefined>} Attributes
 * @typedef {Record<string, (data: Record<string, string>) => unknown>} Actions
 * @typedef {Record<string, (input: HTMLInputElement) => unknown>} Inputs
 */

/** @type {Actions} What buttons do, by their `data-do`. */
export const ACTIONS = {};
/** @type {Inputs} What changed inputs do, by their `data-on`. */
export const INPUTS = {};
/** @param {Actions} actions */
export const onClick = (actions) => Object.assign(ACTIONS, actions);
/** @param {Inputs} inputs */
export const onInput = (inputs) => Object.assign(INPUTS, inputs);

/** Has the open page rendered again. */
export const draw = () => { document.dispatchEvent(new Event("draw")); };

/**
 * Creates an element. Attributes and children that are false or undefined are left out.
 * @type {(name: string, attributes: Attributes, ...children: unknown[]) => Element}
 */
export function h(name, attributes, ...children) {
  const element = ["svg", "path"].includes(name)
    ? document.createElementNS("http://www.w3.org/2000/svg", name)
    : document.createElement(name);
  for (const [key, value] of Object.entries(attributes)) {
    if (value !== undefined && value !== false) element.setAttribute(key, `${value}`);
  }
  const present = children.flat(Infinity).filter((child) => child || child === 0);
  element.append(...present.map((child) => (child instanceof Node ? child : `${child}`)));
  return element;
}

/** @param {Node} node */
const keyOf = (node) => node instanceof Element && node.getAttribute("data-key");

/**
 * Updates `old` to match `now`. Focus, selection, open details and typed text stay.
 * @type {(old: Element, now: Element) => void}
 */
export function morph(old, now) {
  for (const { name } of [...old.attributes]) {
    if (name !== "open" && !now.hasAttribute(name)) old.removeAttribute(name);
  }
  for (const { name, value } of now.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  if (old.nodeName === "TEXTAREA") return;
  const [before, after] = [[...old.childNodes], [...now.childNodes]];
  after.forEach((child, at) => {
    const known = before[at];
    if (!known) {
      old.append(child);
    } else if (known.nodeName !== child.nodeName || keyOf(known) !== keyOf(child)) {
      known.replaceWith(child);
    } else if (known instanceof Element && child instanceof Element) {
      morph(known, child);
    } else if (known.nodeValue !== child.nodeValue) {
      known.nodeValue = child.nodeValue;
    }
  });
  before.slice(after.length).forEach((child) => child.remove());
}

/** @param {string} selector */
export const $ = (selector) => /** @type {HTMLElement} */ (document.querySelector(selector));
const dialog = /** @type {HTMLDialogElement} */ ($("dialog"));

/** @type {(text: string, action: string, attributes?: Attributes) => Element} */
export const button = (text, action, attributes = {}) =>
  h("button", { "data-do": action, ...attributes }, text);

/** @param {string} text */
export const heading = (text) => h("h1", { tabindex: -1 }, text);
/** @param {unknown[]} children */
export const quiet = (...children) => h("p", { class: "quiet" }, children);
/** @param {unknown[]} children */
export const aside = (...children) => h("span", { class: "quiet" }, children);
/** @param {string} text */
export const code = (text) => h("code", {}, text);
/** @param {string} text */
export const block = (text) => h("pre", { tabindex: 0 }, text);

/** @type {(purpose: string, right: string) => Element} */
export const needsLink = (purpose, right) => quiet(
  `To ${purpose}, open the link of `, code("balsa console"), `, with the permission "${right}".`);

/** @param {string[]} names */
export const titles = (names) => h("tr", {}, names.map((name) => h("th", { scope: "col" }, name)));

/** @type {(label: string, names: string[], lines: unknown[]) => Element} */
export const table = (label, names, lines) =>
  h("div", { class: "scroll", tabindex: 0, role: "region", "aria-label": label },
    h("table", {}, h("thead", {}, titles(names)), h("tbody", {}, lines)));

/** @type {(blobs: Blob[], name: string) => void} */
export function save(blobs, name) {
  const href = URL.createObjectURL(new Blob(blobs));
  Object.assign(document.createElement("a"), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}

/** @param {string} text */
export function notice(text, isBad = false) {
  Object.assign($("#notice"), { textContent: text, className: isBad ? "bad" : "", hidden: !text });
}

/** @type {(question: string, text: string, yes: string) => Promise<boolean>} */
export function confirmed(question, text, yes) {
  $("dialog h2").textContent = question;
  $("dialog p").textContent = text;
  $("dialog .primary").textContent = yes;
  dialog.returnValue = "";
  dialog.showModal();
  return new Promise((resolve) => {
    dialog.addEventListener("close", () => resolve(dialog.returnValue === "yes"), { once: true });
  });
}

onClick({ answer: ({ value = "" }) => dialog.close(value) });

/** @param {() => unknown} work */
export async function act(work) {
  notice("");
  try {
    await work();
  } catch (error) {
    notice(/** @type {Error} */ (error).message, true);
  }
  draw();
}
