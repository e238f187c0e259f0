"""The consistency tokens of a session."""

import re
import threading

COOKIE_NAME = "liana_session"
MAX_TOKEN_BYTES = 3000
_COOKIE_SAFE = re.compile(r"[A-Za-z0-9_.~-]+")


class Tracker:
    """Holds the tokens of a session whose calls may run concurrently.

    The client never parses a token. The server accepts several tokens joined with ".", and returns one that
    covers them all. A response therefore replaces the tokens that its request sent.
    """

    def __init__(self, token: str) -> None:
        self._lock = threading.Lock()
        self._versions: dict[str, int] = {}
        self.state = ("", 0)  # the text to send, and the version to pass to update
        # A damaged cookie starts a new session, so that it cannot lock a user out.
        if len(token) <= MAX_TOKEN_BYTES and _COOKIE_SAFE.fullmatch(token):
            self.update(0, token)

    def update(self, sent: int, token: str) -> None:
        """Drops the tokens up to the version `sent`, and adds `token` unless it is empty."""
        with self._lock:
            version = self.state[1] + 1
            self._versions = {text: added for text, added in self._versions.items() if added > sent}
            if token:
                self._versions[token] = version
            text = ".".join(self._versions)
            if len(text) > MAX_TOKEN_BYTES:
                text = token + ".~"  # The server then assumes the strictest requirement once.
                self._versions = {text: version}
            self.state = (text, version)
