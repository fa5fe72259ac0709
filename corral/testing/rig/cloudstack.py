"""A minimal client of the CloudStack API, for a server on a host's loopback interface."""

import base64
import hmac
import http.client
import json
from collections.abc import Callable
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlsplit

from rig.node import Node, until

Json = dict[str, Any]


class ApiError(Exception):
    """The API refused a command, or its job failed."""


def until_answer(condition: Callable[[], object], what: str, timeout: float = 300) -> None:
    """Like `until`, for a condition that calls an API server which may be unavailable for a while."""
    until(condition, what, timeout, 0.3, tolerated=(ApiError, OSError))


class Client:
    def __init__(self, host: Node, data: Path) -> None:
        api = json.loads((data / "api.json").read_text())
        self.host, self.url, self.key, self.secret = host, urlsplit(api["endpoint"]), api["key"], api["secret"]

    def signed(self, command: str, **parameters: object) -> str:
        """Returns the path and the signed query of a command."""
        fields = {"command": command, "apikey": self.key, "response": "json", **parameters}
        texts = {name: str(value).lower() if isinstance(value, bool) else str(value) for name, value in fields.items()}
        query = "&".join(f"{name}={quote(value, safe='*')}" for name, value in sorted(texts.items()))
        signature = base64.b64encode(hmac.digest(self.secret.encode(), query.lower().encode(), "sha1"))
        return f"{self.url.path}?{query}&signature={quote(signature, safe='')}"

    def fetch(self, path: str, headers: dict[str, str]) -> bytes:
        """Returns the body of the response to a GET request, which has its own connection."""
        connection = http.client.HTTPConnection(self.url.netloc)
        connection.sock = self.host.connect("127.0.0.1", self.url.port or 80, timeout=60)
        try:
            connection.request("GET", path, headers=headers)
            return connection.getresponse().read()
        finally:
            connection.close()

    def send(self, command: str, **parameters: object) -> Json:
        """Sends a command and returns the response, without waiting for its job."""
        (response,) = json.loads(self.fetch(self.signed(command, **parameters), {})).values()
        if "errortext" in response:
            raise ApiError(f"{command}: {response['errortext']}")
        return dict(response)

    def console(self, route: str) -> str:
        """Returns the JSON text from which the web console renders a page."""
        return self.get(f"/client/v1/{route}")

    def get(self, path: str) -> str:
        """Returns the text of a route that accepts the API keys in the Authorization header."""
        keys = base64.b64encode(f"{self.key}:{self.secret}".encode()).decode()
        return self.fetch(path, {"Authorization": f"Basic {keys}"}).decode()

    def __call__(self, command: str, **parameters: object) -> Any:
        """Runs a command to its end. Returns the rows of a list command, and otherwise the resource."""
        response = self.send(command, **parameters)
        if job := response.get("jobid"):

            def finished() -> Json | None:
                status = self.send("queryAsyncJobResult", jobid=job)
                return status if status["jobstatus"] else None

            response = until(finished, f"the job of {command} ends", timeout=90, interval=0.05)["jobresult"]
            if "errortext" in response:
                raise ApiError(f"{command}: {response['errortext']}")
        if command.startswith("list"):
            return next((rows for rows in response.values() if isinstance(rows, list)), [])
        return next((value for value in response.values() if isinstance(value, dict)), response)
