"""Commands that a person types on a terminal."""

import os
import pty
import subprocess

from servers import PROGRAM


def on_terminal(node, answer, *arguments):
    """The exit code and the output of a command whose user types `answer`."""
    leader, follower = pty.openpty()
    command = [PROGRAM, *map(str, arguments), "--address", node.address]
    process = subprocess.Popen(command, stdin=follower, stdout=follower, stderr=follower)
    os.close(follower)
    os.write(leader, f"{answer}\n".encode())
    output = b""
    with open(leader, "rb", buffering=0) as terminal:
        while True:
            try:
                output += terminal.read(4096)
            except OSError:
                return process.wait(), output.decode()
