"""Runs each example of the README twice, as a reader would."""

import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from zabra import Client

EXAMPLES = re.findall(r"```python\n(.*?)```", (Path(__file__).parent.parent / "README.md").read_text(), re.DOTALL)

# A text that identifies an example, and what the example prints.
PROGRAMS = {
    "/app/colour": "WatchedEvent(type='CHANGED', state='CONNECTED', path='/app/colour')\n",
    "class Registry": "CHANGED /services/web\n",
    "import KazooClient": "[]\n",
    "asyncio.run": "b'on'\n",
}
OTHERS = ["sasl_options", "ZooServer(port=8080)", "def test_"]


def example(marker):
    """The one example that contains a text."""
    (found,) = [code for code in EXAMPLES if marker in code]
    return found


def test_every_example_is_covered():
    """A new example needs a test here."""
    assert sorted(map(example, [*PROGRAMS, *OTHERS])) == sorted(EXAMPLES)


@pytest.mark.parametrize("marker", PROGRAMS)
def test_program(marker, zabra_server, tmp_path):
    """The second run finds the data of the first."""
    code = example(marker).replace("zoo1:2181,zoo2:2181", zabra_server.connect_string)
    for _ in range(2):
        run = subprocess.run([sys.executable, "-c", code], cwd=tmp_path, capture_output=True, text=True, timeout=120)
        assert (run.returncode, run.stdout, run.stderr) == (0, PROGRAMS[marker], "")


def test_pytest_example(tmp_path):
    """The installed package provides the fixtures."""
    (tmp_path / "test_example.py").write_text(example("def test_"))
    subprocess.run([sys.executable, "-m", "pytest", "-q"], cwd=tmp_path, check=True, timeout=120)


def test_security_arguments(tmp_path, monkeypatch):
    """The clients can be constructed. test_secured.py and test_kerberos.py connect with such arguments."""
    monkeypatch.chdir(tmp_path)
    command = (
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN=app -keyout app.key -out app.crt"
    )
    subprocess.run(command.split(), check=True, capture_output=True)
    Path("servers.pem").write_bytes(Path("app.crt").read_bytes())
    assert [eval(line).state for line in example("sasl_options").splitlines()] == ["LOST"] * 3


@pytest.fixture
def launch(tmp_path):
    """Starts Python with some arguments, and kills it at the end of the test."""
    processes = []

    def start(*arguments):
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        processes.append(subprocess.Popen([sys.executable, *arguments], cwd=tmp_path, text=True, **pipes))
        return processes[-1]

    yield start
    for process in processes:
        process.kill()
        process.communicate()


def test_server_example(launch):
    """The server outlives the program's last line."""
    code = example("ZooServer(port=8080)").replace("ZooServer(port=8080)", "server = ZooServer(port=0)")
    process = launch("-c", code + "print(server.connect_string, flush=True)")
    with Client(process.stdout.readline().strip()) as client:
        assert client.create("/here") == "/here"


def test_server_command(launch):
    """`python -m zabra server` keeps its data, applies settings, and stops on either signal."""
    for runs, stop in enumerate([signal.SIGINT, signal.SIGTERM]):
        process = launch("-m", "zabra", "server", "--port", "0", "--set", "4lw.commands.whitelist=ruok")
        address = re.search(r"127\.0\.0\.1:\d+", process.stdout.readline())
        assert address, process.stderr.read()
        with Client(address[0]) as client:
            assert client.create("/run-", sequence=True) == f"/run-{runs:010}"
            assert client.command(b"ruok") == "imok"
            assert "whitelist" in client.command(b"dump")
        process.send_signal(stop)
        assert (process.wait(60), process.stderr.read()) == (0, "")


def test_server_command_errors(launch, zabra_server):
    """Each mistake gets a message without a traceback."""
    for arguments, status, cause in [
        (["--port", str(zabra_server.port)], 1, str(zabra_server.port)),
        (["--port", "70000"], 1, "70000"),
        (["--port", "0", "--set", "tickTime=soon"], 1, "tickTime"),
        (["--set", "tickTime"], 2, "KEY=VALUE"),
    ]:
        process = launch("-m", "zabra", "server", *arguments)
        errors = process.communicate(timeout=60)[1]
        assert process.returncode == status and cause in errors and "Traceback" not in errors, errors
