"""Listings give the same results with and without the server's protocol extensions."""

import asyncio
import queue

import pytest

from zabra import Client, aio
from zabra.exceptions import NoNodeError
from zabra.security import make_acl
from zabra.server import ZooServer


@pytest.fixture(params=["true", "false"])
def hosts(request):
    """A chroot with a child that has data and a child of its own, and a child that may not be read."""
    with ZooServer(settings={"protocolExtensions": request.param}) as server:
        with Client(server.connect_string) as client:
            client.create("/app/a/x", makepath=True)
            client.set("/app/a", b"1")
            client.create("/app/hidden", acl=[make_acl("world", "anyone", admin=True)])
        yield f"{server.connect_string}/app"


def test_blocking(hosts) -> None:
    """Data, pages, descendants, errors and the watch."""
    with Client(hosts) as client:
        assert client.get_children_data("/") == {"a": client.get("/a"), "hidden": None}
        assert client.get_children_paged("/") == ["a", "hidden"]
        assert client.get_descendants("/") == ["/a", "/a/x"]
        with pytest.raises(NoNodeError, match="/none"):
            client.get_children_data("/none")
        events = queue.Queue()
        assert client.get_children_data("/a", watch=events.put) == {"x": client.get("/a/x")}
        client.create("/a/y")
        event = events.get(timeout=20)
        assert (event.type, event.path) == ("CHILD", "/a")


def test_asyncio(hosts) -> None:
    """The same in asyncio."""

    async def main() -> None:
        async with aio.Client(hosts) as client:
            assert await client.get_children_paged("/") == ["a", "hidden"]
            assert await client.get_descendants("/") == ["/a", "/a/x"]
            changed = asyncio.get_running_loop().create_future()
            assert await client.get_children_data("/a", watch=changed.set_result) == {"x": await client.get("/a/x")}
            await client.create("/a/y")
            assert (await asyncio.wait_for(changed, 20)).path == "/a"

    asyncio.run(main())
