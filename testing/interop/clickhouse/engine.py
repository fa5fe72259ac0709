"""Runs ClickHouse's engine in this process, so that its own ZooKeeper client talks to the servers.

Usage: engine.py SETTINGS HOST:PORT...

SETTINGS is XML for the `zookeeper` section of the configuration.
Each line of standard input is an SQL statement as a JSON string. Each is
answered by a line with a JSON object that has either `rows` or `error`. The engine keeps its configuration
for the life of the process, which is why it does not run inside the check itself.
"""

import json
import pathlib
import sys

import chdb


def configuration(settings: str, servers: list[str]) -> str:
    addresses = (server.split(":") for server in servers)
    nodes = "".join(f"<node><host>{host}</host><port>{port}</port></node>" for host, port in addresses)
    return f"""<clickhouse>
    <zookeeper>{nodes}{settings}<session_timeout_ms>10000</session_timeout_ms></zookeeper>
    <keeper_map_path_prefix>/maps</keeper_map_path_prefix>
    <allow_experimental_transactions>1</allow_experimental_transactions>
</clickhouse>"""


def main() -> None:
    config = pathlib.Path("config.xml").resolve()
    config.write_text(configuration(sys.argv[1], sys.argv[2:]))
    connection = chdb.connect(f"file:{config.parent / 'db'}?config-file={config}")
    for line in sys.stdin:
        try:
            answer = {"rows": connection.query(json.loads(line), "TSV").bytes().decode()}
        except RuntimeError as error:
            answer = {"error": str(error)}
        print(json.dumps(answer), flush=True)


if __name__ == "__main__":
    main()
