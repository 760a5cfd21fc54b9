"""What the comparisons `carts` and `failures` share: server processes, their flags and requests."""

import json
import os
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import uuid
from contextlib import contextmanager
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

SERVERS = range(3)
BEGAN = time.monotonic()
REDIS_FLAGS = ["--save", "", "--appendonly", "yes", "--appendfsync", "always"]
REDIS_FLAGS += ["--repl-diskless-sync-delay", 0]
HTTP = build_opener(ProxyHandler({}))


def report(message):
    print(f"{time.monotonic() - BEGAN:4.0f} s  {message}", file=sys.stderr)


def run(*command, **options):
    """Returns the output of a command, which must succeed."""
    done = subprocess.run(list(map(str, command)), capture_output=True, check=False, **options)
    if done.returncode != 0:
        output = (done.stdout + done.stderr).decode(errors="replace")
        sys.exit(f"error: {command[0]} exited with {done.returncode}: {output[-2000:]}")
    return done.stdout.decode()


def until(what, condition):
    """Polls a condition, and returns its first true result."""
    deadline = time.monotonic() + 300
    while not (result := condition()):
        if time.monotonic() > deadline:
            sys.exit(f"error: timed out before {what}")
        time.sleep(0.1)
    return result


def executable(path):
    if not shutil.which(Path(path).resolve()):
        raise ValueError(path)
    return Path(path).resolve()


def isolate(*wrapper):
    """Starts the script again in a network namespace of its own, under the command `wrapper`."""
    if not os.environ.get("IS_ISOLATED"):
        script = 'ip link set lo up && IS_ISOLATED=1 exec "$@"'
        command = [*wrapper, sys.executable, *sys.argv]
        os.execvp("unshare", ["unshare", "--net", "sh", "-c", script, "sh", *command])
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("error: terminated"))


@contextmanager
def scratch_directory():
    """Enters a temporary directory, and prints the end of its logs after an error."""
    with tempfile.TemporaryDirectory() as directory:
        os.chmod(directory, 0o755)
        os.chdir(directory)
        try:
            yield directory
        except BaseException:
            subprocess.run("tail --lines 5 *.log >&2", shell=True, check=False)
            raise


class Servers:
    """The processes of one store. They have the directory `name`, and ports from `port` upwards."""

    stop_signal = signal.SIGTERM

    def __init__(self, name, port):
        self.name = name
        self.port = port
        self.servers = []
        os.mkdir(name)

    def spawn(self, *command, **options):
        with open(f"{self.name}-{len(self.servers)}.log", "a") as log:
            server = subprocess.Popen(list(map(str, command)), stdout=log, stderr=log, **options)
        self.servers.append(server)
        return server

    def stop(self):
        for server in self.servers:
            server.send_signal(self.stop_signal)
            server.wait()
        self.servers = []

    def check_servers(self):
        for server in self.servers:
            if server.poll() is not None:
                sys.exit(f"error: a server of {self.name} exited with {server.returncode}")


def cartwheel_command(binary, directory, node, first_port, http_port):
    command = [binary, "serve", "--name", f"n{node}", "--data", f"{directory}/{node}", "--join"]
    command += ["--listen", f"127.0.0.1:{first_port + node}", "--seed", f"127.0.0.1:{first_port}"]
    return [*command, "--http", f"127.0.0.1:{http_port}", "--die-with-parent"]


def await_cartwheel(binary, port):
    """Bootstraps a new cluster, and waits until all writes are on all their owners."""
    run(binary, "init", f"127.0.0.1:{port}", "--expect", 3, "--if-needed", "--timeout", "5m")
    run(binary, "wait", "--node", f"127.0.0.1:{port}", "--timeout", "5m")


def redis_info(port):
    """Returns the output of INFO, which is empty if the server does not listen yet."""
    command = ["redis-cli", "-p", str(port), "info"]
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout


def new_add_id():
    """Returns a version 7 UUID, which makes an addition safe to retry."""
    bits = time.time_ns() // 10**6 << 80 | 7 << 76 | 2 << 62 | random.getrandbits(62)
    return str(uuid.UUID(int=bits))


def post(path, content):
    """Returns the bytes of an HTTP request with a JSON body."""
    body = json.dumps(content)
    return (
        f"POST {path} HTTP/1.1\r\nHost: localhost\r\n"
        f"Content-Type: application/json\r\nContent-Length: {len(body)}\r\n\r\n{body}"
    ).encode()


def fetch(port, path, body=None):
    """Makes an HTTP request that is not timed, and returns the body of its response."""
    with HTTP.open(f"http://127.0.0.1:{port}{path}", body, timeout=30) as response:
        return response.read().decode()


def print_row(*cells):
    print("|", " | ".join(cells), "|", flush=True)
