"""The interface for scenarios."""

from .checks import Failure, expect, wait_for
from .context import PREVIOUS_RELEASE, Context
from .namespace import Namespace
from .release import Release
from .runner import scenario
from .tls import Tls
from .writer import Writer

__all__ = [
    "PREVIOUS_RELEASE",
    "Context",
    "Failure",
    "Namespace",
    "Release",
    "Tls",
    "Writer",
    "expect",
    "scenario",
    "wait_for",
]
