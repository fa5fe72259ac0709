"""The operations of a transaction, for the threaded client and the one for asyncio."""

# Without this, inspect.signature() would fail on the types that exist only in _native.pyi.
from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from zabra import _native
from zabra._base import BaseClient, normal
from zabra.exceptions import RolledBackError, RuntimeInconsistency, ZabraError
from zabra.security import ACL, plain


class AlreadyCommittedError(RuntimeError, ValueError):
    """A transaction was used after its commit."""


def _checked(name: str, value: object, kind: type) -> object:
    if not isinstance(value, kind):
        raise TypeError(f"{name} must be {kind.__name__}, not {type(value).__name__}")
    return value


class BaseTransaction:
    """Collects writes until the commit."""

    def __init__(self, client: BaseClient) -> None:
        self._client = client
        self.operations: list[tuple[str, tuple[object, ...]]] = []
        self.committed = False

    def create(
        self,
        path: str,
        value: bytes = b"",
        acl: Iterable[ACL] | None = None,
        ephemeral: bool = False,
        sequence: bool = False,
    ) -> None:
        """Creates a node."""
        flags = _checked("ephemeral", ephemeral, bool), _checked("sequence", sequence, bool)
        self._add("create", normal(path), _checked("value", value, bytes), plain(acl or self._client.default_acl), *flags)

    def set_data(self, path: str, value: bytes, version: int = -1) -> None:
        """Sets the data of a node, if it has this version."""
        self._add("set", normal(path), _checked("value", value, bytes), _checked("version", version, int))

    def delete(self, path: str, version: int = -1) -> None:
        """Deletes a node, if it has this version."""
        self._add("delete", normal(path), _checked("version", version, int))

    def check(self, path: str, version: int) -> None:
        """Makes the transaction fail unless a node has this version."""
        self._add("check", normal(path), _checked("version", version, int))

    def _add(self, method: str, *arguments: object) -> None:
        self._check_open()
        self.operations.append((method, arguments))

    def _check_open(self) -> None:
        if self.committed:
            raise AlreadyCommittedError("the transaction has already been committed: start a new one with transaction()")

    def _send(self) -> _native.Request[list[Any]]:
        self._check_open()
        transaction = self._client.native.transaction()
        for method, arguments in self.operations:
            getattr(transaction, method)(*arguments)
        self.committed = True
        return transaction.commit()

    def _results_of_failure(self, error: Exception) -> list[Any]:
        """An exception for each operation if the server refused one. Raises any other error."""
        if not isinstance(error, ZabraError) or error.index is None:
            raise error
        before = [RolledBackError("another operation in the transaction failed") for _ in range(error.index)]
        after = [RuntimeInconsistency("another operation in the transaction failed") for _ in self.operations[error.index + 1 :]]
        return [*before, error, *after]
