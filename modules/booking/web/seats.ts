// Shows what Booking/Watch sends. Clicks only call commands: their results arrive by the stream.

// The second node of a local cluster. Browsers refuse the port of the first one.
const NODE = "http://127.0.0.1:6100";

/** @typedef {{number: number, state: string, customer: string, expiresMs?: string}} Seat */

const element = (/** @type {string} */ id) =>
  /** @type {HTMLElement} */ (document.getElementById(id));
const value = (/** @type {string} */ id) => /** @type {HTMLInputElement} */ (element(id)).value;

/** @type {{seats: number, taken?: Seat[]}} */
let map = { seats: 0 };
const mine = () => (map.taken ?? []).filter((seat) => seat.customer === value("customer"));
const unpaid = () => mine().filter((seat) => seat.state === "HELD");

function watch() {
  const source = new EventSource(`${NODE}/booking.v1.Booking/Watch`);
  source.onmessage = ({ data }) => update(JSON.parse(data));
  // By itself, EventSource would give up after an error status, as during an election.
  source.onerror = () => {
    source.close();
    show("connection", `No connection to ${NODE}. Trying again…`);
    element("seats").classList.add("stale");
    setTimeout(watch, 1000);
  };
}

/** @param {typeof map} next */
function update(next) {
  const before = mine();
  map = next;
  const lost = before.filter(({ number }) => !mine().some((seat) => seat.number === number));
  const notices = lost.map(({ number }) => `Seat ${number} was not paid. Its deposit is refunded.`);
  if (lost.length) show("notice", notices.join(" "));
  show("connection", "Live");
  element("seats").classList.remove("stale");
  render();
}

function render() {
  // Buttons are kept, and never `disabled`, so that the keyboard's focus stays where it is.
  const buttons = element("seats").children;
  while (buttons.length > map.seats) buttons[map.seats].remove();
  for (let number = 1; number <= map.seats; number++) {
    const button = buttons[number - 1] ?? addSeat(number);
    const seat = map.taken?.find((seat) => seat.number === number);
    const state = !seat ? "free" : seat.state === "SOLD" ? "sold" : "held";
    const isMine = seat?.customer === value("customer");
    button.className = `seat ${state} ${isMine ? "mine" : ""}`;
    button.ariaLabel = `Seat ${number}, ${state}${isMine ? ", yours" : ""}`;
    button.ariaDisabled = String(Boolean(seat));
  }
  const lines = mine().map((seat) => `Seat ${seat.number}: ${describe(seat)}`);
  show("mine", lines.join("\n") || "Choose a free seat.");
  show("pay", unpaid().length ? `Pay €${20 * unpaid().length}` : "Pay");
  element("pay").ariaDisabled = String(!unpaid().length);
}

/** @param {number} seat */
function addSeat(seat) {
  const button = document.createElement("button");
  button.textContent = String(seat);
  onClick(button, () => call("Hold", { seat }));
  return element("seats").appendChild(button);
}

/** @param {Seat} seat */
function describe({ state, expiresMs }) {
  if (state === "HELD") return `held until ${new Date(Number(expiresMs)).toLocaleTimeString()}`;
  return { PAYING: "paying…", CANCELLING: "cancelling the charge…", SOLD: "paid" }[state];
}

/** @type {(method: string, request: object) => Promise<void>} */
async function call(method, request) {
  show("notice", "");
  try {
    const response = await fetch(`${NODE}/booking.v1.Booking/${method}`, {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: JSON.stringify({ ...request, customer: value("customer") }),
    });
    if (!response.ok) show("notice", `Error: ${(await response.json()).message}`);
  } catch {
    show("notice", "No answer. Check your seats, and try again.");
  }
}

/**
 * Ignores the second click of a double click.
 * @type {(button: HTMLElement, action: () => void) => void}
 */
function onClick(button, action) {
  button.onclick = ({ detail }) => {
    if (detail < 2 && button.ariaDisabled === "false") action();
  };
}

/**
 * Leaves an unchanged text alone, which screen readers would announce again.
 * @type {(id: string, text: string) => void}
 */
function show(id, text) {
  if (element(id).textContent !== text) element(id).textContent = text;
}

element("customer").oninput = render;
onClick(element("pay"), () => {
  for (const { number } of unpaid()) call("Pay", { seat: number, card: value("card") });
});
watch();
