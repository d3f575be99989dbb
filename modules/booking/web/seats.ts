// Shows the live query Booking/GetSeats. Clicks only call commands, and the query shows the results.

import { ConnectError, createClient } from "@connectrpc/connect";
import { OutcomeUnknownError, type Snapshot, cluster } from "balsa-client";
import { Booking, type Seat, type SeatMap, State } from "./gen/booking_pb.ts";

// Two nodes of a local cluster. Browsers refuse the port of the first one.
const balsa = cluster(["http://127.0.0.1:6100", "http://127.0.0.1:6200"], { reliable: true });
const booking = createClient(Booking, balsa);
balsa.live(Booking.method.getSeats, {}).subscribe(update);

const element = (id: string) => document.getElementById(id) as HTMLElement;
const value = (id: string) => (element(id) as HTMLInputElement).value;

let map: Pick<SeatMap, "seats" | "taken"> = { seats: 0, taken: [] };
/** The seats with a command that the page does not show yet. */
const busy = new Set<number>();
const mine = () => map.taken.filter((seat) => seat.customer === value("customer"));
const unpaid = () => mine().filter((seat) => seat.state === State.HELD && !busy.has(seat.number));

function update({ data, error, isStale }: Snapshot<SeatMap>): void {
  const before = mine();
  map = data ?? map;
  const lost = before.filter(({ number }) => !mine().some((seat) => seat.number === number));
  const notices = lost.map(({ number }) => `Seat ${number} was not paid. Its deposit is refunded.`);
  if (lost.length) show("notice", notices.join(" "));
  show("connection", error ? `Error: ${error.rawMessage}` : isStale ? "Reconnecting…" : "Live");
  element("seats").classList.toggle("stale", isStale || !data);
  render();
}

function render(): void {
  // Buttons are kept, and never `disabled`, so that the keyboard's focus stays where it is.
  const buttons = element("seats").children;
  while (buttons.length > map.seats) buttons[map.seats]?.remove();
  for (let number = 1; number <= map.seats; number++) {
    const button = buttons[number - 1] ?? addSeat(number);
    const seat = map.taken.find((seat) => seat.number === number);
    const state = !seat ? "free" : seat.state === State.SOLD ? "sold" : "held";
    const isMine = seat?.customer === value("customer");
    button.className = `seat ${state} ${isMine ? "mine" : ""}`;
    button.ariaLabel = `Seat ${number}, ${state}${isMine ? ", yours" : ""}`;
    button.ariaBusy = String(busy.has(number));
    button.ariaDisabled = String(Boolean(seat) || busy.has(number));
  }
  const lines = new Map(mine().map((seat) => [seat.number, describe(seat)]));
  for (const number of busy) lines.set(number, "sending…");
  const text = Array.from(lines, ([number, line]) => `Seat ${number}: ${line}`).join("\n");
  show("mine", text || "Choose a free seat.");
  show("pay", unpaid().length ? `Pay €${20 * unpaid().length}` : "Pay");
  element("pay").ariaDisabled = String(!unpaid().length);
}

function addSeat(seat: number): HTMLElement {
  const button = document.createElement("button");
  button.textContent = String(seat);
  onClick(button, () => track(seat, booking.hold({ seat, customer: value("customer") })));
  return element("seats").appendChild(button);
}

function describe({ state, expiresMs }: Seat): string {
  if (state === State.HELD) return `held until ${new Date(Number(expiresMs)).toLocaleTimeString()}`;
  if (state === State.CANCELLING) return "cancelling the charge…";
  return state === State.SOLD ? "paid" : "paying…";
}

/** Keeps a seat busy until the page shows its command. */
async function track(seat: number, command: Promise<Seat>): Promise<void> {
  show("notice", "");
  busy.add(seat);
  render();
  try {
    await command;
    await balsa.synced({ timeoutMs: Infinity });
  } catch (error) {
    if (error instanceof OutcomeUnknownError) show("notice", "No answer. Check your seats later.");
    else show("notice", `Error: ${ConnectError.from(error).rawMessage}`);
  }
  busy.delete(seat);
  render();
}

/** Ignores the second click of a double click. */
function onClick(button: HTMLElement, action: () => void): void {
  button.onclick = ({ detail }) => {
    if (detail < 2 && button.ariaDisabled === "false") action();
  };
}

/** Leaves an unchanged text alone, which screen readers would announce again. */
function show(id: string, text: string): void {
  if (element(id).textContent !== text) element(id).textContent = text;
}

element("customer").oninput = render;
onClick(element("pay"), () => {
  for (const { number: seat, customer } of unpaid()) {
    track(seat, booking.pay({ seat, customer, card: value("card") }));
  }
});
