"""Decides which coordinator to try next, and how long to wait. Uses no clock and no network."""

from __future__ import annotations

import random

MIN_DELAY, MAX_DELAY = 0.05, 2.0
"""The limits of the delay after all coordinators have failed, in seconds."""


class Route:
    """The coordinators of a cluster, in the order in which the executor tries them.

    The executor keeps a coordinator that works. After a failure, it tries the leader if the
    coordinator has named one, and otherwise the next coordinator.
    """

    def __init__(self, urls: list[str]) -> None:
        self.urls = list(urls)
        self._next = self._tried = self._pauses = 0
        self._hint: str | None = None
        self._hinted = False

    def next_try(self) -> tuple[str, float]:
        """Returns the URL to try next, and the seconds to wait before."""
        if self._hint is not None:
            url, self._hint, self._hinted = self._hint, None, True
            return url, 0.0
        self._hinted = False
        return self.urls[self._next], self._pause() if self._tried >= len(self.urls) else 0.0

    def worked(self, url: str) -> None:
        """Records that a coordinator works, so that it is tried first the next time."""
        if url not in self.urls:
            self.urls.append(url)
        self._next = self.urls.index(url)
        self._tried = self._pauses = 0
        self._hint = None

    def failed(self, url: str, leader: str = "") -> None:
        """Records that a coordinator has failed. `leader` is the leader that it has named, if any."""
        if self._hinted:
            # Otherwise, two coordinators that name each other would be tried forever.
            return
        if leader and leader != url:
            self._hint = leader
        self._tried += 1
        self._next = (self._next + 1) % len(self.urls)

    def _pause(self) -> float:
        self._tried = 0
        grown = min(MIN_DELAY * 1.3 ** min(self._pauses, 30), MAX_DELAY)
        self._pauses += 1
        return grown * random.uniform(0.75, 1)
