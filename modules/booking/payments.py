#!/usr/bin/env python3
"""A pretend payment service for the module booking. It also serves the page in web/.

POST /charges       Takes a form with `card` and `cents`. The header `idempotency-key` is the id of
                    the charge, which is made once. 200: charged, 402: declined, 410: cancelled.
DELETE /charges/ID  Refunds the charge, or prevents it if it has not arrived yet. 200.
GET /charges        Lists the state of each charge.
POST /redeliver     Sends each event again, and lists the answers.

The card "declined" is declined. The card "silent" is charged, but gets no answer. The card "slow"
gets 202, and a second later the event "charge.succeeded". Events are signed as Standard Webhooks,
with the secret in payments.key, which the first start creates. Charges are kept only in memory.
"""

import base64
import contextlib
import functools
import hmac
import json
import secrets
import sys
import threading
import time
from http.client import HTTPConnection, HTTPException
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qsl

PORT = 6900
NODE = "127.0.0.1:6100"
SECRET_FILE = Path(__file__).with_name("payments.key")
PAGE = Path(__file__).with_name("web") / "dist"
STATUSES = {"charged": 200, "declined": 402, "cancelled": 410}
# By id. Each request uses it in one atomic operation.
charges: dict[str, str] = {}
# The body of each event, by its id.
events: dict[str, str] = {}


def secret() -> bytes:
    """The secret that signs events. A new one is saved for the nodes."""
    if not SECRET_FILE.exists():
        SECRET_FILE.touch(0o600)
        SECRET_FILE.write_bytes(b"whsec_" + base64.b64encode(secrets.token_bytes(32)) + b"\n")
    return base64.b64decode(SECRET_FILE.read_text().partition("\n")[0].removeprefix("whsec_"))


def deliver(event: str) -> str:
    """Sends an event once. Returns the status and the body of the answer, or an error."""
    now, body = str(int(time.time())), events[event]
    try:
        signature = hmac.digest(secret(), f"{event}.{now}.{body}".encode(), "sha256")
        headers = {
            "content-type": "application/json",
            "webhook-id": event,
            "webhook-timestamp": now,
            "webhook-signature": f"v1,{base64.b64encode(signature).decode()}",
        }
        with contextlib.closing(HTTPConnection(NODE, timeout=15)) as node:
            node.request("POST", "/booking.v1.Events/Receive", body, headers)
            answer = node.getresponse()
            return f"{answer.status} {answer.read().decode().strip()}"
    except (OSError, HTTPException, ValueError) as error:
        return f"error: {error}"


def confirm(charge: str, seat: str) -> None:
    """Sends the event of a charge until the node takes it, for up to four minutes."""
    event = f"event-{charge}"
    events[event] = json.dumps({"type": "charge.succeeded", "data": {"id": charge, "seat": seat}})
    for attempt in range(8):
        time.sleep(2**attempt)
        answer = deliver(event)
        print(f"{event!r}: {answer}", flush=True)
        if answer.startswith("200"):
            return


class Payments(SimpleHTTPRequestHandler):
    def do_POST(self) -> None:
        if self.path == "/redeliver":
            return self.reply(200, "".join(f"{deliver(event)}\n" for event in events.copy()))
        if self.path != "/charges":
            return self.reply(404, "only /charges and /redeliver take POST\n")
        length = self.headers.get("content-length", "")
        body = self.rfile.read(int(length)) if length.isdecimal() else b""
        form = dict(parse_qsl(body.decode(errors="replace")))
        key = self.headers.get("idempotency-key")
        if not key or not {"card", "cents"} <= form.keys():
            return self.reply(400, "a charge needs idempotency-key, card and cents\n")
        state = charges.setdefault(key, "declined" if form["card"] == "declined" else "charged")
        if form["card"] == "silent":
            return self.log_message('"%s" %s, without an answer', self.requestline, state)
        if form["card"] == "slow" and state == "charged":
            threading.Thread(target=confirm, args=(key, form.get("seat", "0")), daemon=True).start()
            return self.reply(202, "accepted\n")
        self.reply(STATUSES[state], f"{state}\n")

    def do_DELETE(self) -> None:
        folder, _, key = self.path.rpartition("/")
        if folder != "/charges" or not key:
            return self.reply(404, "only /charges/ID takes DELETE\n")
        charges[key] = "cancelled"
        self.reply(200, "cancelled\n")

    def do_GET(self) -> None:
        if self.path != "/charges":
            return super().do_GET()
        self.reply(200, "".join(f"{key} {state}\n" for key, state in charges.copy().items()))

    def reply(self, status: int, text: str) -> None:
        body = text.encode()
        self.send_response(status)
        self.send_header("content-type", "text/plain; charset=utf-8")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def main() -> None:
    handler = functools.partial(Payments, directory=str(PAGE))
    try:
        server = ThreadingHTTPServer(("127.0.0.1", PORT), handler)
    except OSError as error:
        sys.exit(f"error: cannot listen on port {PORT}: {error.strerror}")
    try:
        secret()
    except (OSError, ValueError) as error:
        print(f"warning: events cannot be signed with {SECRET_FILE}: {error}", file=sys.stderr)
    if not PAGE.exists():
        print("warning: the page is not built yet: run `make booking-page`", file=sys.stderr)
    print(f"The page is at http://127.0.0.1:{PORT}", flush=True)
    with server, contextlib.suppress(KeyboardInterrupt):
        server.serve_forever()


if __name__ == "__main__":
    main()
