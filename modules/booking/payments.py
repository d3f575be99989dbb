#!/usr/bin/env python3
"""A pretend payment service for the module booking. It also serves the page in web/.

POST /charges       Takes a form with `card` and `cents`. The header `idempotency-key` is the id of
                    the charge, which is made once. 200: charged, 402: declined, 410: cancelled.
DELETE /charges/ID  Refunds the charge, or prevents it if it has not arrived yet. 200.
GET /charges        Lists the state of each charge.

The card "declined" is declined. The card "silent" is charged, but gets no answer. Charges are kept
only in memory.
"""

import contextlib
import functools
import sys
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qsl

PORT = 6900
STATUSES = {"charged": 200, "declined": 402, "cancelled": 410}
# By id. Each request uses it in one atomic operation.
charges: dict[str, str] = {}


class Payments(SimpleHTTPRequestHandler):
    def do_POST(self) -> None:
        if self.path != "/charges":
            return self.reply(404, "only /charges takes POST\n")
        length = self.headers.get("content-length", "")
        body = self.rfile.read(int(length)) if length.isdecimal() else b""
        form = dict(parse_qsl(body.decode(errors="replace")))
        key = self.headers.get("idempotency-key")
        if not key or not {"card", "cents"} <= form.keys():
            return self.reply(400, "a charge needs idempotency-key, card and cents\n")
        state = charges.setdefault(key, "declined" if form["card"] == "declined" else "charged")
        if form["card"] == "silent":
            return self.log_message('"%s" %s, without an answer', self.requestline, state)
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
    handler = functools.partial(Payments, directory=str(Path(__file__).with_name("web")))
    try:
        server = ThreadingHTTPServer(("127.0.0.1", PORT), handler)
    except OSError as error:
        sys.exit(f"error: cannot listen on port {PORT}: {error.strerror}")
    print(f"The page is at http://127.0.0.1:{PORT}", flush=True)
    with server, contextlib.suppress(KeyboardInterrupt):
        server.serve_forever()


if __name__ == "__main__":
    main()
