"""A server for the site of `make docs`, and a headless Chromium that WebDriver controls."""

import base64
import http.client
import json
import os
import re
import shutil
import subprocess
import threading
from contextlib import closing
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[3]
SITE = ROOT / (os.environ.get("CARGO_TARGET_DIR") or "target") / "site"
# Only a test that fails waits this long.
TIMEOUT_MS = 120_000
ARGUMENTS = [
    "--headless",
    # The pipe closes when the driver exits, which ends Chromium too.
    "--remote-debugging-pipe",
    "--disable-gpu",
    "--disable-quic",
    "--disable-sync",
    "--disable-background-networking",
    "--disable-component-update",
    "--no-first-run",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
]


class Browser:
    def __init__(self, port):
        self.port = port
        self.session = "/session"
        as_root = ["--no-sandbox"] if os.geteuid() == 0 else []
        wanted = {
            "goog:chromeOptions": {"args": ARGUMENTS + as_root},
            "goog:loggingPrefs": {"browser": "SEVERE"},
            "timeouts": {"implicit": TIMEOUT_MS, "script": TIMEOUT_MS},
        }
        begun = self.ask("POST", "", capabilities={"alwaysMatch": wanted})
        self.session += "/" + begun["sessionId"]

    def ask(self, method, path, **arguments):
        body = json.dumps(arguments) if method == "POST" else None
        with closing(http.client.HTTPConnection("127.0.0.1", self.port)) as connection:
            connection.request(method, self.session + path, body)
            response = connection.getresponse()
            value = json.load(response)["value"]
        assert response.status == 200, value
        return value

    def open(self, url, width=1280):
        # An open page would react to the new width, and remember the state of its sidebar.
        self.ask("POST", "/url", url="about:blank")
        screen = {"width": width, "height": 900, "deviceScaleFactor": 1, "mobile": False}
        resize = "Emulation.setDeviceMetricsOverride"
        self.ask("POST", "/goog/cdp/execute", cmd=resize, params=screen)
        self.ask("POST", "/url", url=url)

    def evaluate(self, expression):
        return self.ask("POST", "/execute/sync", script=f"return {expression}", args=[])

    def find(self, xpath):
        """Waits for an element, and returns its path in WebDriver."""
        (element,) = self.ask("POST", "/element", using="xpath", value=xpath).values()
        return f"/element/{element}"

    def click(self, xpath):
        element = self.find(xpath)
        # A font that arrives late would move the element.
        self.evaluate("document.fonts.ready.then(() => null)")
        self.ask("POST", element + "/click")

    def type(self, xpath, text):
        self.ask("POST", self.find(xpath) + "/value", text=text)

    def errors(self):
        """Failed requests and scripts since the last call."""
        return self.ask("POST", "/se/log", type="browser")

    def save_screenshot(self, name):
        """Saves it in $BALSA_SCREENSHOTS, if that is set."""
        if directory := os.environ.get("BALSA_SCREENSHOTS"):
            os.makedirs(directory, exist_ok=True)
            picture = base64.b64decode(self.ask("GET", "/screenshot"))
            Path(directory, f"site-{name}.png").write_bytes(picture)


@pytest.fixture(scope="session")
def browser():
    if not shutil.which("chromedriver"):
        pytest.skip("without chromedriver")
    command = ["chromedriver", "--port=0"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as driver:
        try:
            started = next((line for line in driver.stdout if "successfully" in line), None)
            assert started, "chromedriver has not started"
            browser = Browser(int(re.search(r"port (\d+)", started)[1]))
            yield browser
            browser.ask("DELETE", "")
        finally:
            driver.terminate()


class Server(ThreadingHTTPServer):
    # Chromium opens more connections at once than the default allows.
    request_queue_size = 128


@pytest.fixture(scope="session")
def site(tmp_path_factory):
    """The site's URL. It has a sub-path, as on GitHub Pages."""
    assert (SITE / "index.html").exists(), "run `make docs` first"
    served = tmp_path_factory.mktemp("served")
    (served / "project").symlink_to(SITE)
    with Server(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=served)) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}/project/"
        server.shutdown()
