"""The command line of the package: `python -m zabra server`."""

import argparse
import signal
import sys
import threading
from collections.abc import Sequence

from zabra import __version__
from zabra.exceptions import ZabraError
from zabra.server import ZooServer


def _setting(text: str) -> tuple[str, str]:
    key, separator, value = text.partition("=")
    if not (key and separator):
        raise argparse.ArgumentTypeError(f"expected KEY=VALUE, not {text!r}")
    return key, value


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m zabra", description="Zabra, a replacement for Apache ZooKeeper.")
    parser.add_argument("--version", action="version", version=f"zabra {__version__}")
    server = parser.add_subparsers(dest="command", required=True).add_parser(
        "server",
        help="run a standalone server",
        description="Run a standalone server until Ctrl-C or SIGTERM.",
        epilog="Ensembles, zoo.cfg files and the shell need the zabra binary.",
    )
    server.add_argument("--port", type=int, default=2181, help="the client port, or 0 for any free one (default: %(default)s)")
    server.add_argument("--address", default="127.0.0.1", help="the address to listen on (default: %(default)s)")
    server.add_argument("--data", default="zabra-data", metavar="DIR", help="the data directory (default: ./%(default)s)")
    server.add_argument(
        "--set", type=_setting, action="append", default=[], metavar="KEY=VALUE", help="a zoo.cfg setting; may be repeated"
    )
    return parser


def _main(arguments: Sequence[str]) -> int:
    options = _parser().parse_args(arguments)
    stopping = threading.Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: stopping.set())
    # ZooKeeper's defaults, because those of ZooServer are meant for tests and allow every four-letter word.
    settings = {"tickTime": 2000, "maxSessionTimeout": -1, "maxClientCnxns": 60, "4lw.commands.whitelist": "srvr"}
    settings.update(options.set)
    try:
        with ZooServer(options.port, address=options.address, data_dir=options.data, settings=settings) as server:
            print(f"Serving on {server.connect_string} with the data in {options.data}. Press Ctrl-C to stop.", flush=True)
            # With a timeout, because the signal may be delivered to a native thread and not interrupt the wait.
            while not stopping.wait(0.2):
                pass
    except (ZabraError, ValueError) as error:
        print(f"error: cannot run the server on {options.address}:{options.port}: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(_main(sys.argv[1:]))
