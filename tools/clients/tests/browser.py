"""Headless Chromium through chromedriver, as in tests/support/browser.rs."""

import contextlib
import os
import signal
import subprocess
import tempfile

from conftest import eventually

from http_gateway import Caller

# The key of an element reference, fixed by the WebDriver standard.
ELEMENT = "element-6066-11e4-a52e-4f735466cecf"
# The browser may reach only the loopback address.
FLAGS = [
    "--headless",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--disable-dev-shm-usage",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
    *(["--no-sandbox"] if os.geteuid() == 0 else []),
]


class Browser:
    def __init__(self, driver):
        self.driver = driver
        self.path = "/session"
        wanted = {"goog:chromeOptions": {"args": FLAGS}, "goog:loggingPrefs": {"browser": "SEVERE"}}
        self.path += "/" + self.post("", {"capabilities": {"alwaysMatch": wanted}})["sessionId"]

    def post(self, path, body):
        response = self.driver.once("POST", self.path + path, body)
        assert response.status == 200, response.text
        return response.json["value"]

    def open(self, url):
        # A change of only the fragment would not load the page again.
        for address in ("about:blank", url):
            self.post("/url", {"url": address})

    def evaluate(self, expression):
        return self.post("/execute/sync", {"script": f"return {expression}", "args": []})

    def on_element(self, selector, command, **body):
        element = self.post("/element", {"using": "css selector", "value": selector})[ELEMENT]
        self.post(f"/element/{element}/{command}", body)

    def submit(self, form, clicks=1, **fields):
        eventually(
            lambda: self.evaluate(f"document.querySelector('{form} button').matches(':enabled:not([aria-disabled])')")
        )
        for name, text in fields.items():
            self.on_element(f"{form} [name={name}]", "clear")
            self.on_element(f"{form} [name={name}]", "value", text=str(text))
        button = self.post("/element", {"using": "css selector", "value": f"{form} button"})
        click = [{"type": "pointerDown", "button": 0}, {"type": "pointerUp", "button": 0}]
        steps = [{"type": "pointerMove", "origin": button, "x": 0, "y": 0}, *click * clicks]
        self.post("/actions", {"actions": [{"type": "pointer", "id": "mouse", "actions": steps}]})

    def text(self, selector):
        return self.evaluate(f"document.querySelector('{selector}').innerText")

    def wait_for(self, selector, wanted):
        try:
            eventually(lambda: wanted in self.text(selector))
        except AssertionError:
            raise AssertionError(f"{selector} lacks {wanted!r}: {self.text('body')}") from None

    def errors(self):
        """Script errors and violations of the content security policy. Failed requests are left out."""
        return [entry for entry in self.post("/se/log", {"type": "browser"}) if entry["source"] != "network"]


@contextlib.contextmanager
def start_browser(port):
    # Not in pytest's directory, whose path can be too long for Chromium's Unix socket.
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as home:
        options = {"env": {**os.environ, "HOME": home, "TMPDIR": home}, "stdout": subprocess.DEVNULL}
        with subprocess.Popen(["chromedriver", f"--port={port}"], start_new_session=True, **options) as process:
            try:
                driver = Caller(f"http://127.0.0.1:{port}")
                driver.call("GET", "/status")
                yield Browser(driver)
            finally:
                os.killpg(process.pid, signal.SIGKILL)
